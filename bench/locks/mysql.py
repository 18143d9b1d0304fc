"""Measures locks on MySQL: a handover after a wait, a failover, and the statements of idle and busy processes.

*handover*: processes take turns on one lock. A sample lasts from right before a release until the next holder has the
lock. The baseline is our PostgreSQL engine, which is notified. The two alternate, so that other load slows both alike.
*killed*: from SIGKILL until a candidate leads that has waited long enough to poll at the idle rate, with `fenced=True`.
*idle*: the mean time between the statements of one process that waits in 1 and in 100 elections, as the server counts them.
*busy*: 8 and 32 processes begin together on one lock, as in `bench.locks.suite`. A sample is a wait for the lock. The first round, in
which they all join, is shown apart from the later ones. Reads, commits and failed swaps are for each turn, and include renewals.
"""

import asyncio
import random
import secrets
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import chain, pairwise
from typing import Any, Final

from tests.engines.leading import opened
from tests.servers.mysql import Mysql, mysql
from tests.servers.postgres import postgres

import incumbent
from bench.elections.engines import GUARDED, RIVALS, TTL_S, WARM_TRIALS, killed_ms, two
from bench.locks.suite import START_S, WORK_S, Sizes, compete, summarize
from bench.locks.support.client import Work, clients, new_name, preload
from bench.locks.support.servers import CONNECTIONS
from bench.support.report import case, parser, show
from bench.support.rivals.locks import OURS

HOLDS_S: Final = (0.03, 0.1, 1.0)
"""How long the next holder has waited, on average, when the lock is released."""
SETTLE_S: Final = 10.0
"""After this time, a waiting member polls at the idle rate."""
LOCK: Final = "lock"
PARTS: Final = ("handover", "killed", "idle", "busy")


def kills(url: str, trials: int) -> list[dict[str, Any]]:
    (row,) = RIVALS["mysql"]
    return [
        case("mysql killed: guarded", killed_ms(GUARDED, url, trials, wait_s=SETTLE_S)),
        case(f"mysql killed: {row}", killed_ms(row, url, trials)),
    ]


def handovers(urls: dict[str, str], hold_s: float, trials: int) -> list[dict[str, Any]]:
    samples: dict[str, list[float]] = {engine: [] for engine in urls}
    with ExitStack() as stack:
        pairs = {
            engine: stack.enter_context(two(LOCK, url, f"hold-{hold_s}", TTL_S))
            for engine, url in urls.items()
        }
        for _ in range(trials + WARM_TRIALS):
            for engine, pair in pairs.items():
                holder, heir = pair
                heir.tell("acquire")
                time.sleep(hold_s * random.uniform(0.8, 1.2))
                holder.tell("release")
                samples[engine].append(1e3 * (heir.said() - holder.said()))
                pair.reverse()
    ours, baseline = (
        case(f"{engine} handover after {hold_s * 1e3:g} ms", samples[engine][WARM_TRIALS:]) for engine in urls
    )
    return [ours | {"to_postgresql_p50": round(ours["p50_ms"] / baseline["p50_ms"], 2)}, baseline]


async def idle(server: Mysql, elections: int, seconds: float) -> dict[str, Any]:
    def statements() -> int:
        cursor.execute("SHOW GLOBAL STATUS LIKE 'Questions'")
        return int(cursor.fetchone()[1])

    async def wait(name: str) -> None:
        async with cluster.election(name).campaign():
            raise SystemExit("the holder's session has ended")

    names = [f"idle-{elections}-{number}" for number in range(elections)]
    async with opened(server.url()) as holder:  # it sends nothing during the measurement
        session = await holder.open_session(3600, secrets.token_hex(16))
        for name in names:
            await holder.join(session, name, name, b"")
    with server.connect() as connection, connection.cursor() as cursor:
        async with incumbent.connect(server.url(), ttl=5) as cluster, asyncio.TaskGroup() as group:
            tasks = [group.create_task(wait(name)) for name in names]
            await asyncio.sleep(SETTLE_S)
            before = statements()
            await asyncio.sleep(seconds)
            rate = (statements() - before - 1) / seconds
            for task in tasks:
                task.cancel()
    return case(f"mysql idle in {elections} elections", [1e3 / rate], statements_per_s=round(rate, 1))


def counters_at(server: Mysql, times_s: list[float]) -> Iterator[Counter[str]]:
    with server.connect() as connection, connection.cursor() as cursor:
        for time_s in times_s:
            time.sleep(max(0, time_s - time.monotonic()))
            cursor.execute(
                "SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_select', 'Com_update', 'Handler_update')"
            )
            yield Counter({name: int(value) for name, value in cursor.fetchall()})


def busy(server: Mysql, processes: int, seconds: float) -> Iterator[dict[str, Any]]:
    round_s = Sizes().round_s
    name = new_name()
    with clients(OURS, server.url(), processes) as crowd:
        compete(crowd, round_s / 5)  # to warm up
        start_s = time.monotonic() + START_S
        times_s = [start_s, start_s + round_s, start_s + round_s + seconds]
        for client in crowd:
            client.start(Work.compete, name, (start_s, times_s[-1]), WORK_S, (WORK_S, WORK_S), None)
        counters = list(counters_at(server, times_s))
        turns = [client.result() for client in crowd]
    periods = zip(("first round", "later"), pairwise(times_s), pairwise(counters), strict=True)
    for period, (began_s, ended_s), (before, after) in periods:
        waits_ms = [
            1e3 * (turn.entered_s - turn.called_s)
            for turn in chain.from_iterable(turns)
            if began_s <= turn.entered_s < ended_s
        ]
        if not waits_ms:
            raise SystemExit(f"none of {processes} processes had a turn in {ended_s - began_s:g} s")
        found = summarize(turns, began_s, ended_s - began_s)
        used = after - before
        yield case(
            f"mysql busy with {processes} processes, {period}",
            waits_ms,
            turns_per_s=round(found.per_s, 1),
            fairness=round(found.fairness, 2),
            reads=round(used["Com_select"] / len(waits_ms), 1),
            commits=round(used["Handler_update"] / len(waits_ms), 1),
            failed_swaps=round((used["Com_update"] - used["Handler_update"]) / len(waits_ms), 1),
        )


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--trials", type=int, default=30, help="handovers for each holding time (30)")
    arguments.add_argument("--kills", type=int, default=8, help="killed leaders (8)")
    arguments.add_argument("--seconds", type=float, default=30, help="of each idle or busy measurement (30)")
    arguments.add_argument("--part", action="append", choices=PARTS, help="repeatable; the default is all")
    options = arguments.parse_args()
    parts = options.part or PARTS
    rows: list[dict[str, Any]] = []
    with mysql(max_connections=CONNECTIONS) as server:
        if "handover" in parts:
            with postgres() as baseline:
                urls = {"mysql": server.url(), "postgresql": baseline.url()}
                rows += [row for hold_s in HOLDS_S for row in handovers(urls, hold_s, options.trials)]
        if "killed" in parts:
            rows += kills(server.url(), options.kills)
        if "idle" in parts:
            rows += [asyncio.run(idle(server, elections, options.seconds)) for elections in (1, 100)]
        if "busy" in parts:
            preload()
            rows += [row for count in Sizes().crowds for row in busy(server, count, options.seconds)]
    show("mysql", rows, as_json=options.json)


if __name__ == "__main__":
    main()
