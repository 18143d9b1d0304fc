# tasks.py
from celery import Celery

app = Celery("tasks", broker="filesystem://")
app.conf.update(
    beat_scheduler="incumbent.contrib.celery:Scheduler",
    incumbent_url="local:///tmp/beats",
    beat_schedule={"report": {"task": "tasks.report", "schedule": 1.0}},
    broker_transport_options={"data_folder_in": "/tmp/queue", "data_folder_out": "/tmp/queue"},
)


@app.task
def report():
    print("reporting", flush=True)
