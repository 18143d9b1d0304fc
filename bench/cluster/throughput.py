"""Measures durable writes, renewals and lock cycles per second, with three real nodes and one client process.

Each workload keeps 1, 16 or 64 requests in flight. `write` puts a value. `renew` extends a session. `acquire_release` joins an
empty election, finds itself first and leaves. `contended` has 16 candidates for one election, and each leaves as soon as it
leads. The `canned` workloads send pre-encoded requests, as h2load does for etcd.

``--rival`` also measures three members of another system through its fastest client (`bench.support.rivals`), and ``--against`` the
writes of the previous release. The systems take turns in short trials, so that other load slows them alike. A rate is the median
of the trials, and a ratio is the median of the ratios within each round of trials.
"""

import asyncio
import json
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, Final

from tests.releases.trees import PREVIOUS, released_env
from tests.servers.etcd import VERSION as ETCD_VERSION

from bench.cluster.support import canned
from bench.support.nodes import CLUSTER, running
from bench.support.report import case, parser, show
from bench.support.workloads import WORKLOADS, Measure, Step, Trial, Workload, measure, timed
from incumbent.engines.api import Claimed, Engine, Session
from incumbent.engines.cluster import connect
from incumbent.engines.cluster.reference import ClusterReference
from incumbent.errors import WatchLost
from incumbent.ids import LeaseId
from incumbent.kv.api import PutKey
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.transport.frames import Renew, Request, Submit

VALUE: Final = b"v" * 100
RIVALS: Final = ("etcd", "zookeeper")
TTL_S: Final = 600.0
"""Longer than a run, because nothing renews the sessions between the trials."""
OURS: Final = "incumbent"
WARM_UP_S: Final = 0.2
PAUSE_S: Final = 0.2
"""Between two trials, so that a system's background work doesn't slow down the next one."""
RELEASED_WRITER: Final = """
import asyncio, json, sys, time
from bench.support.workloads import run, timed
from incumbent.kv.api import PutKey
from incumbent.voter.client.client import ClusterClient

async def main(addresses, cluster, value, in_flight, seconds):
    client = ClusterClient({name: tuple(address) for name, address in addresses.items()}, cluster)

    def writer(key):
        async def step():
            await client.submit(PutKey(key, data), timeout=10.0)
            return 1
        return step

    data, steps = value.encode(), [writer(b"key/%d" % worker) for worker in range(in_flight)]
    await steps[0]()  # finds the leader
    print(flush=True)
    trial = await timed(run(steps, seconds), float)
    print(json.dumps(trial), flush=True)
    await client.close()

asyncio.run(main(*json.loads(sys.argv[1])))
"""
System = Callable[[Path], AbstractAsyncContextManager[Measure]]


class Ours:
    def __init__(self, engine: Engine, client: ClusterClient, cpu_s: Callable[[], float]) -> None:
        self._engine = engine
        self._client = client
        self._sessions: dict[int, Session] = {}
        self.cpu_s = cpu_s

    async def _session(self, worker: int) -> Session:
        if worker not in self._sessions:
            self._sessions[worker] = await self._engine.open_session(TTL_S, f"{time.time_ns()}-{worker}")
        return self._sessions[worker]

    async def writer(self, worker: int) -> Step:
        key = b"key/%d" % worker

        async def step() -> int:
            await self._client.submit(PutKey(key, VALUE), timeout=10.0)
            return 1

        return step

    async def lease(self, worker: int) -> LeaseId:
        """To be renewed without the engine's renew(), which waits for the next heartbeat where there is time."""
        return ClusterReference.from_bytes((await self._session(worker)).ref).lease

    async def renewer(self, worker: int) -> Step:
        lease = await self.lease(worker)

        async def step() -> int:
            await self._client.renew(lease, timeout=10.0)
            return 1

        return step

    async def acquirer(self, worker: int) -> Step:
        session = await self._session(worker)

        async def step() -> int:
            member, found = await self._engine.stand(session, f"own/{worker}", "r", b"")
            assert isinstance(found, Claimed)
            await self._engine.leave(member)
            return 1

        return step

    async def candidate(self, worker: int) -> Step:
        session = await self._session(worker)
        engine = self._engine

        async def step() -> int:
            member, found = await engine.stand(session, "contended", "r", b"")
            while not isinstance(found, Claimed):
                try:
                    async for _ in engine.watch("contended", found.cursor):
                        break
                except WatchLost:
                    pass
                found = await engine.claim(member)
            await engine.leave(member)
            return 1

        return step


@asynccontextmanager
async def this_tree(directory: Path) -> AsyncIterator[Measure]:
    async with running(directory) as nodes:
        engine, client = await connect(nodes.url), nodes.client()
        subject = Ours(engine, client, lambda: sum(nodes.cpu_s().values()))

        async def one(workload: Workload, seconds: float) -> Trial | None:
            if not workload.canned:
                return await measure(subject, workload, seconds)
            requests: list[Request] = [
                Submit(PutKey(b"key/%d" % worker, VALUE))
                if workload.operation == "write"
                else Renew(await subject.lease(worker))
                for worker in range(workload.in_flight)
            ]
            leader = nodes.addresses[await nodes.settled()]
            return await timed(canned.run(leader, CLUSTER, requests, seconds), subject.cpu_s)

        try:
            yield one
        finally:
            await client.close()
            await engine.close()


@asynccontextmanager
async def released(env: Mapping[str, str], directory: Path) -> AsyncIterator[Measure]:
    """The voters and the client of the release that `env` selects. Only writes are measured."""
    async with running(directory, env=env) as nodes:

        async def one(workload: Workload, seconds: float) -> Trial | None:
            if workload.operation != "write" or workload.canned:
                return None
            arguments = json.dumps([nodes.addresses, CLUSTER, VALUE.decode(), workload.in_flight, seconds])
            writer = await asyncio.create_subprocess_exec(
                sys.executable, "-c", RELEASED_WRITER, arguments, env=env, stdout=asyncio.subprocess.PIPE
            )
            assert writer.stdout is not None
            await writer.stdout.readline()
            before = sum(nodes.cpu_s().values())
            trial = Trial(*json.loads(await writer.stdout.read()))
            await writer.wait()
            return trial._replace(servers_cpu=(sum(nodes.cpu_s().values()) - before) / seconds)

        yield one


async def compare(
    systems: Mapping[str, System], workloads: Sequence[Workload], trials: int, seconds: float
) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = []
    async with AsyncExitStack() as stack:
        started: dict[str, Measure] = {}
        for who, system in systems.items():
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="incumbent-bench-"))
            started[who] = await stack.enter_async_context(system(Path(directory)))
        for workload in workloads:
            turns = [(who, one) for who, one in started.items() if await one(workload, WARM_UP_S)]
            found = defaultdict[str, list[Trial]](list)
            for _ in range(trials):
                for who, one in turns:
                    await asyncio.sleep(PAUSE_S)
                    trial = await one(workload, seconds)
                    assert trial is not None
                    found[who].append(trial)
                turns.reverse()
            ours = found.pop(OURS)
            rows.append(summary(f"{OURS} {workload}", ours) | ratios(ours, found))
            rows += [summary(f"{who} {workload}", theirs) for who, theirs in found.items()]
    return rows


def summary(name: str, trials: Sequence[Trial]) -> dict[str, Any]:
    return case(
        name,
        [sample for trial in trials for sample in trial.samples_ms],
        trials=len(trials),
        per_s=round(median(trial.per_s for trial in trials), 1),
        servers_cpu=round(median(trial.servers_cpu for trial in trials), 2),
        client_cpu=round(median(trial.client_cpu for trial in trials), 2),
    )


def ratios(ours: Sequence[Trial], others: Mapping[str, Sequence[Trial]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for who, theirs in others.items():
        each = [round(one.per_s / other.per_s, 2) for one, other in zip(ours, theirs, strict=True)]
        found |= {f"by_{who}": round(median(each), 2), f"range_{who}": [min(each), max(each)]}
    return found


def table(rows: list[dict[str, Any]]) -> None:
    for row in rows:
        print(
            f"{row['name']:<32} {row['per_s']:>9.1f}/s  p50 {row['p50_ms']:>8.3f} ms  p99 {row['p99_ms']:>8.3f} ms"
            f"  cores: nodes {row['servers_cpu']:.2f}, client {row['client_cpu']:.2f}"
            + "".join(
                "  {:.2f} x {} ({:.2f} to {:.2f})".format(row[key], key[3:], *row[f"range_{key[3:]}"])
                for key in row
                if key.startswith("by_")
            )
        )


def main() -> None:
    arguments = parser(__doc__)
    names = {str(workload): workload for workload in WORKLOADS}
    arguments.add_argument("--rival", choices=RIVALS, help="also measure this system")
    arguments.add_argument("--against", choices=[PREVIOUS], help="also measure this release's writes")
    arguments.add_argument(
        "--only",
        action="append",
        choices=names,
        metavar="WORKLOAD",
        help="such as 'write 1'; can be repeated",
    )
    arguments.add_argument("--trials", type=int, default=3, help="of each workload on each system (3)")
    arguments.add_argument("--seconds", type=int, default=1, help="of each trial (1)")
    options = arguments.parse_args()
    systems: dict[str, System] = {OURS: this_tree}
    if options.rival is not None:
        from bench.support.rivals import etcd, zookeeper

        systems[options.rival] = etcd.under_load if options.rival == "etcd" else zookeeper.under_load
    if options.against is not None:
        systems[options.against] = partial(released, released_env(options.against))
    workloads = [names[name] for name in options.only or names]
    rows = asyncio.run(compare(systems, workloads, options.trials, options.seconds))
    rows = [row | {"version": ETCD_VERSION} if row["name"].startswith("etcd") else row for row in rows]
    if options.json:
        show("throughput", rows, as_json=True)
    else:
        table(rows)


if __name__ == "__main__":
    main()
