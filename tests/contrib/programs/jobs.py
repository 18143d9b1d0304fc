"""Jobs every 0.2 s, on a scheduler of `incumbent.contrib.apscheduler`. Old ticks would run late, if they were run."""

import os
import time
from datetime import UTC, datetime

from apscheduler.events import EVENT_JOB_SUBMITTED
from history import note

from incumbent.contrib.apscheduler import BlockingScheduler

scheduler = BlockingScheduler(
    os.environ["INCUMBENT_URL"], "jobs", ttl=1, fenced=bool(os.environ.get("FENCED"))
)


def work():
    term = scheduler.term
    for _ in range(3):
        note("act", term.token, check=term.check)
        time.sleep(0.01)


scheduler.add_listener(
    lambda event: [note("tick", detail=at.isoformat()) for at in event.scheduled_run_times],
    EVENT_JOB_SUBMITTED,
)
start = datetime(2020, 1, 1, tzinfo=UTC)
scheduler.add_job(work, "interval", seconds=0.2, start_date=start, misfire_grace_time=60, coalesce=False)
scheduler.start()
