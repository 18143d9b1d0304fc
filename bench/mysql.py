"""Measures locks on MySQL: a handover after a wait, a failover, and the statements of an idle process.

*handover*: processes take turns on one lock. A sample lasts from right before a release until the next holder has the
lock. The baseline is our PostgreSQL engine, which is notified. The two alternate, so that other load slows both alike.
*killed*: from SIGKILL until a candidate leads that has waited long enough to poll at the idle rate, with `fenced=True`.
*idle*: the mean time between the statements of one process that waits in 1 and in 100 elections, as the server counts them.
"""

from __future__ import annotations

import asyncio
import random
import secrets
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

sys.path.insert(0, str(Path(__file__).parent.parent))

from bench.engines import GUARDED, RIVALS, TTL_S, WARM_TRIALS, killed_ms, two
from bench.report import case, parser, show
from tests.engines.leading import opened
from tests.servers.mysql import Mysql, mysql
from tests.servers.postgres import postgres

import incumbent

HOLDS_S: Final = (0.03, 0.1, 1.0)
"""How long the next holder has waited, on average, when the lock is released."""
SETTLE_S: Final = 10.0
"""After this time, a waiting member polls at the idle rate."""
LOCK: Final = "lock"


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
        async with incumbent.connect(server.url()) as cluster, asyncio.TaskGroup() as group:
            tasks = [group.create_task(wait(name)) for name in names]
            await asyncio.sleep(SETTLE_S)
            before = statements()
            await asyncio.sleep(seconds)
            rate = (statements() - before - 1) / seconds
            for task in tasks:
                task.cancel()
    return case(f"mysql idle in {elections} elections", [1e3 / rate], statements_per_s=round(rate, 1))


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--trials", type=int, default=30, help="handovers for each holding time (30)")
    arguments.add_argument("--kills", type=int, default=8, help="killed leaders (8)")
    arguments.add_argument("--seconds", type=float, default=30, help="of each idle measurement (30)")
    options = arguments.parse_args()
    with mysql() as server, postgres() as baseline:
        urls = {"mysql": server.url(), "postgresql": baseline.url()}
        rows = [row for hold_s in HOLDS_S for row in handovers(urls, hold_s, options.trials)]
        rows += kills(server.url(), options.kills)
        rows += [asyncio.run(idle(server, elections, options.seconds)) for elections in (1, 100)]
    show("mysql", rows, as_json=options.json)


if __name__ == "__main__":
    main()
