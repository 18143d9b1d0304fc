"""A worker with scheduled jobs that go wrong in various ways. Its arguments are the engine's URL and the jobs."""

import asyncio
import sys
import threading
import time
from datetime import UTC

from celery import Celery
from celery.beat import Scheduler as MemoryScheduler

import incumbent
from incumbent.contrib.apscheduler import AsyncIOScheduler, BackgroundScheduler
from incumbent.contrib.celery import Scheduler
from incumbent.contrib.prometheus import instrument


def hang(*_, **__):
    threading.Event().wait()


def fail(*_):
    raise ValueError("on purpose")


def healthy():
    client.schedule("healthy", every=1).run(lambda *_: None)


def hung():
    client.schedule("hung", every=1).run(hang)


def ended():
    client.schedule("ended", every=1, on_error="raise").run(fail)


def blocked():
    async def block(*_):
        hang()

    asyncio.run(client.schedule("blocked", every=1).run_async(block))


def apscheduler():
    scheduler = BackgroundScheduler(client, "apscheduler", timezone=UTC)
    scheduler.add_job(hang, "interval", seconds=1, id="hung", misfire_grace_time=None)
    scheduler.add_job(time.time, "interval", seconds=1, id="healthy", misfire_grace_time=None)
    scheduler.add_job(time.time, "interval", seconds=1, id="removed", misfire_grace_time=None)
    scheduler.start()
    time.sleep(5)
    scheduler.remove_job("removed")


def apscheduler_loop():
    async def block():
        hang()

    async def main():
        scheduler = AsyncIOScheduler(client, "apscheduler-loop", timezone=UTC)
        scheduler.add_job(block, "interval", seconds=1, id="blocked", misfire_grace_time=None)
        scheduler.start()
        await asyncio.Future()

    asyncio.run(main())


def beat():
    app = Celery("shop", broker="memory://")
    app.conf.update(incumbent_url=client, incumbent_scheduler=MemoryScheduler, result_expires=None)
    app.conf.beat_schedule = {"unsent": {"task": "unsent", "schedule": 1}}
    app.send_task = hang
    scheduler = Scheduler(app)
    while True:
        time.sleep(max(scheduler.tick(), 0))  # Celery subtracts its drift, and its own loop allows for that


if __name__ == "__main__":
    instrument()
    client = incumbent.Client(sys.argv[1])
    for name in sys.argv[2:]:
        threading.Thread(target=globals()[name], daemon=True).start()
    hang()
