"""Forks while its scheduler is in the middle of a transaction on its job store. Prints what each process does."""

import multiprocessing
import os
import sys
import threading
import time

import sqlalchemy
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore

from incumbent.contrib.apscheduler import BackgroundScheduler, forks

forks.SETTLE_S = 0
role, writing, finished = "parent", threading.Event(), {"parent": threading.Event()}
database = sqlalchemy.create_engine("sqlite:///jobs.db")
scheduler = BackgroundScheduler(
    os.environ["INCUMBENT_URL"],
    "jobs",
    ttl=30,
    fenced=True,
    jobstores={"default": SQLAlchemyJobStore(engine=database)},
    job_defaults={"misfire_grace_time": None},
)


@sqlalchemy.event.listens_for(database, "after_cursor_execute")
def slow_database(_connection, _cursor, statement, *_):
    if statement.startswith("DELETE") and not writing.is_set():
        writing.set()
        time.sleep(0.3)


def report(label):
    print(label, "ran in the", role, flush=True)
    finished[role].set()


def helper():
    scheduler.add_job(report, args=["the helper's job"], id="helper")
    time.sleep(0.3)
    print("the helper has", threading.active_count(), "thread", flush=True)


scheduler.add_job(report, args=["the first job"], id="first")
scheduler.start()
writing.wait()
finished["parent"].wait()
finished["parent"].clear()
pool = database.pool
if sys.argv[1] == "helper":
    process = multiprocessing.get_context("fork").Process(target=helper)
    process.start()
    process.join()
elif os.fork() == 0:
    role, finished["worker"] = "worker", threading.Event()
    assert database.pool is not pool
    scheduler.add_job(report, args=["the worker's job"], id="worker")
    parent = os.getppid()
    while os.getppid() == parent:
        time.sleep(0.01)
    scheduler.add_job(report, args=["the last job"], id="last")
    finished["worker"].wait()
    scheduler.shutdown()
    print("the worker has shut down", flush=True)
    sys.exit()
finished["parent"].wait()
scheduler.shutdown()
