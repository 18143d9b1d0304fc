"""The part of `bench.locks.suite` that measures how an old snapshot, such as that of `pg_dump`, slows locks on PostgreSQL. It needs Linux."""

from collections.abc import Callable, Iterator
from typing import Final

import incumbent
from bench.locks.support.client import new_name
from bench.locks.support.fleet_parts import cell
from bench.locks.support.servers import Server, default_server

TABLES: Final = {
    "snapshot": ("Names", "Locks", "Server's CPU at first (ms)", "At the end (ms)", "Ratio", "Tables (MB)"),
}
SAMPLE_PARTS: Final = 10
"""The first and the last tenth of the locks are compared."""
_SIZE: Final = "SELECT sum(pg_total_relation_size(relid)) / 1e6 FROM pg_stat_user_tables"


def old_snapshot(count: int) -> Iterator[list[str]]:
    import psycopg

    sample = count // SAMPLE_PARTS
    for label, name in (("New ones", new_name), ("Always the same", _same_name)):
        with (
            default_server("postgresql") as server,
            incumbent.Client(server.url, guardian=False) as client,
            psycopg.connect(server.url) as dump,
        ):
            _cpu_ms_each(server, client, name, sample)
            dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            first_ms = _cpu_ms_each(server, client, name, sample)
            _cpu_ms_each(server, client, name, count - 2 * sample)
            last_ms = _cpu_ms_each(server, client, name, sample)
            (size_mb,) = dump.execute(_SIZE).fetchone()
        yield [label, f"{count:,}", *map(cell, (first_ms, last_ms, last_ms / first_ms, float(size_mb)))]


def _cpu_ms_each(server: Server, client: incumbent.Client, name: Callable[[], str], count: int) -> float:
    before_ms = server.cpu_ms()
    for _ in range(count):
        with client.lock(name()):
            pass
    return (server.cpu_ms() - before_ms) / count


def _same_name() -> str:
    return "same"
