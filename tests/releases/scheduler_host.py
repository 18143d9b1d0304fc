"""A host of any release, with a job every 100 s and a wall clock that stands still. It prints what happens.

The arguments are a URL, the scheduler, the time, and how it behaves:

- `runs`: normally.
- `dies`: it exits during its run.
- `applied` and `dropped`: the write that records its run gets no response, and has that fate.
"""

import asyncio
import os
import sys
from datetime import UTC, datetime

import time_machine

import incumbent
from incumbent.engines.local.engine import LocalEngine

START = 1_800_000_000
ELECTION = "schedule/job"


def stall_record(*, is_applied):
    write_cells = LocalEngine.write_cells
    stalled = []

    async def write(engine, group, writes, claimed):
        name, value = writes[0].name, writes[0].value
        if claimed is None:
            cells = await write_cells(engine, group, writes, claimed)
            if stalled and not name.startswith("incumbent."):
                print("reported", flush=True)
            return cells
        if not stalled:
            if name != "last-tick" and b'"open":["job"]' not in value:
                return await write_cells(engine, group, writes, claimed)
            stalled.append(name)
            if is_applied:
                await write_cells(engine, group, writes, claimed)
            print("stalled", flush=True)
        return await asyncio.Event().wait()

    LocalEngine.write_cells = write


def schedule(client, job, now):
    from incumbent.recipes.blocking import Schedule

    Schedule(client, "job", every=100, wall=lambda: now).run(job)


def apscheduler(client, job, _):
    from incumbent.contrib.apscheduler import BlockingScheduler

    scheduler = BlockingScheduler(client, ELECTION)
    scheduler.add_job(job, "interval", id="job", seconds=100, start_date=datetime.fromtimestamp(START, UTC))
    scheduler.start()


def celery(client, job, _):
    from celery import Celery, beat

    app = Celery(broker="memory://")
    app.send_task = job
    app.conf.update(
        incumbent_url=client,
        incumbent_election=ELECTION,
        incumbent_scheduler="celery.beat:Scheduler",
        beat_schedule={
            "job": {"task": "job", "schedule": 100, "last_run_at": datetime.fromtimestamp(START, UTC)}
        },
        result_expires=None,
    )
    beat.Service(app, scheduler_cls="incumbent.contrib.celery:Scheduler").start()


def main(url, scheduler, seconds, how):
    def job(*_, **__):
        print("ran", flush=True)
        if how == "dies":
            os._exit(1)

    if how in ("applied", "dropped"):
        stall_record(is_applied=how == "applied")
    now = float(START + int(seconds))
    with time_machine.travel(now, tick=False):
        globals()[scheduler](incumbent.Client(url, ttl=5), job, now)


if __name__ == "__main__":
    main(*sys.argv[1:])
