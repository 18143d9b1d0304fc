"""A matching engine with a hot standby: orders a second, and how long nobody answers when the active replica is killed.

Three nodes of the project's own cluster elect the active replica. Nodes, replicas and clients share this machine, and every order is on
the disks of all replicas in the set before it is answered.
"""

import asyncio
import os
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, Final

from tests.recipes.standby.one_book import Replicas, run
from tests.releases.trees import PREVIOUS, ROOT, env_of, released_tree

import incumbent
from bench.support.nodes import running
from bench.support.report import case, parser, show
from bench.support.rivals.sentinel import sentinels
from bench.systems.support.standby_replica import DUMP_S, TTL_S
from incumbent.demo.matching_engine.__main__ import any_order
from incumbent.demo.matching_engine.judge import judge
from incumbent.recipes.standby import StandbyClient

CLIENTS: Final = 4
IN_FLIGHT: Final = 256  # of each client
BATCH: Final = 1000
SECONDS: Final = 5.0
THINK_S: Final = 0.002


class ReplicasOfTree(Replicas):
    """They run the source in `tree`."""

    tree = ROOT
    program = ""  # a module to run instead of the matching engine

    async def start(self, name: str, *arguments: object) -> None:
        program = self.program or self._module
        command = sys.executable, "-m", "incumbent.demo.processes", os.getpid(), program
        self._running[name] = await asyncio.create_subprocess_exec(
            *map(str, (*command, *arguments)), env=env_of(self.tree)
        )


async def trade(client: StandbyClient, name: str, until: float) -> int:
    """Orders answered until then, with IN_FLIGHT of them under way."""
    rng, number, answered = Random(name), 0, 0

    async def one_after_another() -> None:
        nonlocal number, answered
        while time.monotonic() < until:
            number += 1
            await client.send(any_order(name, number, rng).encode())
            answered += 1

    await asyncio.gather(*(one_after_another() for _ in range(IN_FLIGHT)))
    return answered


async def throughput(url: str, directory: Path, names: str, tree: Path = ROOT) -> dict[str, Any]:
    """The times of single orders, and orders a second of all clients."""
    replicas = ReplicasOfTree(url, directory, names, symbol=directory.name)
    replicas.tree = tree
    try:
        for name in names:
            await replicas.begin(name)
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(replicas.client()) for _ in range(CLIENTS)]
            await clients[0].send(b"cancel nothing")
            await asyncio.sleep(1.0)  # the other replicas join the set
            times_ms = []
            for _ in range(500):
                began = time.monotonic()
                await clients[0].send(b"cancel nothing")
                times_ms.append((time.monotonic() - began) * 1000)
            until = time.monotonic() + SECONDS
            counts = await asyncio.gather(
                *(trade(client, name, until) for name, client in zip("stuv", clients, strict=True))
            )
            rate = round(sum(counts) / SECONDS)
            return case(
                f"{len(names)} replicas, one order at a time ({rate:,} orders/s in all)",
                times_ms,
                per_second=rate,
            )
    finally:
        await replicas.end()


async def large_book(orders: int) -> list[dict[str, Any]]:
    """Fill the book with resting orders, restart a follower, and count the changes of leader."""
    with tempfile.TemporaryDirectory() as directory:
        url, times_ms = f"local://{directory}/engine", []
        replicas = Replicas(url, Path(directory), "ab")
        try:
            for name in "ab":
                await replicas.begin(name)
            async with incumbent.connect(url) as cluster, replicas.client() as client:
                election = cluster.election("standby/AAPL")
                await client.send(b"cancel nothing")
                first = await election.leader()
                assert isinstance(first, incumbent.Leader)
                for start in range(0, orders, BATCH):
                    began = time.monotonic()
                    batch = (b"limit o%d buy 1 %d" % (n, 1 + n % 1000) for n in range(start, start + BATCH))
                    await asyncio.gather(*map(client.send, batch))
                    times_ms.append((time.monotonic() - began) * 1000)
                follower = "b" if first.candidate == "a" else "a"
                await replicas.kill(follower)
                await replicas.begin(follower)
                await client.send(b"cancel nothing")  # needs the follower, which loads its snapshot first
                terms = [term for term in await election.operations.history() if term.token >= first.token]
        finally:
            await replicas.end()
    failovers = sum(term.token > first.token for term in terms)
    name = f"{BATCH} orders, up to {orders:,} resting ({failovers} failovers)"
    return [case(name, times_ms, failovers=failovers, reasons=[term.reason for term in terms if term.reason])]


async def response_times(directory: Path, names: str, tree: Path) -> list[float]:
    """Of one command at a time, for long enough that every follower can finish a slow dump."""
    replicas = ReplicasOfTree(f"local://{directory}/engine", directory, names, symbol=directory.name)
    replicas.tree, replicas.program, times_ms = tree, "bench.systems.support.standby_replica", []
    try:
        for name in names:
            await replicas.begin(name)
        async with replicas.client() as client:
            await client.send(b"")
            await asyncio.sleep(1.0)  # the other replicas join the set
            until = time.monotonic() + len(names) * DUMP_S
            while (began := time.monotonic()) < until:
                await client.send(b"")
                times_ms.append((time.monotonic() - began) * 1000)
                await asyncio.sleep(THINK_S)
        for name in names:
            await replicas.kill(name)
    finally:
        await replicas.end()
    return times_ms


async def slow_dump(release: str) -> list[dict[str, Any]]:
    """The longest pause of responses when a dump takes longer than the TTL, in this tree and in `release`."""
    cases = []
    with tempfile.TemporaryDirectory() as directory:
        for names, kind in (("ab", "thread"), ("abc", "thread"), ("abc", "gil")):
            title = f"{len(names)} replicas, dump of {DUMP_S} s{' with the GIL' if kind == 'gil' else ''}"
            longest_ms = []
            for label, tree in ((release, released_tree(release)), ("this tree", ROOT)):
                times_ms = await response_times(Path(directory, f"{len(cases)}-{kind}"), names, tree)
                longest_ms.append(max(times_ms))
                ttls, ratio = longest_ms[-1] / 1000 / TTL_S, longest_ms[-1] / longest_ms[0]
                cases.append(case(f"{label}: {title}", times_ms, ttls=round(ttls, 2), ratio=round(ratio, 3)))
    return cases


async def measure(kills: int) -> list[dict[str, Any]]:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory)
        for name in ("nodes", "ab", "abc", "kills"):
            (path / name).mkdir()
        async with running(path / "nodes") as nodes:
            cases = [await throughput(nodes.url, path / names, names) for names in ("ab", "abc")]
            market = await run(nodes.url, path / "kills", kills, 1.5 * kills, 0)
            wrong = len(judge(market))
            name = (
                f"active replica killed -> next answer ({wrong} answers differ from one book without a pause)"
            )
            cases.append(case(name, market.pauses_ms, wrong=wrong))
        (path / "redis").mkdir()
        with sentinels(path / "redis") as rival:
            cases.append(await rival.measure(max(1, kills // 4)))
    return cases


async def compare(release: str, rounds: int) -> list[dict[str, Any]]:
    """Three replicas of this tree and of `release` take turns. The clients and the engine are this tree's."""
    trees, cases = {"this tree": ROOT, release: released_tree(release)}, []
    with tempfile.TemporaryDirectory() as directory:
        async with running(Path(directory)) as nodes:
            for turn in range(rounds):
                for label in list(trees)[:: -1 if turn % 2 else 1]:
                    found = await throughput(
                        nodes.url, Path(directory, f"run-{len(cases)}"), "abc", trees[label]
                    )
                    cases.append({**found, "name": f"{label}: {found['name']}", "tree": label})
    ours, theirs = (median(one["per_second"] for one in cases if one["tree"] == label) for label in trees)
    last, ratio = next(one for one in reversed(cases) if one["tree"] != release), round(ours / theirs, 2)
    last.update(name=f"{last['name']}; median of all rounds: {ratio} times {release}", ratio=ratio)
    return cases


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--kills", type=int, default=20)
    arguments.add_argument("--resting", type=int, help="measure snapshots of a book this large instead")
    arguments.add_argument("--against", choices=[PREVIOUS], help="compare throughput with this release")
    arguments.add_argument("--rounds", type=int, default=3, help="of each, with --against")
    arguments.add_argument(
        "--slow-dump", action="store_true", help="compare the longest pause during slow snapshots instead"
    )
    options = arguments.parse_args()
    if options.slow_dump:
        cases = slow_dump(PREVIOUS)
    elif options.against:
        cases = compare(options.against, options.rounds)
    else:
        cases = large_book(options.resting) if options.resting else measure(options.kills)
    show("standby", asyncio.run(cases), as_json=options.json)


if __name__ == "__main__":
    main()
