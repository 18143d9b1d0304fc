"""Measures locks under an application's load: many different names, and many requests at once.

*names*: locks and releases N names, and reports what the engine and the client hold after N/10 and after N, while the
session is still open. `groups` is what `list_groups` sees, and `records` is the server's own count of keys, nodes or rows.
*paced* and *burst*: free locks, a few at a time and then all at once, beside an unrelated leadership.

`--burst 0` measures only storage, which needs no idle machine. `--names 0` measures only the rates. `--semaphores`
measures the storage of semaphores with one slot instead of locks.

`--delay-ms` puts a relay before the servers for the last two. It has no effect on `local`. On the other
engines, the benchmark fails if a cycle is too fast to have gone through the relay.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import re
import sqlite3
import sys
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch
from urllib.parse import urlsplit
from urllib.request import ProxyHandler, build_opener

sys.path.insert(0, str(Path(__file__).parent.parent))

from bench.nodes import memory_mib
from bench.report import case, parser, show
from tests.servers.every import EVERY, on_each

import incumbent
from incumbent.engines.api import ListingEngine
from incumbent.recipes import Lock, Semaphore
from incumbent.voter.client.voter_connection import VoterConnection

PACE: Final = 20
"""Paced requests in progress at a time."""
SETTLE_S: Final = 1.0
"""Time for an engine's background cleanup before its storage is read."""
LOOPBACK_PORT: Final = re.compile(r"(?<=127\.0\.0\.1:)\d+")
_relays: Final = set[asyncio.Task[None]]()
"""asyncio does not keep the task of a closed connection alive."""


async def cycles(
    cluster: incumbent.Cluster, prefix: str, numbers: range, at_once: int, *, semaphores: bool = False
) -> list[float]:
    """Lock and release each name. Returns the milliseconds that each took."""
    took_ms = list[float]()

    async def work(remaining: Iterator[int]) -> None:
        for number in remaining:
            began_s = time.monotonic()
            name = f"{prefix}-{number}"
            async with Semaphore(cluster, name, 1).hold() if semaphores else Lock(cluster, name).hold():
                pass
            took_ms.append(1e3 * (time.monotonic() - began_s))

    remaining = iter(numbers)
    await asyncio.gather(*(work(remaining) for _ in range(at_once)))
    return took_ms


def count_records(engine: str, url: str) -> int | None:
    """Ask the server itself, which also has what belongs to no group. None if only `list_groups` can tell."""
    first = urlsplit(url).netloc.split(",")[0]
    match engine:
        case "redis":
            from redis import Redis

            with Redis.from_url(url.partition("?")[0]) as redis:
                return int(str(redis.dbsize()))
        case "etcd":
            everything = json.dumps({"key": "AA==", "range_end": "AA==", "count_only": True}).encode()
            with build_opener(ProxyHandler({})).open(f"http://{first}/v3/kv/range", everything) as response:
                return int(json.load(response).get("count", 0))
        case "zookeeper":
            from kazoo.client import KazooClient

            client, paths = KazooClient(first), ["/"]
            client.start()
            for path in paths:
                paths += [f"{path.rstrip('/')}/{child}" for child in client.get_children(path)]
            client.stop()
            client.close()
            return len(paths)
        case "postgresql":
            import psycopg

            with psycopg.connect(url) as connection:
                return count_rows(connection, "SELECT relid::regclass::text FROM pg_stat_user_tables")
        case "local":
            files = [
                path
                for path in Path(urlsplit(url).path).iterdir()
                if path.suffix in (".db", ".sqlite", ".sqlite3")
            ]
            with closing(sqlite3.connect(files[0])) as database:
                return count_rows(database, "SELECT name FROM sqlite_master WHERE type = 'table'")
    return None


def count_rows(database: Any, tables: str) -> int:
    names = database.execute(tables).fetchall()
    return sum(database.execute(f"SELECT count(*) FROM {name}").fetchone()[0] for (name,) in names)


async def stored(engine: str, url: str, names: int, *, semaphores: bool) -> list[dict[str, Any]]:
    rows = list[dict[str, Any]]()
    async with incumbent.connect(url, guardian=False) as cluster:
        assert isinstance(cluster.engine, ListingEngine)
        await asyncio.to_thread(
            count_records, engine, url
        )  # so that importing its driver does not look like growth
        for numbers in (range(names // 10), range(names // 10, names)):
            took_ms = await cycles(cluster, "name", numbers, PACE, semaphores=semaphores)
            row = case(f"{engine} after {numbers.stop} names", took_ms)
            del took_ms  # or the samples would count as the client's memory
            await asyncio.sleep(SETTLE_S)
            gc.collect()
            row["client_blocks"] = sys.getallocatedblocks()
            row["client_mib"] = round(memory_mib(os.getpid()), 1)
            row["groups"] = sum([len(page) async for page in cluster.engine.list_groups()])
            row["records"] = await asyncio.to_thread(count_records, engine, url)
            rows.append(row)
    return rows


async def rates(engine: str, url: str, paced: int, burst: int, delay_s: float) -> list[dict[str, Any]]:
    took_ms, took_s = defaultdict[str, list[float]](list), defaultdict[str, float](float)
    # Half of the paced requests follow the burst, so that a drift in the machine's speed affects both alike.
    parts = (
        ("paced", range(paced // 2), PACE),
        ("burst", range(burst), burst),
        ("paced", range(paced // 2, paced), PACE),
    )
    async with (
        delayed(url, delay_s) as far,
        incumbent.connect(far, guardian=False) as cluster,
        cluster.election("unrelated").campaign(),  # losing it ends the benchmark with LeadershipLost
    ):
        for name, numbers, at_once in parts:
            began_s = time.monotonic()
            took_ms[name] += await cycles(cluster, name, numbers, at_once)
            took_s[name] += time.monotonic() - began_s
    if engine != "local" and min(min(samples) for samples in took_ms.values()) < 2e3 * delay_s:
        raise SystemExit(f"{engine}: a cycle bypassed the relay")
    rows = [
        case(f"{engine} {name}", samples, per_s=round(len(samples) / took_s[name], 1))
        for name, samples in took_ms.items()
    ]
    rows[1]["burst_to_paced"] = round(rows[1]["per_s"] / rows[0]["per_s"], 2)
    return rows


@asynccontextmanager
async def delayed(url: str, delay_s: float) -> AsyncIterator[str]:
    """The URL of relays that delay every response of the servers in `url`, or in its kubeconfig."""
    if not delay_s:
        yield url
        return
    start, _, kubeconfig = url.partition("kubeconfig=")
    text = await asyncio.to_thread(Path(kubeconfig).read_text) if kubeconfig else url
    async with AsyncExitStack() as stack:
        ports = dict[str, str]()
        for port in set(LOOPBACK_PORT.findall(text)):
            server = await asyncio.start_server(partial(relay, int(port), delay_s), "127.0.0.1", 0)
            stack.callback(server.close)
            ports[port] = str(server.sockets[0].getsockname()[1])
        # A client of the built-in cluster learns the voters' own addresses, which would bypass the relays.
        dial = VoterConnection.dial

        def dial_relay(cluster: str, address: tuple[str, int], *more: Any, **options: Any) -> Any:
            host, port = address
            return dial(cluster, (host, int(ports.get(str(port), port))), *more, **options)

        stack.enter_context(patch.object(VoterConnection, "dial", dial_relay))
        text = LOOPBACK_PORT.sub(lambda found: ports[found[0]], text)
        if kubeconfig:
            await asyncio.to_thread(Path(f"{kubeconfig}-far").write_text, text)
        yield f"{start}kubeconfig={kubeconfig}-far" if kubeconfig else text


async def relay(
    port: int, delay_s: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay_s: float) -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while data := await source.read(1 << 16):
                loop.call_later(delay_s, sink.write, data)  # without waiting: latency, not bandwidth
        loop.call_later(delay_s, sink.close)

    task = asyncio.current_task()
    assert task is not None
    _relays.add(task)
    task.add_done_callback(_relays.discard)
    with suppress(OSError, asyncio.CancelledError):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, far_writer, 0), copy(far_reader, writer, delay_s))


def main() -> None:
    arguments = parser(__doc__)
    add = arguments.add_argument
    add("--engine", action="append", choices=list(EVERY), help="only this one; may be repeated")
    add("--names", type=int, default=100_000, help="names to lock and release; 0 skips this (100000)")
    add("--semaphores", action="store_true", help="use semaphores instead of locks for the names")
    add("--burst", type=int, default=10_000, help="simultaneous requests; 0 skips this (10000)")
    add("--paced", type=int, default=0, help="paced requests to compare with (as many as in the burst)")
    add(
        "--delay-ms",
        type=float,
        default=0.0,
        help="added to each response in the burst and its comparison (0)",
    )
    options = arguments.parse_args()
    if 0 < options.names < 10 or not (options.names or options.burst):
        arguments.error("give at least 10 names, or a burst")

    def measure(engine: str, url: str) -> list[dict[str, Any]]:
        rows = list[dict[str, Any]]()
        if options.names:
            rows += asyncio.run(stored(engine, url, options.names, semaphores=options.semaphores))
        if options.burst:
            paced = options.paced or options.burst
            rows += asyncio.run(rates(engine, url, paced, options.burst, options.delay_ms / 1e3))
        return rows

    show("lock_load", on_each(options.engine, measure), as_json=options.json)


if __name__ == "__main__":
    main()
