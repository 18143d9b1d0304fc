"""Failure runs of the examples: ``python -m tests.torture --system ring --minutes 10``. Needs root.

Each node has a host of its own and may die, sleep, lose the engine, or lose everybody. The engine's servers have hosts, too, and die. Clients go on
all the time, and the example's own judge reads what they and the nodes saw.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any, Final

import incumbent
from incumbent.demo.cache import __main__ as cache
from incumbent.demo.matching_engine import __main__ as exchange
from incumbent.demo.matching_engine.judge import judge as judge_market
from incumbent.demo.processes import ExampleProcesses
from incumbent.engines.api import CellWrite
from incumbent.errors import EngineUnavailable
from incumbent.leadership.connect import context_of
from incumbent.recipes.standby.cell import CELL, decode_cell
from tests.servers.spaces import Spaces, apart
from tests.torture.chunks import parts
from tests.torture.engines import ensembles
from tests.torture.engines.faults import Verb
from tests.torture.engines.world import World
from tests.torture.partitions.servers import SERVERS

NODES: Final = "abcd"
TTL_S: Final = 2.0  # as in the examples
FAULT_S: Final = 4.0
"""What one of the exchange takes, about, with the second before it."""
LOSES_DATA: Final = 0.25
"""The share of the exchange's faults in which a journal or the engine loses data."""
STUCK_S: Final = 180.0
"""Beyond the time of the run: then it does not recover."""


@dataclass
class Surroundings:
    """The hosts of a system's nodes, and the engine below it."""

    world: World
    spaces: Spaces
    rng: Random
    faults: Counter[str] = field(default_factory=Counter)

    @property
    def url(self) -> str:
        return self.world.url(0)

    @property
    def hosts(self) -> Mapping[str, str]:
        return self.spaces.addresses

    async def hurt(self, nodes: ExampleProcesses, name: str, start: Callable[[str], Awaitable[None]]) -> None:
        """One fault of this node or of the engine, and its end."""
        kind = self.rng.choice(
            (
                "kill",
                "kill",
                "stop",
                "stop",
                "no engine",
                "no engine",
                "alone",
                "server killed",
                "server stopped",
            )
        )
        self.faults[kind] += 1
        lasts_s = self.rng.uniform(0.2, 2.2 * TTL_S)
        sys.stderr.write(f"{time.strftime('%H:%M:%S')} {name} {kind} {lasts_s:.1f} s\n")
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


async def ring(around: Surroundings, directory: Path, seconds: float) -> tuple[int, list[str]]:
    """The cache: how many requests there were, and what was wrong."""
    nodes = ExampleProcesses("incumbent.demo.cache.node", NODES, around.hosts)
    nodes.within = around.spaces.inside
    run = cache.CacheRun(around.url, directory, nodes)
    async with run.running(around.rng):
        await run.start(cache.SPARE)
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            await around.hurt(nodes, around.rng.choice(NODES), run.start)
            await asyncio.sleep(around.rng.uniform(0, 2))
        await run.settled(NODES)
    return len(run.traffic.history), run.judge()


async def lose_data(
    around: Surroundings, replicas: exchange.Replicas, home: Path, market: exchange.Market
) -> None:
    """The replica with the directory `home`, or the engine, loses data while all replicas are in sync."""
    name, group = home.name, "standby/AAPL"
    kind = around.rng.choice(("disk replaced", "journal damaged", "cell restored", "cell deleted"))
    around.faults[kind] += 1
    sys.stderr.write(f"{time.strftime('%H:%M:%S')} {name} {kind}\n")
    await until_up(around.url)
    async with incumbent.connect(around.url) as cluster:
        ask, engine = context_of(cluster).ask, cluster.engine

        async def until_in_sync(former_process: str = "") -> bytes | None:
            while True:
                value = (await ask(lambda: engine.read_cell(group, CELL))).value
                in_sync = decode_cell(value).in_sync
                if len(in_sync) == len(exchange.REPLICAS) and in_sync[name] != former_process:
                    return value
                await asyncio.sleep(0.1)

        backup = await until_in_sync()
        await replicas.kill(name)
        stopped = [name]
        if kind == "disk replaced":
            shutil.rmtree(home)
        elif kind == "journal damaged":
            segment = max((home / "log").glob("*.segment"))
            data = bytearray(segment.read_bytes())
            data[around.rng.randrange(len(data.rstrip(b"\0")))] ^= 0xFF
            segment.write_bytes(data)
        else:
            await asyncio.sleep(1)
            await market.next_answer()  # which the killed replica lacks
            stopped += [other for other in exchange.REPLICAS if other != name]
            for other in stopped[1:]:
                await replicas.kill(other)
            write = CellWrite(CELL, backup if kind == "cell restored" else None, None)
            await ask(lambda: engine.write_cells(group, [write], None))
        for one in stopped:  # the stale replica first
            await replicas.begin(one)
            await replicas.until_up(one)
        await market.next_answer()
        await until_in_sync(decode_cell(backup).in_sync[name])


async def standby(around: Surroundings, directory: Path, seconds: float) -> tuple[int, list[str]]:
    """The exchange: how many orders there were, and what was wrong."""
    replicas = exchange.Replicas(around.url, directory, hosts=around.hosts)
    replicas.within = around.spaces.inside

    async def fault(
        replicas: exchange.Replicas, client: exchange.StandbyClient, market: exchange.Market
    ) -> None:
        name = around.rng.choice(exchange.REPLICAS)
        if around.rng.random() < 0.6:
            name = await exchange.active_of(replicas, client)
        if around.rng.random() < LOSES_DATA:
            await lose_data(around, replicas, directory / name, market)
        else:
            await around.hurt(replicas, name, replicas.begin)
        await market.next_answer()
        await replicas.until_up(name)

    faults, seed = max(2, round(seconds / FAULT_S)), around.rng.getrandbits(32)
    market = await exchange.run(around.url, directory, faults, faults, seed, replicas=replicas, fault=fault)
    return len(market.answers), judge_market(market)


SYSTEMS: Final = {"ring": ring, "standby": standby}


async def until_up(url: str) -> None:
    while True:
        with suppress(EngineUnavailable):
            async with incumbent.connect(url):
                return
        await asyncio.sleep(0.1)


async def torture_system(system: str, engine: str, seconds: float, seed: int) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="incumbent-torture-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        (directory / "servers").mkdir()
        with (
            apart(*ensembles.MEMBERS, *NODES) as spaces,
            SERVERS[engine](directory / "servers", spaces) as world,
        ):
            around, began = Surroundings(world, spaces, Random(seed)), time.monotonic()
            async with asyncio.timeout(seconds + STUCK_S):
                await until_up(around.url)
                count, wrong = await SYSTEMS[system](around, directory, seconds)
    return {
        "system": system,
        "engine": engine,
        "seed": seed,
        "seconds": round(time.monotonic() - began),
        "faults": dict(around.faults),
        "requests": count,
        "wrong": wrong,
        "clean": not wrong,
    }


def torture_systems(system: str, seconds: float, seed: int) -> dict[str, Any]:
    """Runs of a few minutes, on one engine after the other. Ends with the first that is not clean."""
    runs = list[dict[str, Any]]()
    for at, (part, lasts_s) in enumerate(parts(seconds, seed)):
        runs.append(asyncio.run(torture_system(system, list(SERVERS)[at % len(SERVERS)], lasts_s, part)))
        sys.stderr.write(json.dumps(runs[-1]) + "\n")
        if not runs[-1]["clean"]:
            break
    return {"runs": runs, "clean": all(one["clean"] for one in runs)}
