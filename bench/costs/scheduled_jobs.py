"""Measures how long jobs that are due in the same second take, against plain APScheduler.

A sample is the time from that second until the last job has run. The jobs do nothing, which is the worst case
for the ratio. The two schedulers take turns, so that a change in the machine's load affects both.

With ``--spread``, each job has its own time. A sample is then the process's CPU time, and the writes are counted.
"""

import math
import threading
import time
from collections.abc import Awaitable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

from apscheduler.schedulers.background import BackgroundScheduler as PlainScheduler

from bench.support.report import case, parser, show
from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.contrib.tick_record import TickCell

RATIO_MAX = 1.5
WAIT_S_MAX = 60


def run_ms(scheduler: Any, jobs: int, spread_s: float) -> float:
    times, ready, finished = list[float](), threading.Event(), threading.Event()

    def work() -> None:
        times.append(time.time())
        if len(times) == jobs:
            finished.set()

    scheduler.add_job(ready.set, id="ready")
    scheduler.start()
    try:
        if not ready.wait(WAIT_S_MAX):
            raise SystemExit("the scheduler did not start")
        due = datetime.fromtimestamp(math.ceil(time.time() + 0.5 + jobs / 1000), UTC)
        for number in range(jobs):
            if spread_s:
                start = due + timedelta(seconds=spread_s * number / jobs)
                scheduler.add_job(work, "interval", hours=1, start_date=start, id=f"tenant-{number}")
            else:
                scheduler.add_job(work, "cron", minute=due.minute, second=due.second, id=f"tenant-{number}")
        cpu_s = time.process_time()
        if not finished.wait(WAIT_S_MAX + spread_s):
            raise SystemExit(f"only {len(times)} of {jobs} jobs ran")
    finally:
        scheduler.shutdown()
    return (time.process_time() - cpu_s if spread_s else max(times) - due.timestamp()) * 1000


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("-n", type=int, default=9, help="samples for each scheduler (default 9)")
    arguments.add_argument("--jobs", type=int, default=1000, help="jobs that are due at once (default 1000)")
    arguments.add_argument("--url", help="the engine (default: local:// in a temporary directory)")
    arguments.add_argument("--spread", type=float, default=0, help="spread the jobs over so many seconds")
    options = arguments.parse_args()
    settings: dict[str, Any] = {"timezone": UTC, "job_defaults": {"misfire_grace_time": WAIT_S_MAX}}
    plain, ours, sizes = [], [], list[int]()
    write = TickCell.write

    def counting(cell: TickCell, value: bytes) -> Awaitable[None]:
        sizes.append(len(value))
        return write(cell, value)

    for _ in range(options.n):
        plain.append(run_ms(PlainScheduler(**settings), options.jobs, options.spread))
        with TemporaryDirectory() as directory, patch.object(TickCell, "write", counting):
            scheduler = BackgroundScheduler(options.url or Path(directory), "bench-jobs", **settings)
            ours.append(run_ms(scheduler, options.jobs, options.spread))
    cases = [
        case("plain APScheduler", plain),
        case("incumbent", ours, ratio_max=None if options.spread else RATIO_MAX),
    ]
    cases[1]["ratio"] = round(cases[1]["p50_ms"] / cases[0]["p50_ms"], 2)
    cases[1] |= {"writes": round(len(sizes) / options.n), "largest_kb": round(max(sizes) / 1000)}
    show("scheduled_jobs", cases, as_json=options.json)
    if not (options.json or options.spread):
        print(f"ratio of medians: {cases[1]['ratio']} (target: at most {RATIO_MAX})")


if __name__ == "__main__":
    main()
