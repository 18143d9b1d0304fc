"""Numbers per second from a `Sequence`, against one `nextval` or `INCR` call for each on the same server."""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import psycopg
import redis
from tests.servers.every import on_each

import incumbent.blocking
from bench.support.report import case, parser, show
from incumbent.recipes import Sequence, blocking

CALLS, NUMBERS = 2000, 100_000  # in each round


def timed(issue: Callable[[], object], count: int) -> float:
    """Return the milliseconds for 1,000 numbers."""
    began = time.perf_counter()
    for _ in range(count):
        issue()
    return 1e6 * (time.perf_counter() - began) / count


def nextval(url: str) -> float:
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute("CREATE SEQUENCE IF NOT EXISTS ids")
        return timed(lambda: cursor.execute("SELECT nextval('ids')").fetchone(), CALLS)


def incr(url: str) -> float:
    with redis.Redis.from_url(url.partition("?")[0], single_connection_client=True) as client:
        return timed(partial(client.incr, "ids"), CALLS)


def in_a_thread(url: str) -> float:
    with incumbent.blocking.connect(url, guardian=False) as cluster, cluster.election("e").campaign() as term:
        return timed(partial(blocking.Sequence(cluster, "e", "ids").next, term), NUMBERS)


async def on_a_loop(url: str) -> float:
    async with incumbent.connect(url, guardian=False) as cluster, cluster.election("e").campaign() as term:
        ids, began = Sequence(cluster, "e", "ids"), time.perf_counter()
        for _ in range(NUMBERS):
            await ids.next(term)
        return 1e6 * (time.perf_counter() - began) / NUMBERS


def measure(rounds: int, engine: str, url: str) -> list[dict[str, Any]]:
    baseline = incr if engine == "redis" else nextval
    samples = [(baseline(url), asyncio.run(on_a_loop(url)), in_a_thread(url)) for _ in range(rounds)]
    named = zip((baseline.__name__, "async", "blocking"), zip(*samples, strict=True), strict=True)
    rows = [case(f"{engine} {name}: 1,000 numbers", took_ms) for name, took_ms in named]
    for row in rows:
        row.update(per_s=round(1e6 / row["p50_ms"]), to_baseline=round(rows[0]["p50_ms"] / row["p50_ms"], 1))
    return rows


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--rounds", type=int, default=9)
    options = arguments.parse_args()
    show("sequence", on_each(["postgresql", "redis"], partial(measure, options.rounds)), as_json=options.json)


if __name__ == "__main__":
    main()
