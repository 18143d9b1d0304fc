"""Nodes of a cache come, die and sleep, while clients use it.

    python -m incumbent.demo.cache --rounds 3

Each line says what happened to one node and what the clients noticed. At the end a judge reads the histories of nodes and clients.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import incumbent
from incumbent.demo.cache.judge import judge_cache, read_history
from incumbent.demo.cache.store import SlowStore
from incumbent.demo.cache.traffic import CacheTraffic
from incumbent.demo.processes import POLL_S, ExampleProcesses
from incumbent.demo.time_limit import exit_code_of, waiting_for
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.cache_ring.slots import SLOTS, SlotView
from incumbent.system.interrupt import run_interruptibly
from incumbent.system.unmocked import sleep

NODES: Final = "abc"
SPARE: Final = "d"
CLIENTS: Final = 8
SETTLED_TIMEOUT_S: Final = 60.0
QUIET_S: Final = 1.0
BAR: Final = 30


class CacheRun:
    """The nodes of one cache, and its clients."""

    def __init__(self, url: str, directory: Path, nodes: ExampleProcesses) -> None:
        self.nodes = nodes
        self.traffic = CacheTraffic(nodes.addresses.values())
        self._url, self._directory = url, directory
        self._view = SlotView()
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self, name: str) -> None:
        files = self._directory / "store", self._directory / f"history-{name}"
        await self.nodes.start(name, self._url, name, self.nodes.addresses[name], *files)

    @asynccontextmanager
    async def running(self, rng: Random) -> AsyncGenerator[None]:
        SlowStore(self._directory / "store").close()
        self._tasks.append(asyncio.create_task(self._follow()))
        try:
            for name in NODES:
                await self.start(name)
            await self.settled(NODES, SETTLED_TIMEOUT_S)
            for number in range(CLIENTS):
                playing = self.traffic.play(f"client-{number}", Random(rng.random()))
                self._tasks.append(asyncio.create_task(playing))
            await sleep(QUIET_S)  # the first reads fill the cache
            yield
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await self.nodes.end()

    async def change(self, what: str, act: Callable[[], Awaitable[None]], owners: str) -> None:
        """Do it, wait until `owners` share the keys, and print what it meant to the clients."""
        before = self._view
        self.traffic.begin_count()
        await act()
        await self.settled(owners, SETTLED_TIMEOUT_S)
        moved = sum(map(str.__ne__, _names(before), _names(self._view), strict=True)) / SLOTS
        await sleep(QUIET_S)
        seen = self.traffic
        hits = seen.hits / max(1, seen.reads)
        print(
            f"{what:<14}{moved:>10.0%}{1000 * seen.longest_wait_s:>15,.0f} ms{hits:>12.0%}  {'█' * round(BAR * hits)}"
        )

    async def _follow(self) -> None:
        async with (
            incumbent.connect(self._url) as cluster,
            aclosing(CacheRing(cluster, "cache", node="onlooker").views()) as views,
        ):
            async for self._view in views:
                pass

    async def settled(self, names: str, timeout_s: float) -> None:
        async with waiting_for(f"the nodes {', '.join(names)} to share the keys", timeout_s):
            while set(_names(self._view)) != set(names) or any(one.next for one in self._view.owners):
                await sleep(POLL_S)
                for task in self._tasks:
                    if task.done():
                        task.result()  # why a client ended before its time

    def judge(self) -> list[str]:
        return judge_cache(self.traffic.history, read_history(self._directory.glob("history-*")))


def _names(view: SlotView) -> list[str]:
    """Of the owner of each slot; "" for none."""
    names = {"": ""} | {id_: node.name for id_, node in view.nodes.items()}
    return [names[one.node] for one in view.owners]


async def one_round(run: CacheRun, rng: Random) -> None:
    nodes, everybody = run.nodes, NODES + SPARE
    killed, stopped = rng.sample(NODES, 2)

    async def stop() -> None:
        nodes.stop(stopped)

    async def resume() -> None:
        nodes.resume(stopped)

    await run.change(f"{SPARE} joins", lambda: run.start(SPARE), everybody)
    await run.change(f"{killed} is killed", lambda: nodes.kill(killed), everybody.replace(killed, ""))
    await run.change(f"{killed} is back", lambda: run.start(killed), everybody)
    await run.change(f"{stopped} sleeps", stop, everybody.replace(stopped, ""))
    await run.change(f"{stopped} wakes up", resume, everybody)
    await run.change(f"{SPARE} leaves", lambda: nodes.leave(SPARE), NODES)


async def demonstrate(url: str, directory: Path, rounds: int, seed: int) -> CacheRun:
    rng = Random(seed)
    nodes = ExampleProcesses("incumbent.demo.cache.node", NODES + SPARE)
    run = CacheRun(url, directory, nodes)
    print(f"{'':<14}{'keys moved':>10}{'no answer for':>18}{'hit rate':>12}")
    async with run.running(rng):
        for _ in range(rounds):
            await one_round(run, rng)
    return run


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m incumbent.demo.cache", description=__doc__)
    parser.add_argument(
        "--url", help="the engine that elects the coordinator (default: a temporary directory)"
    )
    parser.add_argument(
        "--rounds", type=int, default=3, help="number of rounds, each with every kind of change (default: 3)"
    )
    parser.add_argument(
        "--seed", type=int, default=0, help="the seed that selects the affected nodes (default: 0)"
    )
    return exit_code_of(partial(_run_and_check, parser.parse_args(arguments)))


def _run_and_check(options: argparse.Namespace) -> int:
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        url = options.url or f"local://{directory}/engine"
        run = run_interruptibly(demonstrate(url, Path(directory), options.rounds, options.seed))
        wrong = run.judge()
    print(f"{len(run.traffic.history):,} requests of {CLIENTS} clients")
    print("\n".join(wrong) or "checked: no key had two owners, and no read was older than a confirmed write")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
