"""Writes and reads the outcomes of runs, which 0.8.0 added, using only the API of that release."""

import asyncio
from datetime import UTC, datetime

from incumbent.recipes.schedule import Schedule
from tests.releases import systems, workloads
from tests.releases.processes import background, python, until

DYING_JOB = """
import os, sys, incumbent
incumbent.Client(sys.argv[1]).schedule("dies", every=0.5, fenced=True).run(lambda tick, term: os._exit(0))
"""
OUTCOMES = {
    "apscheduler fails": "failed",
    "apscheduler succeeds": "succeeded",
    "once/fails ": "failed",
    "once/succeeds ": "succeeded",
    "schedule/dies ": "unknown",
    "schedule/fails ": "failed",
    "schedule/is-cancelled ": "interrupted",
    "schedule/succeeds ": "succeeded",
}
"""By election and job."""


async def read_outcomes(directory):
    async with workloads.connect(systems.engine(directory)) as cluster:
        return {
            f"{each.name} {job.name}": [job.outcome, job.error, job.duration_ms, job.last_run_ms, job.host]
            for each in await cluster.elections()
            for job in each.jobs
        }


async def wait_for_outcome(directory, job, outcome):
    async def is_recorded():
        return (await read_outcomes(directory)).get(job, [None])[0] == outcome

    await until(is_recorded)


async def succeed(tick, term):
    await asyncio.sleep(0.02)


async def fail(tick, term):
    raise KeyError(tick)


async def hang(tick, term):
    await asyncio.Event().wait()


async def run_schedule(directory, name, job, outcome):
    async with workloads.connect(systems.engine(directory)) as cluster:
        schedule = Schedule(cluster, name, every=3, fenced=True, on_error="log")
        async with background(schedule.run(job)):
            await wait_for_outcome(directory, f"schedule/{name} ", outcome)


async def run_command(directory, name, code):
    words = ("run", "--once-per", "1d", "--fenced", systems.engine(directory), name)
    async with python("-m", "incumbent", *words, "--", "sh", "-c", f"exit {code}") as process:
        assert await process.wait() == code


async def run_apscheduler(directory):
    from incumbent.contrib.apscheduler import BackgroundScheduler

    scheduler = BackgroundScheduler(systems.engine(directory), "apscheduler", fenced=True, timezone="UTC")
    now = datetime.now(UTC)
    for name, argument in (("succeeds", "1"), ("fails", "no number")):
        scheduler.add_job(
            int, "interval", [argument], id=name, days=1, next_run_time=now, misfire_grace_time=None
        )
    scheduler.start()
    try:
        await wait_for_outcome(directory, "apscheduler succeeds", "succeeded")
        await wait_for_outcome(directory, "apscheduler fails", "failed")
    finally:
        scheduler.shutdown()


async def write_outcomes(directory):
    await run_schedule(directory, "succeeds", succeed, "succeeded")
    await run_schedule(directory, "fails", fail, "failed")
    await run_schedule(directory, "is-cancelled", hang, "running")
    async with python("-c", DYING_JOB, systems.engine(directory)) as process:
        assert await process.wait() == 0
    await run_command(directory, "once/succeeds", 0)
    await run_command(directory, "once/fails", 7)
    await run_apscheduler(directory)
    await wait_for_outcome(directory, "schedule/dies ", "unknown")
    return await read_outcomes(directory)
