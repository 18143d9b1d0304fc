"""Measures locks under an application's load: many different names, and many requests at once.

*names*: locks and releases N names, and reports what the engine and the client hold after N/10 and after N, while the
session is still open. `groups` is what `list_groups` sees, and `records` is the server's own count of keys, nodes or rows.
*paced* and *burst*: free locks, a few at a time and then all at once, beside an unrelated leadership.

`--burst 0` measures only storage, which needs no idle machine. `--names 0` measures only the rates. `--semaphores`
measures the storage of semaphores with one slot instead of locks.

`--delay-ms` puts a relay before the servers for the last two. It has no effect on `local`. On the other
engines, the benchmark fails if a cycle is too fast to have gone through the relay. `--release` repeats them
with the previous release on the same servers, and reports each rate as a multiple of the release's.
"""

import asyncio
import gc
import json
import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit
from urllib.request import ProxyHandler, build_opener

from tests.releases.trees import PREVIOUS, ROOT, env_of, released_tree
from tests.servers.every import EVERY, on_each

import incumbent
from bench.locks.support.rates import PACE, cycles
from bench.support.nodes import memory_mib
from bench.support.report import case, parser, show
from incumbent.engines.api import ListingEngine

SETTLE_S: Final = 1.0
"""Time for an engine's background cleanup before its storage is read."""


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
        case "mysql":
            import pymysql

            parts = urlsplit(url)
            login = {"user": parts.username, "password": parts.password, "database": parts.path[1:]}
            with pymysql.connect(host=parts.hostname, port=parts.port, **login) as connection:
                cursor = connection.cursor()
                cursor.execute("SELECT count(*) FROM incumbent_records")
                return int(cursor.fetchone()[0])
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
    async with incumbent.connect(url, ttl=5, guardian=False) as cluster:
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


def rates(tree: Path, *arguments: object) -> list[dict[str, Any]]:
    """Run `bench.locks.support.rates` with the library in this source tree."""
    command = [sys.executable, "-m", "bench.locks.support.rates", *map(str, arguments)]
    return json.loads(subprocess.run(command, env=env_of(tree), stdout=subprocess.PIPE, check=True).stdout)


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
    add("--release", choices=[PREVIOUS], help="also measure the rates of this release, and show the ratios")
    options = arguments.parse_args()
    if 0 < options.names < 10 or not (options.names or options.burst):
        arguments.error("give at least 10 names, or a burst")

    def measure(engine: str, url: str) -> list[dict[str, Any]]:
        rows = list[dict[str, Any]]()
        if options.names:
            rows += asyncio.run(stored(engine, url, options.names, semaphores=options.semaphores))
        if options.burst:
            load = (engine, url, options.paced or options.burst, options.burst, options.delay_ms / 1e3)
            ours = rates(ROOT, *load)
            if options.release:
                for row, theirs in zip(ours, rates(released_tree(options.release), *load), strict=True):
                    row["release_per_s"] = theirs["per_s"]
                    row["to_release"] = round(row["per_s"] / theirs["per_s"], 2)
            rows += ours
        return rows

    show("lock_load", on_each(options.engine, measure), as_json=options.json)


if __name__ == "__main__":
    main()
