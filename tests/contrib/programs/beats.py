"""A task every 0.5 s, sent by `incumbent.contrib.celery` to an in-memory broker."""

import time

from celery import Celery
from celery.beat import BeatLazyFunc
from celery.schedules import schedule
from history import note


class Interval(schedule):
    """Remembers when the task was found due. Sending it can take any time on a busy machine."""

    checked_at = 0.0

    def is_due(self, last_run_at):
        state = super().is_due(last_run_at)
        Interval.checked_at = time.time()
        return state


def sent():
    note("sent", detail=Interval.checked_at)


app = Celery("beats", broker="memory://")
app.conf.update(
    beat_scheduler="incumbent.contrib.celery:Scheduler",
    beat_schedule={"count": {"task": "count", "schedule": Interval(0.5), "args": (BeatLazyFunc(sent),)}},
    incumbent_ttl=1,
)
