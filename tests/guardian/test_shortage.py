"""A moment without free descriptors doesn't cost a process the fast failover."""

import asyncio
import errno
import os
import subprocess
import sys
from contextlib import contextmanager

import pytest

import incumbent
from incumbent.guardian import container, helper, supervisor
from incumbent.leadership.core import session_file
from incumbent.recipes import Lock
from incumbent.system import capabilities
from incumbent.system.clock import BoottimeClock, boot_id
from tests.guardian.harness import PATIENCE_S
from tests.releases.processes import until

pytestmark = [pytest.mark.slow, pytest.mark.linux]

HOLDER = """
import asyncio, gc, logging, os, resource, sys, incumbent
from incumbent.leadership.campaign import campaign
from incumbent.leadership.hosts import death_watches
from incumbent.recipes import Lock

url, kind = sys.argv[1:]
if kind == "imported":
    import incumbent.guardian.supervisor
campaign.LONG_TTL_S, death_watches.GUARDIAN_DELAY_S = 600, 3600
messages = []
logging.root.setLevel(logging.DEBUG)
logging.root.addHandler(handler := logging.Handler())
handler.emit = lambda record: messages.append(record.getMessage())

async def main():
    async with (incumbent.connect if kind == "async" else incumbent.Client)(url, ttl=300) as cluster:
        async with Lock(cluster, "l", fenced=True).hold():
            (deferred,) = (each for each in gc.get_objects() if type(each) is death_watches._DeferredGuardian)
            limits = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
            death_watches.GUARDIAN_DELAY_S = 0.02
            deferred._launch_later()
            while not any("no guardian" in each for each in messages):
                await asyncio.sleep(0.01)
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
            async with asyncio.timeout(10):
                while not (deferred._guardian and deferred._guardian.helper_pid):
                    await asyncio.sleep(0.01)
            os._exit(0)

asyncio.run(main())
"""


@contextmanager
def no_descriptors():
    import resource

    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def fail(*_, **__):
    raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))


@pytest.mark.parametrize("kind", ["async", "client", "imported"])
async def test_a_lock_that_was_taken_during_a_shortage_gets_its_guardian_afterwards(tmp_path, kind):
    """What fails first is the guardian's event loop, its import, or the read of the process's start time."""
    url = f"local://{tmp_path}/e?detect_death=no"
    command = [sys.executable, "-c", HOLDER, url, kind]
    await asyncio.to_thread(subprocess.run, command, timeout=PATIENCE_S, check=True)
    async with (
        incumbent.connect(url, guardian=False) as cluster,
        Lock(cluster, "l", fenced=True).try_hold(PATIENCE_S) as term,
    ):
        assert term is not None


async def test_a_shortage_does_not_use_up_the_attempts_to_start_a_helper(monkeypatch):
    start, attempts = helper.HelperProcess.start, []

    async def start_late(*arguments):
        attempts.append(arguments)
        return await start(*arguments) if len(attempts) > 2 * supervisor.RESTARTS_MAX else fail()

    monkeypatch.setattr(helper.HelperProcess, "start", start_late)
    monkeypatch.setattr(supervisor, "RESTART_PAUSE_MIN_S", 0.001)
    monkeypatch.setattr(supervisor, "RESTART_PAUSE_MAX_S", 0.002)
    guardian = supervisor.Guardian()
    try:
        await until(lambda: guardian.helper_pid or guardian._keeper.done())
        assert guardian.helper_pid
    finally:
        await guardian.close()


async def test_a_session_reaches_the_resume_file_after_a_shortage(tmp_path, monkeypatch):
    monkeypatch.setattr(session_file, "REWRITE_AFTER_S", 0.01)
    path = tmp_path / "leader"
    saved = await session_file.SessionFile.open(path, clock=BoottimeClock())
    try:
        with no_descriptors():
            await saved.watch(b"session", 0, 30)
        assert not path.exists()
        await asyncio.sleep(0.02)  # the timer is due earlier
        assert path.exists()
    finally:
        saved.close()


async def test_connecting_during_a_shortage_fails_rather_than_lose_the_sidecar(tmp_path, monkeypatch):
    monkeypatch.setenv(container.DIRECTORY_VARIABLE, str(tmp_path))
    monkeypatch.setattr(session_file, "boot_id", fail)
    with pytest.raises(OSError, match="Too many open files"):
        async with incumbent.connect(f"local://{tmp_path}/e"):
            pass


def test_a_shortage_is_not_taken_for_a_limit_of_the_platform():
    with no_descriptors():
        reasons = [capabilities.why_no_guardian(), capabilities.why_no_resume()]
        with pytest.raises(OSError, match="Too many open files"):
            boot_id()
    assert reasons == ["", ""]
