"""One daily job with default settings, on the scheduler in the first argument. The file `due` has its first time."""

import os
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

import incumbent

URL = os.environ["INCUMBENT_URL"]
TTL_S = float(os.environ["TTL_S"])
DAY_S = 86400
client = incumbent.Client(URL, ttl=TTL_S)


def job(*_, **__):
    with Path("runs").open("a") as runs:
        runs.write(f"{os.getpid()}\n")


def wait_for_due_time():
    with client.lock(f"connect-{os.getpid()}"):
        print("connected", flush=True)
    while not Path("due").exists():
        time.sleep(0.02)
    return float(Path("due").read_text())


def schedule():
    due = wait_for_due_time()
    client.schedule("daily", at=lambda after: due if after < due else due + DAY_S).run(job)


def apscheduler():
    from incumbent.contrib.apscheduler import BlockingScheduler

    scheduler = BlockingScheduler(client, "daily")
    start = datetime.fromtimestamp(wait_for_due_time(), UTC)
    scheduler.add_job(job, "interval", id="daily", days=1, start_date=start)
    scheduler.start()


def celery():
    from celery import Celery, beat

    app = Celery("daily", broker="memory://")
    app.send_task = job
    app.conf.update(incumbent_url=client, result_expires=None)
    last = datetime.fromtimestamp(wait_for_due_time() - DAY_S, UTC)
    app.conf.beat_schedule = {"daily": {"task": "daily", "schedule": DAY_S, "last_run_at": last}}
    file = f"schedule-{os.getpid()}"
    beat.Service(app, schedule_filename=file, scheduler_cls="incumbent.contrib.celery:Scheduler").start()


def once_per():
    """Like a crontab that tries the job more often than its period."""
    time.sleep(max(0, wait_for_due_time() - time.time()))
    options = ["--once-per", "1d", "--ttl", str(TTL_S)]
    while True:
        command = ["run", URL, "daily", *options, "--", "sh", "-c", "echo $$ >>runs"]
        subprocess.run([sys.executable, "-m", "incumbent", *command], check=False)
        time.sleep(1)


globals()[sys.argv[1]]()
