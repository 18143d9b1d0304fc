# tasks.py
from celery import Celery

import incumbent

client = incumbent.Client("local:///tmp/beats")

app = Celery("tasks", broker="redis://127.0.0.1:6390")
app.conf.update(
    beat_scheduler="incumbent.contrib.celery:Scheduler",
    incumbent_url=client,
    beat_schedule={"report": {"task": "tasks.report", "schedule": 1.0}},
)


@app.task(autoretry_for=(incumbent.EngineUnavailable,), default_retry_delay=10)
@client.locked("report", if_taken="skip")
def report() -> None:
    print("reporting", flush=True)
