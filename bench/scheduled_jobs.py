"""Measures how long jobs that are due in the same second take, against plain APScheduler.

A sample is the time from that second until the last job has run. The jobs do nothing, which is the worst case
for the ratio. The two schedulers take turns, so that a change in the machine's load affects both.
"""

from __future__ import annotations

import math
import sys
import threading
import time
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

ROOT = Path(__file__).parent.parent
sys.path.insert(0, str(ROOT))

from apscheduler.schedulers.background import BackgroundScheduler as PlainScheduler  # noqa: E402
from bench.report import case, parser, show  # noqa: E402  - the path comes first

from incumbent.contrib.apscheduler import BackgroundScheduler  # noqa: E402

RATIO_MAX = 1.5
WAIT_S_MAX = 60


def run_ms(scheduler: Any, jobs: int) -> float:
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
            scheduler.add_job(work, "cron", minute=due.minute, second=due.second, id=f"tenant-{number}")
        if not finished.wait(WAIT_S_MAX):
            raise SystemExit(f"only {len(times)} of {jobs} jobs ran")
    finally:
        scheduler.shutdown()
    return (max(times) - due.timestamp()) * 1000


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("-n", type=int, default=9, help="samples for each scheduler (default 9)")
    arguments.add_argument("--jobs", type=int, default=1000, help="jobs that are due at once (default 1000)")
    arguments.add_argument("--url", help="the engine (default: local:// in a temporary directory)")
    options = arguments.parse_args()
    settings: dict[str, Any] = {"timezone": UTC, "job_defaults": {"misfire_grace_time": WAIT_S_MAX}}
    plain, ours = [], []
    for _ in range(options.n):
        plain.append(run_ms(PlainScheduler(**settings), options.jobs))
        with TemporaryDirectory() as directory:
            scheduler = BackgroundScheduler(options.url or Path(directory), "bench-jobs", **settings)
            ours.append(run_ms(scheduler, options.jobs))
    cases = [case("plain APScheduler", plain), case("incumbent", ours, ratio_max=RATIO_MAX)]
    cases[1]["ratio"] = round(cases[1]["p50_ms"] / cases[0]["p50_ms"], 2)
    show("scheduled_jobs", cases, as_json=options.json)
    if not options.json:
        print(f"ratio of medians: {cases[1]['ratio']} (target: at most {RATIO_MAX})")


if __name__ == "__main__":
    main()
