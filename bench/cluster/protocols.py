"""Compares the consensus protocols: without a leader, on every write, and when a follower returns.

The simulator measures on its own clock, with delays of 0.1 to 1 ms between voters and writes to disk of 0.1 to 2.1 ms, so a busy machine
changes nothing. A gap is from the fault to the next acknowledged write. ``--real SECONDS`` also runs three processes of each protocol on
this machine's disk, which take turns: writes a second with 1 and 64 in flight, and the gap when the leader is killed.
"""

import asyncio
import tempfile
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from bench.cluster.failover import Fault, one
from bench.support.nodes import Nodes, running
from bench.support.report import case, parser, show
from bench.support.workloads import run
from incumbent.consensus.api import Envelope
from incumbent.consensus.protocols import PROTOCOLS
from incumbent.ids import NodeId
from incumbent.kv.api import PutKey
from incumbent.node.api import RequestDone, RequestResult
from incumbent.sim.network import MS
from incumbent.sim.voter import SimVoter
from incumbent.sim.world import SimWorld, WorldConfig
from incumbent.voter.config import timing

SETTLE_NS: Final = 2_000 * MS
ASK_EVERY_NS: Final = MS // 5
GAP_MAX_NS: Final = 30_000 * MS
"""Longer gaps count as this: the cluster does not recover before the links do."""
HUB_VOTERS_MIN: Final = 5
WRITES: Final = 200
AWAY_WRITES: Final = 2_000
IN_FLIGHT: Final = (1, 64)
TURNS: Final = 8


class MeasuredWorld(SimWorld):
    """Voters with the timing of a real cluster, and no clients but this one."""

    def __init__(self, protocol: str, voters: int, seed: int) -> None:
        self.messages = 0
        setting = WorldConfig(
            seed=seed, protocol=protocol, nodes=voters, timing=timing(), events_max=10_000_000
        )
        super().__init__(replace(setting, clients=0, retriers=0, candidates=0))
        self.run_for(SETTLE_NS)

    def _send(self, sender: SimVoter, envelope: Envelope) -> None:
        self.messages += 1
        super()._send(sender, envelope)

    @property
    def syncs(self) -> int:
        return sum(voter.disk.syncs for voter in self.voters.values())

    def led(self) -> SimVoter:
        leader = self.leader()
        assert leader is not None, "no leader without faults"
        return leader

    def write(self) -> float:
        """Write at whichever voter leads, until a write is acknowledged. Returns the simulated milliseconds."""
        began_ns, done = self.kernel.now_ns, list[int]()

        def then(result: RequestResult) -> None:
            if isinstance(result, RequestDone):
                done.append(self.kernel.now_ns)

        asked: set[tuple[str, int]] = set()  # each voter once in each of its terms
        while not done:
            if self.kernel.now_ns - began_ns >= GAP_MAX_NS:
                return GAP_MAX_NS / MS
            for voter in self._leading():
                assert voter.summary is not None
                place = (voter.me, voter.summary.term)
                if not voter.paused and place not in asked:
                    asked.add(place)
                    request = self.requests.open(then)
                    voter.ask(
                        lambda node, now_ns, request=request: node.submit(request, PutKey(b"k", b"v"), now_ns)
                    )  # type: ignore[misc]
            self.run_for(ASK_EVERY_NS)
        return (done[0] - began_ns) / MS


def killed(world: MeasuredWorld) -> None:
    """The process ends, and the others see their connections close."""
    leader = world.led()
    world.crash(leader)
    for other in world.running():
        world.hint(other, leader.me)


def silent(world: MeasuredWorld) -> None:
    """The process stops, and its connections stay open."""
    world.led().pause()


def partial(world: MeasuredWorld) -> None:
    """Every voter still reaches one, the hub, and nobody else. With seven voters the leader loses its majority, and only the hub can lead."""
    keep_only(world, world.others(world.led().me)[0])


def partial_and_behind(world: MeasuredWorld) -> None:
    """The leader is killed too, and the hub has missed the last write. With seven voters only the hub reaches a majority."""
    leader = world.led()
    hub = world.others(leader.me)[0]
    missed = [link for other in world.others(hub) for link in ((hub, other), (other, hub))]
    world.network.cut_links(missed)
    world.write()
    killed(world)
    world.network.mend_links(missed)
    keep_only(world, hub)


def keep_only(world: MeasuredWorld, hub: NodeId) -> None:
    spokes = world.others(hub)
    world.network.cut_links([(a, b) for a in spokes for b in spokes if a != b])


FAULTS: Final[dict[str, Callable[[MeasuredWorld], None]]] = {
    "leader killed": killed,
    "leader silent": silent,
    "only a hub reaches all": partial,
    "leader killed, and the hub is behind": partial_and_behind,
}


def row(protocol: str, voters: int, what: str, samples: Sequence[float], **counts: float) -> dict[str, Any]:
    counted = "".join(f", {count:g} {name}" for name, count in counts.items())
    return case(
        f"{what}, {voters} voters: {protocol}{counted}",
        samples,
        protocol=protocol,
        what=what,
        voters=voters,
        **counts,
    )


def gaps(protocol: str, voters: int, trials: int) -> list[dict[str, Any]]:
    rows = []
    for name, hurt in FAULTS.items():
        if hurt is partial_and_behind and voters < HUB_VOTERS_MIN:
            continue  # without the leader, every majority has the write
        samples = []
        for seed in range(trials):
            world = MeasuredWorld(protocol, voters, seed)
            world.write()
            hurt(world)
            samples.append(world.write())
        rows.append(row(protocol, voters, name, samples))
    return rows


def cost(protocol: str, voters: int) -> dict[str, Any]:
    """One write after another. What an idle cluster sends in the same time does not count."""
    world = MeasuredWorld(protocol, voters, 0)
    messages, syncs, began_ns = world.messages, world.syncs, world.kernel.now_ns
    samples = [world.write() for _ in range(WRITES)]
    took_ns = world.kernel.now_ns - began_ns
    messages, syncs = world.messages - messages, world.syncs - syncs
    idle_messages, idle_syncs = world.messages, world.syncs
    world.run_for(took_ns)
    sent = round((messages - (world.messages - idle_messages)) / WRITES, 1)
    synced = round((syncs - (world.syncs - idle_syncs)) / WRITES, 1)
    return row(protocol, voters, "a write", samples, messages=sent, fsyncs=synced)


def returned(protocol: str, voters: int, trials: int) -> dict[str, Any]:
    """From the start of a follower that missed entries until it has applied all of them."""
    samples = []
    for seed in range(trials):
        world = MeasuredWorld(protocol, voters, seed)
        follower = world.voters[world.others(world.led().me)[0]]
        world.crash(follower)
        leader, done = world.led(), list[RequestResult]()
        for _ in range(AWAY_WRITES):
            request = world.requests.open(done.append)
            leader.ask(
                lambda node, now_ns, request=request: node.submit(request, PutKey(b"k", b"v" * 100), now_ns)
            )  # type: ignore[misc]
        while len(done) < AWAY_WRITES:
            world.run_for(ASK_EVERY_NS)
        wanted = leader.summary.commit if leader.summary is not None else 0
        began_ns = world.kernel.now_ns
        follower.start()
        while follower.summary is None or follower.summary.applied < wanted:
            world.run_for(ASK_EVERY_NS)
        samples.append((world.kernel.now_ns - began_ns) / MS)
    return row(protocol, voters, f"a follower gets {AWAY_WRITES} entries", samples)


async def real(protocols: Sequence[str], seconds: float, trials: int) -> list[dict[str, Any]]:
    """A cluster of each, and all take turns, so that a machine that slows down slows all of them."""
    writes: dict[tuple[str, int], list[float]] = {(name, n): [] for n in IN_FLIGHT for name in protocols}
    failovers: dict[str, list[float]] = {name: [] for name in protocols}
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="incumbent-bench-")))
        clusters = {}
        for name in protocols:
            (directory / name).mkdir()
            nodes = running(directory / name, options=("--protocol", name))
            clusters[name] = await stack.enter_async_context(nodes)
        for _ in range(TURNS):
            for (name, workers), took_ms in writes.items():
                took_ms.extend(await _write(clusters[name], workers, seconds / TURNS))
        for _ in range(trials):
            for name, gaps_ms in failovers.items():
                gaps_ms.append((await one(clusters[name], Fault.KILLED, None))[0])
    rows = [
        row(name, 3, f"real, {workers} writes in flight", samples, per_s=round(len(samples) / seconds))
        for (name, workers), samples in writes.items()
    ]
    return rows + [row(name, 3, "real, leader killed", samples) for name, samples in failovers.items()]


async def _write(nodes: Nodes, workers: int, seconds: float) -> list[float]:
    client = nodes.client()

    async def step() -> int:
        await client.submit(PutKey(b"k", b"v" * 100), timeout=10.0)
        return 1

    try:
        await step()
        return (await run([step] * workers, seconds))[1]
    finally:
        await client.close()


def side_by_side(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Sorted by what was measured, each median beside that of the first protocol."""
    first: dict[tuple[str, int], dict[str, Any]] = {}
    for each in rows:
        base = first.setdefault((each["what"], each["voters"]), each)
        each["p50_to_first"] = round(each["p50_ms"] / base["p50_ms"], 2)
        if "per_s" in each:
            each["per_s_to_first"] = round(each["per_s"] / base["per_s"], 2)
    order = list(first)
    return sorted(rows, key=lambda each: order.index((each["what"], each["voters"])))


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument(
        "--protocol", action="append", choices=PROTOCOLS, help="repeat it for several (all)"
    )
    arguments.add_argument("--voters", type=int, action="append", help="repeat it for several (3 and 7)")
    arguments.add_argument("--trials", type=int, default=20, help="samples of each fault (default 20)")
    arguments.add_argument(
        "--real", type=float, default=0.0, metavar="SECONDS", help="also run real processes"
    )
    options = arguments.parse_args()
    protocols = options.protocol or list(PROTOCOLS)
    rows: list[dict[str, Any]] = []
    for voters in options.voters or (3, 7):
        for protocol in protocols:
            rows += gaps(protocol, voters, options.trials)
            rows.append(cost(protocol, voters))
            rows.append(returned(protocol, voters, options.trials))
    if options.real:
        rows += asyncio.run(real(protocols, options.real, max(1, options.trials // 5)))
    show("protocols", side_by_side(rows), as_json=options.json)


if __name__ == "__main__":
    main()
