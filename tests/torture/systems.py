"""Failure runs of the examples: ``python -m tests.torture --system ring --minutes 10``. Needs root.

Each node has a host of its own and may die, sleep, lose the engine, or lose everybody. The engine's servers have hosts, too, and die. Clients go on
all the time, and the example's own judge reads what they and the nodes saw. Service must resume after each
fault, and the memory of a node that is never restarted must stay flat.
"""

import asyncio
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence, Sized
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, Final

import pytest

import incumbent
from incumbent.check.progress import progress_bound_ns
from incumbent.demo.cache import __main__ as cache
from incumbent.demo.cache.client import CacheClient
from incumbent.demo.matching_engine.judge import Market
from incumbent.demo.matching_engine.judge import judge as judge_market
from incumbent.demo.processes import ExampleProcesses
from incumbent.engines.api import CellWrite
from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.leadership.connect import context_of
from incumbent.recipes.cache_ring.node import SLOTS_CELL
from incumbent.recipes.standby import StandbyClient
from incumbent.recipes.standby.cell import CELL, decode_cell
from tests.recipes.standby import one_book as exchange
from tests.servers.spaces import Spaces, apart
from tests.torture import standby_replica
from tests.torture.engines import ensembles
from tests.torture.engines.faults import Verb
from tests.torture.engines.world import World
from tests.torture.partitions.servers import SERVERS

NODES: Final = "abcd"
TTL_S: Final = 2.0  # as in the examples
SURVIVOR: Final = "c"
"""The node whose memory is measured. It is paused and cut off, but never killed."""
GROWTH_MAX: Final = 1.1
SAMPLES_MIN: Final = 20
"""In a quarter of a run. Shorter runs end before the buffers are full."""
PROGRESS_S: Final = progress_bound_ns(TTL_S, 0.0) / 1e9
"""The longest wait for service after a fault, including the start of processes."""
PAUSE_S: Final = 0.02
"""The longest between two orders of a trader."""
WARM_UP_REQUESTS: Final = 200
ORDER_NAMES: Final = 1000
PROBES: Final = 20
"""Keys that are read after each fault of the cache."""
BLOCKS_COMMITS: Final = 0.25
"""The share of the exchange's faults in which a disk stalls, replication stops, or a command raises."""
LOSES_DATA: Final = 0.25
"""The share of the exchange's faults in which a journal or the engine loses data."""
STUCK_S: Final = 180.0
"""A wait this long ends the run."""


@dataclass
class Surroundings:
    """The hosts of a system's nodes, and the engine below it."""

    world: World
    spaces: Spaces
    rng: Random
    progress_s: float
    faults: Counter[str] = field(default_factory=Counter)
    latest: str = ""  # the kind of the latest fault
    waits_s: dict[str, float] = field(default_factory=dict)  # the longest for each kind
    memory_mib: list[int] = field(default_factory=list)

    @property
    def url(self) -> str:
        return self.world.url(0)

    @property
    def hosts(self) -> Mapping[str, str]:
        return self.spaces.addresses

    def begin(self, name: str, kinds: Sequence[str]) -> str:
        """Choose and count the next fault."""
        self.latest = self.rng.choice(kinds)
        self.faults[self.latest] += 1
        sys.stderr.write(f"{time.strftime('%H:%M:%S')} {name} {self.latest}\n")
        return self.latest

    @asynccontextmanager
    async def progress(self) -> AsyncIterator[None]:
        """Time a block that waits for service. Raises TimeoutError if it never resumes."""
        began = time.monotonic()
        async with asyncio.timeout(STUCK_S):
            yield
        waited_s = round(time.monotonic() - began, 1)
        self.waits_s[self.latest] = max(waited_s, self.waits_s.get(self.latest, 0))

    def too_slow(self) -> list[str]:
        return [f"no service for {s} s: {kind}" for kind, s in self.waits_s.items() if s > self.progress_s]

    def measure(self, nodes: ExampleProcesses) -> None:
        status = Path(f"/proc/{nodes._running[SURVIVOR].pid}/status").read_text()
        self.memory_mib.append(int(status.partition("VmRSS:")[2].split()[0]) >> 10)

    @asynccontextmanager
    async def engine(self) -> AsyncIterator[Any]:
        """A function that retries a call, and the engine."""
        await until_up(self.url)
        async with incumbent.connect(self.url) as cluster:
            yield context_of(cluster).ask, cluster.engine

    async def read_cell(self, group: str, cell: str) -> bytes | None:
        async with self.engine() as (ask, engine):
            return (await ask(lambda: engine.read_cell(group, cell))).value

    async def write_cell(self, group: str, cell: str, value: bytes | None) -> None:
        async with self.engine() as (ask, engine):
            await ask(lambda: engine.write_cells(group, [CellWrite(cell, value, None)], None))

    async def hurt(self, nodes: ExampleProcesses, name: str, start: Callable[[str], Awaitable[None]]) -> None:
        """One fault of this node or of the engine, and its end."""
        kinds = ("stop", "no engine") * 2 + ("alone", "server killed", "server stopped")
        kind = self.begin(name, kinds if name == SURVIVOR else (*kinds, "kill", "kill"))
        lasts_s = self.rng.uniform(0.2, 2.2 * TTL_S)
        match kind:
            case "kill":
                await nodes.kill(name)
                await asyncio.sleep(lasts_s / 4)
                await start(name)
            case "stop":
                nodes.stop(name)
                await asyncio.sleep(lasts_s)
                nodes.resume(name)
            case "no engine":  # clients reach it all the same
                self.spaces.one_way(name, *ensembles.MEMBERS, cut=True)
                await asyncio.sleep(lasts_s)
                self.spaces.one_way(name, *ensembles.MEMBERS, cut=False)
            case "alone":
                self.spaces.isolate(name, cut=True)
                await asyncio.sleep(lasts_s)
                self.spaces.isolate(name, cut=False)
            case _:
                verb, member = (
                    Verb.KILL if kind == "server killed" else Verb.STOP,
                    self.rng.choice(ensembles.MEMBERS),
                )
                await asyncio.to_thread(self.world.begin, verb, [member], 0)
                await asyncio.sleep(lasts_s)
                await asyncio.to_thread(self.world.end, verb, [member])
        for member, process in tuple(self.world.processes.items()):
            if process.poll() is not None:  # etcd before 3.5.5 may end when a client gives up a read
                self.faults["server ended"] += 1
                self.world.start(member)


async def warm_up(responses: Sized) -> None:
    """Wait until there is data that a fault could destroy."""
    while len(responses) < WARM_UP_REQUESTS:
        await asyncio.sleep(0.05)


async def ring(around: Surroundings, directory: Path, seconds: float) -> tuple[int, list[str]]:
    """The cache: how many requests there were, and what was wrong."""
    nodes = ExampleProcesses("incumbent.demo.cache.node", NODES, around.hosts)
    nodes.within = around.spaces.inside
    run = cache.CacheRun(around.url, directory, nodes)
    run.traffic.pause_s = 10 * PAUSE_S
    async with run.running(around.rng):
        await run.start(cache.SPARE)
        await run.settled(NODES, STUCK_S)
        await warm_up(run.traffic.history)
        backup = await around.read_cell("cache", SLOTS_CELL)
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            if around.rng.random() < LOSES_DATA / 2:
                await lose_view(around, run, backup)
            else:
                await around.hurt(nodes, around.rng.choice(NODES), run.start)
            async with around.progress():
                await run.settled(NODES, STUCK_S)
                with closing(CacheClient(nodes.addresses.values())) as client:
                    for number in range(PROBES):
                        await client.get(f"key-{number}")
            around.measure(nodes)
            await asyncio.sleep(around.rng.uniform(0, 2))
    return len(run.traffic.history), run.judge()


async def lose_view(around: Surroundings, run: cache.CacheRun, backup: bytes | None) -> None:
    """The engine is restored or emptied, which also ends all sessions."""
    kind = around.begin("engine", ("cell restored", "cell deleted"))
    await take_down(run.nodes, NODES)
    async with around.engine() as (ask, engine):
        while (await ask(lambda: engine.roster("membership/cache"))).members:
            await asyncio.sleep(0.1)
    await around.write_cell("cache", SLOTS_CELL, backup if kind == "cell restored" else None)
    for name in NODES:
        await bring_up(run.nodes, name, run.start)


async def take_down(nodes: ExampleProcesses, names: Iterable[str]) -> None:
    for name in names:
        if name == SURVIVOR:
            nodes.stop(name)
        else:
            await nodes.kill(name)


async def bring_up(nodes: ExampleProcesses, name: str, start: Callable[[str], Awaitable[None]]) -> None:
    if name == SURVIVOR:
        nodes.resume(name)
    else:
        await start(name)
        await nodes.until_up(name)


class StandbyRun:
    """The replicas of the exchange, and the faults that only they can have."""

    GROUP: Final = "standby/AAPL"

    def __init__(self, around: Surroundings, directory: Path) -> None:
        self.around, self.directory, self.market = around, directory, Market()
        self.replicas = exchange.Replicas(
            around.url, directory, hosts=around.hosts, module=standby_replica.__name__
        )
        self.replicas.within = around.spaces.inside

    async def trade(self, client: StandbyClient, name: str, rng: Random) -> None:
        """Order names are reused, so that the book itself does not grow."""
        while not self.market.closing:
            order = exchange.any_order(name, rng.randint(1, ORDER_NAMES), rng).encode()
            self.market.answered(order, await client.send(order))
            await asyncio.sleep(PAUSE_S * rng.random())

    async def fault(self, client: StandbyClient) -> None:
        around, name = self.around, self.around.rng.choice(exchange.REPLICAS)
        if around.rng.random() < 0.6:
            name = await exchange.active_of(self.replicas, client)
        draw = around.rng.random()
        if draw < LOSES_DATA and name != SURVIVOR:
            await self.lose_data(name)
        elif draw > 1 - BLOCKS_COMMITS:
            await self.block_commits(name, client)
        else:
            await around.hurt(self.replicas, name, self.replicas.begin)
        async with around.progress():
            await self.replicas.until_up(name)
            await self.served(client)

    async def served(self, client: StandbyClient) -> None:
        self.market.answered(b"probe", await client.send(b"probe"))

    async def until_in_sync(self, name: str = SURVIVOR, former_process: str = "") -> bytes | None:
        async with self.around.engine() as (ask, engine):
            while True:
                value = (await ask(lambda: engine.read_cell(self.GROUP, CELL))).value
                in_sync = decode_cell(value).in_sync
                if len(in_sync) == len(exchange.REPLICAS) and in_sync[name] != former_process:
                    return value
                await asyncio.sleep(0.1)

    async def block_commits(self, name: str, client: StandbyClient) -> None:
        """Service must resume while the fault lasts."""
        around, others = self.around, exchange.REPLICAS.replace(name, "")
        await self.until_in_sync()
        kind = around.begin(name, ("disk stalled", "no replicas", "command raises"))
        with ExitStack() as stack:
            if kind == "disk stalled":
                stalled = standby_replica.stall_file(self.directory / name)
                stalled.touch()
                stack.callback(stalled.unlink)
            elif kind == "no replicas":  # the engine and the clients still reach it
                around.spaces.one_way(name, *others, cut=True)
                stack.callback(around.spaces.one_way, name, *others, cut=False)
            async with around.progress():
                if kind == "command raises":
                    with pytest.raises(InvalidInput, match="after a partial change"):
                        await client.send(standby_replica.RAISES)
                await self.served(client)

    async def lose_data(self, name: str) -> None:
        """This replica, or the engine, loses data while all replicas are in sync."""
        around, replicas, home = self.around, self.replicas, self.directory / name
        backup = await self.until_in_sync()
        kind = around.begin(name, ("disk replaced", "journal damaged", "cell restored", "cell deleted"))
        await replicas.kill(name)
        others = ""
        if kind == "disk replaced":
            shutil.rmtree(home)
        elif kind == "journal damaged":
            segments = {path: path.read_bytes() for path in (home / "log").glob("*.segment")}
            segment = around.rng.choice(sorted(path for path, data in segments.items() if data.strip(b"\0")))
            data = bytearray(segments[segment])
            data[around.rng.randrange(len(data.rstrip(b"\0")))] ^= 0xFF
            segment.write_bytes(data)
        else:
            await asyncio.sleep(1)
            async with around.progress():
                await self.market.next_answer()  # which the killed replica lacks
            others = exchange.REPLICAS.replace(name, "")
            await take_down(replicas, others)
            await around.write_cell(self.GROUP, CELL, backup if kind == "cell restored" else None)
        for one in name + others:  # the stale replica first
            await bring_up(replicas, one, replicas.begin)
        async with around.progress():
            await self.until_in_sync(name, decode_cell(backup).in_sync[name])


async def standby(around: Surroundings, directory: Path, seconds: float) -> tuple[int, list[str]]:
    """The exchange: how many orders there were, and what was wrong."""
    run = StandbyRun(around, directory)
    market = run.market
    async with AsyncExitStack() as stack:
        stack.push_async_callback(run.replicas.end)
        for name in exchange.REPLICAS:
            await run.replicas.begin(name)
        client = await stack.enter_async_context(run.replicas.client())
        clients = {name: await stack.enter_async_context(run.replicas.client()) for name in exchange.TRADERS}
        async with asyncio.TaskGroup() as tasks:
            feed = tasks.create_task(exchange.listen(client, market))
            traders = [
                tasks.create_task(run.trade(one, name, Random(around.rng.random())))
                for name, one in clients.items()
            ]
            await run.until_in_sync()
            await warm_up(market.answers)
            until = time.monotonic() + seconds
            while time.monotonic() < until:
                await asyncio.sleep(around.rng.uniform(0.5, 2))
                await run.fault(client)
                around.measure(run.replicas)
            market.closing = True
            await asyncio.wait(traders)
            last = await client.request(b"probe")
            market.answered(b"probe", last.outputs)
            while len(market.feed) < last.next_output:
                await asyncio.sleep(0.01)
            feed.cancel()
    return len(market.answers), judge_market(market)


SYSTEMS: Final = {"ring": ring, "standby": standby}


async def until_up(url: str) -> None:
    while True:
        with suppress(EngineUnavailable):
            async with incumbent.connect(url):
                return
        await asyncio.sleep(0.1)


def memory_growth(samples: Sequence[float]) -> list[str]:
    """Compares the last quarter of a run with the second; buffers fill during the first."""
    quarter = len(samples) // 4
    if quarter < SAMPLES_MIN:
        return []
    early, late = median(samples[quarter : 2 * quarter]), median(samples[-quarter:])
    return [f"memory grew from {early:.0f} to {late:.0f} MiB"] if late > GROWTH_MAX * early else []


async def torture_system(
    system: str, engine: str, seconds: float, seed: int, progress_s: float = PROGRESS_S
) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="incumbent-torture-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        (directory / "servers").mkdir()
        with (
            apart(*ensembles.MEMBERS, *NODES) as spaces,
            SERVERS[engine](directory / "servers", spaces) as world,
        ):
            around, began = Surroundings(world, spaces, Random(seed), progress_s), time.monotonic()
            async with asyncio.timeout(seconds + 2 * STUCK_S):
                await until_up(around.url)
                count, wrong = await SYSTEMS[system](around, directory, seconds)
    memory = around.memory_mib
    wrong += around.too_slow() + memory_growth(memory)
    return {
        "system": system,
        "engine": engine,
        "seed": seed,
        "seconds": round(time.monotonic() - began),
        "faults": dict(around.faults),
        "longest_wait_s": around.waits_s,
        "memory_mib": memory[:: max(1, len(memory) // 10)],
        "requests": count,
        "wrong": wrong,
        "clean": not wrong,
    }


def torture_systems(system: str, seconds: float, seed: int, engine: str = "cluster") -> dict[str, Any]:
    """One uninterrupted run on the engine, or on each for "all". Ends with the first that is not clean."""
    runs = list[dict[str, Any]]()
    for one in SERVERS if engine == "all" else (engine,):
        runs.append(asyncio.run(torture_system(system, one, seconds, seed)))
        if not runs[-1]["clean"]:
            break
    return {"runs": runs, "clean": all(one["clean"] for one in runs)}
