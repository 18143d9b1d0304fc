"""Counts what a fleet of workers that wait for one lock costs its server, beside the engine's usual recipe.

Each worker has a cluster object of its own, without a guardian. They share one process, and a relay that counts their
traffic. A request is what a client sends at once, and bytes count in both directions.

*idle*: each second of the first half minute after the last worker has joined. "At first" is the first three seconds.
*handover*: a second in which the holder releases the lock and joins again, or longer if the reads that follow take longer.
*newcomer*: the same when another worker connects and joins. Both include the idle traffic. The times are those of handovers.
"""

import asyncio
import gc
import json
import multiprocessing
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final

from tests.engines.fleet import Fleet, fleet, roomy_server
from tests.servers.every import EVERY

from bench.elections.engines import RIVALS
from bench.support.relay import delayed
from bench.support.report import case, parser, show
from bench.support.rivals.contenders import BLOCKING, WAITING

ENGINES: Final = tuple(engine for engine in EVERY if engine != "local")
OURS: Final = "incumbent"
TTL_S: Final = {"mysql": 15.0, "zookeeper": 30.0, "kubernetes": 300.0}
"""Instead of the default. One process can't renew 300 sessions more often with PyMySQL or kazoo, or on Kubernetes,
where every client receives every renewal."""
AT_FIRST_S: Final = 3.0
NEWCOMERS: Final = 3
COUNTED: Final = ("requests", "bytes", "entries")


async def add_recipe(workers: Fleet, recipe: str, url: str, ttl_s: float, name: str) -> None:
    if recipe in WAITING:
        contender = WAITING[recipe](url, ttl_s, name)
        acquire, release = contender.acquire, contender.release
    else:
        thread, run = ThreadPoolExecutor(1), asyncio.get_running_loop().run_in_executor
        blocking = await run(thread, BLOCKING[recipe], url, ttl_s, name)
        acquire, release = lambda: run(thread, blocking.acquire), lambda: run(thread, blocking.release)

    @asynccontextmanager
    async def hold() -> AsyncIterator[None]:
        await acquire()
        yield
        await release()
        await asyncio.sleep(0.2)  # most recipes have no queue, and the same worker would win again

    workers.start(hold)
    await workers.until(lambda: workers.terms)


async def measure(workers: Fleet, traffic: Counter[str], url: str, run: dict[str, Any]) -> dict[str, Any]:
    recipe, name, times_ms = run["recipe"], f"fleet-{os.getpid()}", list[float]()

    async def add() -> None:
        if recipe == OURS:
            await workers.add(url, name, lock=not run["election"], ttl=run["ttl_s"])
        else:
            await add_recipe(workers, recipe, url, run["ttl_s"], name)

    async def hand_over() -> None:
        began_s = time.monotonic()
        await workers.hand_over()
        times_ms.append(1e3 * (time.monotonic() - began_s))

    def totals() -> dict[str, float]:
        return {"seconds": time.monotonic()} | {key: traffic[key] + workers.counts[key] for key in COUNTED}

    def since(before: dict[str, float]) -> dict[str, float]:
        return {key: value - before[key] for key, value in totals().items()}

    async def cost(label: str, act: Callable[[], Awaitable[None]], times: int) -> dict[str, float]:
        before = totals()
        for _ in range(times):
            second = asyncio.create_task(asyncio.sleep(1))
            await act()
            await workers.settle()
            await second
        spent = since(before)
        counts = {f"{label}_{key}": round(spent[key] / times) for key in COUNTED}
        return {f"{label}_s": round(spent["seconds"] / times, 1), **counts}

    for _ in range(run["size"]):
        await add()
        gc.freeze()  # collecting the objects of 300 workers would stop them all at once
    await workers.settle()
    start = totals()
    await asyncio.sleep(AT_FIRST_S)
    at_first = since(start)
    await asyncio.sleep(run["idle_s"] - AT_FIRST_S)
    idle = since(start)
    counts = {
        "connections_each": round(traffic["connections"] / run["size"], 2),
        "idle_requests_at_first": round(at_first["requests"] / at_first["seconds"]),
        **{f"idle_{key}": round(idle[key] / idle["seconds"], 1) for key in COUNTED},
        **await cost("handover", hand_over, run["handovers"]),
        **await cost("newcomer", add, NEWCOMERS),
    }
    if recipe != OURS:
        counts = {key: value for key, value in counts.items() if not key.endswith("entries")}
    if workers.counts["lost"]:
        raise SystemExit(f"{workers.counts['lost']} terms were lost, so the machine is too busy to count")
    return case(f"{run['engine']} {run['size']}: {recipe}", times_ms, ttl_s=run["ttl_s"], **counts)


def in_child(url: str, run: dict[str, Any], results: Connection) -> None:
    """It exits without leaving, because the recipes' threads never end."""

    async def work() -> None:
        traffic = Counter[str]()
        async with delayed(url, 0.0, traffic) as relayed, fleet() as workers:
            try:
                results.send(json.dumps(await measure(workers, traffic, relayed, run)))
            except BaseException as error:
                print(f"{run}: {error!r}", file=sys.stderr, flush=True)
            os._exit(0)

    asyncio.run(work())


def one_fleet(run: dict[str, Any]) -> dict[str, Any]:
    """Each fleet gets a new server, on which no earlier one has left sessions or watches."""
    spawning = multiprocessing.get_context("spawn")
    reading, writing = spawning.Pipe(duplex=False)
    with (
        tempfile.TemporaryDirectory(prefix="incumbent-bench-") as directory,
        roomy_server(run["engine"], Path(directory)) as url,
    ):
        child = spawning.Process(target=in_child, args=(url, run, writing))
        child.start()
        writing.close()
        child.join()
    return json.loads(reading.recv())


def compared(run: dict[str, Any], recipes: Sequence[str]) -> Iterator[dict[str, Any]]:
    yield (ours := one_fleet(run | {"recipe": OURS}))
    for recipe in recipes:
        yield (theirs := one_fleet(run | {"recipe": recipe, "idle_s": max(run["idle_s"] / 3, AT_FIRST_S)}))
        if theirs["idle_requests"]:
            ours["idle_requests_to_recipe"] = round(ours["idle_requests"] / theirs["idle_requests"], 2)


def main() -> str | None:
    arguments = parser(__doc__)
    arguments.add_argument("--engine", action="append", choices=ENGINES, help="only this one; repeatable")
    arguments.add_argument(
        "--sizes", nargs="+", type=int, default=[10, 100, 300], help="workers (10 100 300)"
    )
    arguments.add_argument("--ttl", type=float, help="in seconds (5; MySQL 15, ZooKeeper 30, Kubernetes 300)")
    arguments.add_argument("--idle", type=float, default=30, help="seconds of idle traffic to count (30)")
    arguments.add_argument("--handovers", type=int, default=5, help="for each fleet (5)")
    arguments.add_argument("--election", action="store_true", help="campaign instead of taking a lock")
    arguments.add_argument("--no-recipes", action="store_true", help="measure only this library")
    options, rows, failed = arguments.parse_args(), [], []
    for engine in options.engine or ENGINES:
        for size in options.sizes:
            run = {
                "engine": engine,
                "size": size,
                "ttl_s": options.ttl or TTL_S.get(engine, 5.0),
                "idle_s": max(options.idle, AT_FIRST_S),
                "handovers": options.handovers,
                "election": options.election,
            }
            try:
                rows.extend(compared(run, () if options.no_recipes else RIVALS[engine][:1]))
            except EOFError:  # the child has printed the reason
                failed.append(f"{engine} {size}")
    if rows:
        show("fleet", rows, as_json=options.json)
    return "FAILED: " + ", ".join(failed) if failed else None


if __name__ == "__main__":
    sys.exit(main())
