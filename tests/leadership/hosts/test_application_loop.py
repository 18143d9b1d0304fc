"""A client's async callbacks and cancellations happen on the application's event loop."""

import asyncio
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress

import pytest

from incumbent import Client, LeadershipLost, Preference, Reason
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan
from incumbent.leadership.hosts import shared_hold
from incumbent.leadership.hosts.application_loop import application_loop
from incumbent.leadership.hosts.health_probe import HealthProbe
from incumbent.leadership.support.environment import Tasks
from incumbent.recipes import BackgroundCampaign
from tests.engines.programs import stop_outside_a_write
from tests.guardian.harness import wait_until
from tests.leadership.blocking.test_run_async import forever, running

pytestmark = pytest.mark.timeout(60)


@pytest.fixture
def client(tmp_path):
    with Client(tmp_path) as client:
        yield client


FORMS = {
    "run_async": lambda client, **options: running(client.election("e", **options).run_async(forever)),
    "campaign": lambda client, **options: client.election("e", **options).campaign(),
    "schedule": lambda client, **options: running(
        client.schedule("s", every=60, **options).run_async(forever)
    ),
    "leader_lifespan": lambda client, **options: leader_lifespan(client, "e", forever, **options)(None),
    "schedule_lifespan": lambda client, **options: schedule_lifespan(
        client, "s", forever, every=60, **options
    )(None),
}


@pytest.mark.parametrize("form", FORMS)
async def test_an_async_health_check_runs_on_the_callers_loop(client, form):
    loops = []

    async def healthy():
        loops.append(asyncio.get_running_loop())
        return True

    async with FORMS[form](client, healthy=healthy):
        while len(loops) < 2:  # before the campaign, and during the term
            await asyncio.sleep(0.005)
    assert set(loops) == {asyncio.get_running_loop()}


async def test_a_warm_up_runs_on_the_callers_loop(client, tmp_path):
    loops = []

    async def warm_up():
        loops.append(asyncio.get_running_loop())

    async with Client(tmp_path) as other, running(other.election("e").run_async(forever)):
        while not await other.election("e").leader_async():
            await asyncio.sleep(0.005)
        async with FORMS["run_async"](client, preference=Preference(warm_up=warm_up)):
            while len(await other.election("e").candidates_async()) < 2:
                await asyncio.sleep(0.005)
            assert await other.election("e").handover_async()
    assert loops == [asyncio.get_running_loop()]


async def test_the_check_of_a_blocking_run_stays_on_the_clients_loop(client):
    threads = set()

    async def healthy():
        threads.add(threading.current_thread().name)
        return True

    client.election("e", healthy=healthy).run(bool)
    assert threads == {"incumbent-loop"}


def test_a_background_campaign_leads_after_the_loop_that_started_it_has_ended(client):
    async def healthy():
        return True

    async def start():
        return BackgroundCampaign(client.election("e", healthy=healthy, probe_timeout=0.2)).start()

    campaign = asyncio.run(start())
    wait_until(lambda: campaign.is_leader, "it leads")
    campaign.stop()


@pytest.mark.slow
async def test_work_that_blocks_the_loop_for_longer_than_the_time_limit_fails_no_check(client):
    checks = []

    async def healthy():
        await asyncio.sleep(0)
        checks.append(None)
        return True

    async def work(term):
        while len(checks) < 3:
            await asyncio.sleep(0)
            time.sleep(0.3)
        return term.is_valid

    election = client.election("e", healthy=healthy, probe_interval=0.01, probe_timeout=0.2)
    async with election.campaign() as term:
        assert await work(term)


@pytest.mark.slow
async def test_a_check_whose_own_timeout_fires_because_the_loop_was_blocked_is_repeated(client):
    checks = []

    async def healthy():
        checks.append(None)
        if len(checks) == 1:
            async with asyncio.timeout(0.05):
                asyncio.get_running_loop().call_soon(time.sleep, 1)
                await asyncio.sleep(0.1)
        return True

    probe = HealthProbe(healthy, 5, Tasks(), 30)
    application_loop.set(asyncio.get_running_loop())
    assert await client._connection().portal.call_async(probe.complaint()) is None
    assert len(checks) == 2


@pytest.mark.slow
async def test_an_async_check_fails_once_the_loop_has_been_blocked_for_a_ttl(client):
    async def healthy():
        return True

    terms = []
    with suppress(LeadershipLost):
        async with client.election("e", ttl=3, healthy=healthy, probe_interval=0.01).campaign() as term:
            terms.append(term)
            wait_until(lambda: term.reason, "the term has ended")
    assert terms[0].reason is Reason.UNHEALTHY


async def passes():
    return True


@pytest.mark.slow
@pytest.mark.parametrize(
    ("progress_timeout", "steps"), [("10m", 1), (2, 12), (None, 12)], ids=["one step", "beats", "beats alone"]
)
async def test_an_async_check_tolerates_a_blocked_loop_while_the_work_makes_progress(
    client, progress_timeout, steps
):
    election = client.election(
        "e", ttl=2, healthy=passes, probe_interval=0.01, progress_timeout=progress_timeout
    )
    async with election.campaign() as term:
        for _ in range(steps):
            time.sleep(3 / steps)
            term.beat()
        await asyncio.sleep(0.1)
        assert term.is_valid


@pytest.mark.slow
async def test_an_async_check_fails_after_the_progress_timeout_if_no_progress_is_expected(client):
    terms = []

    async def work(term):
        terms.append(term)

    async with leader_lifespan(client, "e", work, ttl=1.5, healthy=passes, progress_timeout=2.5)(None):
        while not terms:
            await asyncio.sleep(0.005)
        began_s = time.monotonic()
        wait_until(lambda: terms[0].reason, "the term has ended")
        assert time.monotonic() - began_s > 2.4
    assert terms[0].reason is Reason.UNHEALTHY


@pytest.mark.parametrize("hang", ["awaits", "blocks the loop", "ignores its cancellation"])
async def test_a_check_that_hangs_ends_the_term_and_no_other_begins_beside_it(client, hang, caplog):
    terms = []
    calls = []
    released = asyncio.Event()

    async def healthy():
        if not terms:
            return True
        calls.append(None)
        if hang == "blocks the loop":
            wait_until(lambda: terms[0].reason, "the term has ended")
        elif hang == "ignores its cancellation":
            with suppress(asyncio.CancelledError):
                await forever()
        await released.wait()
        return True

    async def lead():
        async with election.campaign() as term:
            terms.append(term)
            await forever()

    election = client.election("e", healthy=healthy, probe_interval=0.01, probe_timeout=0.1)
    with pytest.raises(LeadershipLost, match="unhealthy"):
        await lead()
    if hang == "ignores its cancellation":
        async with running(lead()):
            while "has not returned since" not in caplog.text:
                await asyncio.sleep(0.005)
    released.set()
    assert len(calls) == 1


async def test_a_block_is_cancelled_at_its_deadline_without_help_from_the_clients_thread(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(shared_hold, "_interrupt", bool)
    terms = []
    async with Client(tmp_path) as client:
        while not terms:  # on a busy machine, the limit can pass before the block begins
            with suppress(LeadershipLost):
                async with client.lock("x", max_hold=0.2) as term:
                    terms.append(term)
                    await forever()
    assert terms[0].reason is Reason.STUCK


PAUSED = """
import asyncio, sys, incumbent

async def work(term):
    print("leads", flush=True)
    await asyncio.sleep(1)
    print("steps" if term.is_valid else "late", flush=True)
    await asyncio.Event().wait()

asyncio.run(incumbent.Client(sys.argv[1], ttl=1.5).election("e", fenced=True).run_async(work))
"""


@pytest.mark.timing
@pytest.mark.linux
def test_async_work_takes_no_step_after_a_pause_that_outlasts_its_term(tmp_path):
    command = [sys.executable, "-c", PAUSED, f"local://{tmp_path}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            for _ in range(3):
                assert process.stdout.readline() == "leads\n"
                time.sleep(0.1)
                stop_outside_a_write(process, tmp_path)
                time.sleep(1.6)
                process.send_signal(signal.SIGCONT)
            assert process.stdout.readline() == "leads\n"
        finally:
            process.kill()
