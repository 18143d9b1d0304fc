# tasks.py
from celery import Celery

app = Celery("tasks", broker="redis://127.0.0.1:6390")
app.conf.update(
    beat_scheduler="incumbent.contrib.celery:Scheduler",
    incumbent_url="local:///tmp/beats",
    beat_schedule={"report": {"task": "tasks.report", "schedule": 1.0}},
)


@app.task
def report():
    print("reporting", flush=True)
