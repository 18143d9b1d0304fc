"""Writes what 0.9.0 added to the records of scheduled jobs, using only the API of that release."""

import asyncio
import threading
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

from incumbent.recipes.schedule import Schedule
from tests.releases import outcomes, systems, workloads
from tests.releases.processes import WAIT_S, background, python, until

SCHEDULERS = ("schedule", "apscheduler", "celery")
HOST_ELECTION = "schedule/job"
UNSTARTED_AT = 200
"""In the seconds of `scheduler_host`."""
CELLS = ("last-tick", "last-outcome", "last-ticks", "unstarted-ticks", "last-runs")
ONE_OFF_JOBS = tuple(f"job {number}" for number in range(110))
"""More than the record keeps."""
TURNED_OFF_DIGEST = "8b7f4c231b67"
LONG_AGO = datetime(2020, 1, 1, tzinfo=UTC)

STOPPED_BEFORE_START = """
import asyncio, os, signal, sys
from incumbent.cli import main
from incumbent.engines.local.engine import LocalEngine

write_cells = LocalEngine.write_cells

async def write(engine, group, writes, claimed):
    cells = await write_cells(engine, group, writes, claimed)
    if writes[0].name == "last-runs" and claimed is not None:
        os.kill(os.getpid(), signal.SIGTERM)
        await asyncio.sleep(1)
    return cells

LocalEngine.write_cells = write
sys.exit(main(sys.argv[1:]))
"""
"""`incumbent run`, which gets SIGTERM after it has recorded its run."""


async def read_cells(directory, election):
    async with workloads.connect(systems.engine(directory)) as cluster:
        cells = {name: await cluster.engine.read_cell(election, name) for name in CELLS}
    return {name: cell.value.decode() for name, cell in cells.items() if cell.value is not None}


async def until_stored(directory, election, text):
    async def is_stored():
        return any(text in value for value in (await read_cells(directory, election)).values())

    await until(is_stored)


@asynccontextmanager
async def host(directory, scheduler, now, how):
    """Run a `scheduler_host` until the block ends, and yield a function that waits for a line from it."""

    async def until_printed(word):
        async with asyncio.timeout(WAIT_S):
            assert await process.stdout.readline() == f"{word}\n".encode()

    arguments = (systems.engine(directory), scheduler, now, how)
    async with python("-m", "tests.releases.scheduler_host", *arguments, stdout=PIPE) as process:
        try:
            yield until_printed
        finally:
            process.kill()


async def write_unstarted(directory, scheduler):
    """After one complete run, record another that never begins, and that its leader reports. Returns the cells."""
    if scheduler == "schedule":  # which begins with the first tick after its first leader
        async with host(directory, scheduler, 50, "runs"):
            await until_stored(directory, HOST_ELECTION, '"token"')
    async with host(directory, scheduler, 100, "runs") as until_printed:
        await until_printed("ran")
        await until_stored(directory, HOST_ELECTION, '"took"' if scheduler == "schedule" else '"open":[]')
    async with (
        workloads.connect(systems.engine(directory)) as cluster,
        host(directory, scheduler, UNSTARTED_AT, "applied") as until_printed,
    ):
        await until_printed("stalled")
        await cluster.election(HOST_ELECTION).operations.resign()
        await until_printed("reported")
    return await read_cells(directory, HOST_ELECTION)


async def write_owed_task(directory):
    """A beat whose clock is behind takes the unstarted run back, but can't send it yet. Returns the cells."""
    await write_unstarted(directory, "celery")
    async with host(directory, "celery", UNSTARTED_AT - 50, "runs"):
        await until_stored(directory, HOST_ELECTION, '"owed"')
    return await read_cells(directory, HOST_ELECTION)


async def write_withdrawn_run(directory):
    """The record of `--once-per` after its first run was withdrawn. Returns the cells."""
    words = ("run", "--once-per", "1d", "--fenced", systems.engine(directory), "once", "--", "true")
    async with python("-c", STOPPED_BEFORE_START, *words) as process:
        await process.wait()
    return await read_cells(directory, "once")


@contextmanager
def apscheduler(directory, add_jobs):
    from incumbent.contrib.apscheduler import BackgroundScheduler

    scheduler = BackgroundScheduler(systems.engine(directory), "apscheduler", fenced=True, timezone="UTC")
    add_jobs(scheduler)
    scheduler.start()
    try:
        yield scheduler
    finally:
        scheduler.shutdown()


def describe_run(job):
    return [job.outcome, job.last_run_ms, job.began_ms, job.next_run_ms, job.previous_duration_ms]


async def running_job(directory, name):
    """The cells of an election whose only job is running, its leader, and how the job is listed."""

    async def jobs():
        return [job for job in await election.operations.jobs() if job.outcome == "running"]

    async with workloads.connect(systems.engine(directory)) as cluster:
        election = cluster.election(name)
        (job,) = await until(jobs)
        leader = await election.leader()
    cells = await read_cells(directory, name)
    return {"cells": cells, "leader": [leader.token, leader.candidate], "job": describe_run(job)}


async def write_running_jobs(directory):
    """Return the cells during two runs, because the end of a run overwrites what only describes its start."""
    Path(directory).mkdir()
    with TemporaryDirectory() as engine_directory:
        return {
            "schedule": await _running_schedule(engine_directory),
            "apscheduler": await _running_apscheduler(engine_directory),
        }


async def _running_schedule(directory):
    async with workloads.connect(systems.engine(directory)) as cluster:
        schedule = Schedule(cluster, "hangs", every=3, at_least_once=True, fenced=True)
        async with background(schedule.run(outcomes.hang)):
            return await running_job(directory, "schedule/hangs")


async def _running_apscheduler(directory):
    """A run that begins an hour late, after one that has succeeded."""
    may_end = threading.Event()
    now = datetime.now(UTC)

    def add_jobs(scheduler):
        scheduler.add_job(may_end.wait, "interval", id="job", days=1, next_run_time=now - timedelta(hours=2))

    may_end.set()
    with apscheduler(directory, add_jobs) as scheduler:
        await outcomes.wait_for_outcome(directory, "apscheduler job", "succeeded")
        may_end.clear()
        try:
            scheduler.modify_job("job", next_run_time=now - timedelta(hours=1))
            return await running_job(directory, "apscheduler")
        finally:
            may_end.set()


async def run_one_off_jobs(directory, last):
    """Add a job that the record must keep, ONE_OFF_JOBS and `last`. Returns those that ran until that has."""
    ran = []

    def add_jobs(scheduler):
        century_s = 100 * 365 * 86400
        scheduler.add_job(
            ran.append, "date", ["kept"], id="kept", run_date=LONG_AGO, misfire_grace_time=century_s
        )
        for days, job in enumerate((*ONE_OFF_JOBS, last), 1):
            due = LONG_AGO + timedelta(days)
            scheduler.add_job(ran.append, "date", [job], id=job, run_date=due, misfire_grace_time=None)

    with apscheduler(directory, add_jobs):
        await until(lambda: last in ran)
    return ran


async def write_finished_jobs(directory):
    """Turn a recurring job off after a run, and finish so many one-off jobs that some are forgotten. Returns the cells."""

    def recurring(next_run_time):
        return lambda scheduler: scheduler.add_job(
            int, "interval", id="off", days=1, next_run_time=next_run_time
        )

    await run_one_off_jobs(directory, "last")
    with apscheduler(directory, recurring(datetime.now(UTC))):
        await outcomes.wait_for_outcome(directory, "apscheduler off", "succeeded")
    with apscheduler(directory, recurring(None)):
        await until_stored(directory, "apscheduler", TURNED_OFF_DIGEST)
    return await read_cells(directory, "apscheduler")
