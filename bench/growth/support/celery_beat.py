"""The workload of Celery beat, with a broker in memory."""

import threading
from typing import Final

from celery import Celery, beat, signals

import incumbent
from bench.growth.support.trial import WAIT_S_MAX, Trial

SENDS: Final = 20
"""In one sample."""
FREQUENT_S: Final = 0.02


def other_tasks(trial: Trial) -> None:
    """One task is sent often, and the others aren't due."""
    sent = threading.Semaphore(0)

    def on_sent(**_: object) -> None:
        trial.count()
        sent.release()

    signals.after_task_publish.connect(on_sent)
    tasks = {f"tenant-{number}": {"task": "report", "schedule": 3600} for number in range(trial.size)}
    tasks["frequent"] = {"task": "report", "schedule": FREQUENT_S}
    with incumbent.Client(trial.url) as client:
        app = Celery("growth", broker="memory://")
        app.conf.update(incumbent_url=client, beat_schedule=tasks)
        service = beat.Service(
            app,
            schedule_filename=str(trial.directory / "schedule"),
            scheduler_cls="incumbent.contrib.celery:Scheduler",
        )
        thread = threading.Thread(target=service.start, daemon=True)
        thread.start()
        for _ in trial.samples():
            for _ in range(SENDS):
                assert sent.acquire(timeout=WAIT_S_MAX), "no task was sent"
        service.stop()
        thread.join()
