"""Writes and reads what 0.4.0 began to store about failed work and dead processes, using only its API."""

import asyncio
import json
import os
import shutil
import socket
from asyncio.subprocess import DEVNULL
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import incumbent
from incumbent.engines import registry
from incumbent.errors import EngineUnavailable, IncarnationChanged, SessionGone
from tests.releases import systems, workloads
from tests.releases.archives import hide_origin
from tests.releases.outputs import TIMEOUT, command
from tests.releases.processes import background, held, python, until

ELECTIONS = ("failed", "finished", "restarted", "replaced", "killed", "stuck")
SHORT_TTL_S = 1
LEADER = """
import signal, sys, incumbent

url, name, ttl = sys.argv[1:]
with incumbent.blocking.connect(url, ttl=float(ttl)) as cluster:
    with cluster.election(name, candidate="a", fenced=True).campaign():
        signal.pause()
"""
"""Its work continues after the end of its term."""


def leader(url, name, ttl=30, env=None):
    return python("-c", LEADER, url, name, ttl, env=env)


def run(url, name, *words, env=None):
    return python(
        "-m", "incumbent", "run", "--fenced", "--ttl", 30, url, name, *words, stdin=DEVNULL, env=env
    )


async def printed(*words):
    return json.loads((await command(*words, "--json", *TIMEOUT))[1])


async def until_recorded(election, field="token"):
    """Wait until a term in the history has this field."""

    async def is_recorded():
        return any(getattr(record, field) for record in await election.operations.history())

    await until(is_recorded)


async def until_stuck(url, name):
    """Drain a `leader`, and return its candidate's `ended` once it is reported as stuck."""

    async def is_stuck():
        return "stuck" in [each.code for each in await election.operations.why()]

    async with workloads.connect(url) as cluster:
        election = cluster.election(name)
        await until_recorded(election)
        await election.operations.drain("a")
        await until(is_stuck)
        await until_recorded(election, "reason")
        (candidate,) = await election.candidates()
        return candidate.ended


async def fail(cluster):
    election = cluster.election("failed", fenced=True)
    with suppress(ValueError):
        async with election.campaign():
            raise ValueError
    await until_recorded(election, "error")


async def write_failures(directory):
    """End a term in each of the ways in ELECTIONS, fail a scheduled job, and drain this host."""
    url = systems.engine(directory)
    async with workloads.connect(url) as cluster:
        await fail(cluster)
        async with run(url, "finished", "--", "true") as process:
            assert await process.wait() == 0
        async with run(url, "restarted", "--restart", "--", "false"):
            await until_recorded(cluster.election("restarted"), "restarts")
        await _replace_killed_leader(url, "replaced")
        async with leader(url, "killed") as process:
            await until_recorded(cluster.election("killed"))
            process.kill()
        async with leader(url, "stuck") as process:
            await until_stuck(url, "stuck")
            process.kill()
        await _fail_job(url)
        assert (await printed("drain", url, workloads.ELECTION, socket.gethostname()))["ok"]
    return {name: (await printed("history", url, name))["history"] for name in ELECTIONS}


async def _replace_killed_leader(url, name):
    """A successor that has waited for longer than the TTL stores the earliest possible end."""
    ttl = 3

    async def succeed():
        async with election.campaign():
            await until_recorded(election, "reason")

    async with leader(url, name, ttl) as process, incumbent.connect(url, ttl=ttl, guardian=False) as cluster:
        election = cluster.election(name, fenced=True)
        await until_recorded(election)
        async with background(succeed()) as successor:
            await asyncio.sleep(5 * ttl)
            process.kill()
            await successor


async def _fail_job(url):
    from incumbent.contrib.apscheduler import BackgroundScheduler

    scheduler = BackgroundScheduler(url, "apscheduler", ttl=30, fenced=True, timezone="UTC")
    # Only a job that has a next run is listed with its error.
    due = {"days": 365, "next_run_time": datetime.now(UTC), "misfire_grace_time": None}
    scheduler.add_job("json:loads", "interval", ["invalid"], id="job", **due)
    scheduler.start()
    try:
        await until(lambda: job_errors(url))
    finally:
        scheduler.shutdown()


async def job_errors(url):
    listed = (await printed("list", url))["elections"]
    return {job["name"]: job["error"] for each in listed for job in each["jobs"] if job["error"]}


async def write_recorder_history(directory):
    """Two terms in one file, and what `incumbent check` prints for it."""
    path = Path(directory, "history.jsonl")
    path.parent.mkdir()
    recorder = incumbent.Recorder(path)
    async with incumbent.connect(systems.engine(directory), ttl=3, guardian=False) as cluster:
        for count, name in enumerate("ab", 1):
            async with cluster.election(
                "jobs", candidate=name, fenced=True, listener=recorder
            ).campaign() as term:
                await until(lambda: '"extended"' in path.read_text())
                recorder.check(term)
            await until(lambda count=count: path.read_text().count('"ended"') == count)
    recorder.record("killed", process=recorder.process_name(os.getpid()))
    return json.loads((await command("check", path, "--json"))[1])


async def write_guard_directory(directory):
    """Copy the files of a process and of `incumbent run`. Returns the name of each one's session file."""
    volume, names = Path(directory).with_name("volume"), {}
    volume.mkdir()
    url, env = systems.engine(volume.parent), os.environ | {"INCUMBENT_GUARD_DIR": str(volume)}
    processes = {
        "process": leader(url, "process", env=env),
        "run": run(url, "run", "--", "sleep", 600, env=env),
    }
    async with workloads.connect(url) as cluster, held:
        for name, process in processes.items():
            await held.enter_async_context(process)
            await until_recorded(cluster.election(name))
            (names[name],) = {path.stem for path in volume.iterdir()} - {*names.values()}
        shutil.copytree(volume, directory, ignore=shutil.ignore_patterns("*.sock"))
    for name in names.values():
        hide_origin(Path(directory, name))
    return names


async def try_to_lead(url):
    """With a new connection and a short TTL. Returns the token, or None if the engine lets no term start."""
    engine = await registry.connect(url)

    async def attempt():
        name = os.urandom(16).hex()
        with suppress(SessionGone):  # on a busy machine
            session = await engine.open_session(SHORT_TTL_S, name)
            return (await engine.stand(session, name, name, b""))[1].token

    try:
        return await until(attempt)
    except EngineUnavailable, IncarnationChanged:
        return None
    finally:
        await engine.close()


async def end_session(url, reference):
    async with workloads.connect(url) as cluster:
        return await cluster.engine.end_session(bytes.fromhex(reference))
