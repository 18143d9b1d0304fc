"""Lifespans share the application's client, and a shutdown lets their scheduled jobs finish."""

import asyncio
import os
import subprocess
import sys
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

import incumbent
from incumbent import Client
from incumbent.contrib import lifespan_task
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan
from incumbent.engines import registry
from incumbent.leadership.blocking.connection import open_connections
from incumbent.recipes import Missed
from tests.contrib.test_shared_client import guardians_of
from tests.servers.postgres import postgres
from tests.servers.redis import redis

pytestmark = pytest.mark.timeout(90)


@pytest.fixture
def client(tmp_path):
    with Client(tmp_path) as client:
        yield client


@pytest.fixture(params=["client", "url"])
def where(request, client, tmp_path):
    return client if request.param == "client" else tmp_path


async def forever(*_):
    await asyncio.Event().wait()


@pytest.mark.parametrize(("options", "least", "most"), [({}, 20, 30), ({"ttl": 5.0}, 0, 5)])
async def test_lifespans_have_the_clients_ttl_or_their_own_and_leave_it_open(client, options, least, most):
    leases = asyncio.Queue()

    async def work(*arguments):
        leases.put_nowait(arguments[-1].remaining())

    async with leader_lifespan(client, "e", work, **options)(None):
        assert least < await leases.get() <= most
    async with schedule_lifespan(client, "s", work, every=0.05, **options)(None):
        assert least < await leases.get() <= most
    assert await client.election("e").leader_async() is None


async def test_a_context_manager_is_exited_at_shutdown(client):
    events, began = [], asyncio.Event()

    @asynccontextmanager
    async def work(_):
        began.set()
        yield
        events.append(bool(await client.election("e").candidates_async()))

    async with leader_lifespan(client, "e", work)(None):
        await began.wait()
    assert events == [True]


async def test_an_async_cluster_is_rejected_with_the_right_form(tmp_path):
    async with incumbent.connect(tmp_path) as cluster:
        with pytest.raises(incumbent.InvalidInput, match=r"incumbent\.Client"):
            leader_lifespan(cluster, "e", forever)


@pytest.mark.parametrize("at_least_once", [False, True])
async def test_shutdown_finishes_the_running_job_and_starts_no_other(where, client, at_least_once):
    events, began = [], asyncio.Event()

    async def job(tick, _):
        began.set()
        events.append(tick.at)
        await asyncio.sleep(0.3)
        events.append("finished")

    options = {"every": 0.05, "missed": Missed.RUN_ALL, "at_least_once": at_least_once}
    async with schedule_lifespan(where, "s", job, **options)(None):
        await began.wait()
    assert events == [(await client.schedule("s", every=0.05).last_async()).at, "finished"]


async def test_a_job_that_fails_during_the_shutdown_is_logged_and_ends_it(where, caplog):
    calls = asyncio.Queue()

    async def job(*_):
        calls.put_nowait(None)
        await asyncio.sleep(0.2)
        raise KeyError

    async with schedule_lifespan(where, "s", job, every=0.05)(None):
        await calls.get()
    assert calls.empty()
    assert "KeyError" in caplog.text


async def test_nested_schedules_share_one_limit_and_start_no_further_job(where, monkeypatch):
    monkeypatch.setattr(lifespan_task, "STOP_GRACE_S", 0.5)
    cleaned_up, quick, hanging, awaited, wait = [], [], asyncio.Barrier(3), set(), asyncio.wait

    def recorded_wait(tasks, **options):
        if "timeout" in options:
            awaited.update(each.get_name() for each in tasks if isinstance(each, asyncio.Task))
        return wait(tasks, **options)

    async def hang(*_):
        await hanging.wait()
        try:
            await forever()
        finally:
            await asyncio.sleep(0.1)  # not interrupted by a second cancellation
            cleaned_up.append(None)

    async def count(*_):
        quick.append(None)

    async with AsyncExitStack() as stack:
        for name, job in (("quick", count), ("a", hang), ("b", hang)):
            await stack.enter_async_context(schedule_lifespan(where, name, job, every=0.05)(None))
        await hanging.wait()
        before = len(quick)
        monkeypatch.setattr(asyncio, "wait", recorded_wait)
    assert {name for name in awaited if "lifespan" in name} == {"incumbent-lifespan-schedule/b"}
    assert len(cleaned_up) == 2
    assert len(quick) <= before + 1  # its tick may have been recorded already


async def test_a_lock_that_a_job_takes_during_the_shutdown_is_told_too(client):
    told, began = [], asyncio.Event()

    async def job(_, term):
        began.set()
        await term.wait_handover()
        async with client.lock("l") as held:
            told.append(held.handover_requested)

    async with schedule_lifespan(client, "s", job, every=0.05)(None):
        await began.wait()
    assert told == [True]


async def test_an_outer_task_finishes_while_an_inner_one_uses_up_the_grace_period(client, monkeypatch):
    monkeypatch.setattr(lifespan_task, "STOP_GRACE_S", 1.0)
    events, began = [], asyncio.Barrier(3)

    async def relay(term):
        events.append(term.handover_requested)
        await began.wait()
        await term.wait_handover()
        await asyncio.sleep(0)
        events.append("finished")

    async def idle(term):
        assert not term.handover_requested
        await began.wait()
        await forever()

    async with leader_lifespan(client, "outer", relay)(None), leader_lifespan(client, "inner", idle)(None):
        await began.wait()
    assert events == [False, "finished"]


async def test_a_schedule_in_another_task_continues_when_one_ends(client):
    ticks = asyncio.Queue()

    async def job(*_):
        ticks.put_nowait(None)

    async def tenant():
        async with schedule_lifespan(client, "tenant", forever, every="1h")(None):
            pass

    async with asyncio.timeout(10), schedule_lifespan(client, "s", job, every=0.05)(None):
        await asyncio.create_task(tenant())
        for _ in range(ticks.qsize() + 2):
            await ticks.get()


async def test_an_outer_job_continues_if_only_an_inner_lifespan_ends(where, monkeypatch):
    monkeypatch.setattr(lifespan_task, "STOP_GRACE_S", 0.05)
    events = asyncio.Queue()

    async def job(*_):
        events.put_nowait("began")
        await asyncio.sleep(0.4)
        events.put_nowait("finished")

    async with asyncio.timeout(20), schedule_lifespan(where, "s", job, every=0.05)(None):
        async with schedule_lifespan(where, "inner", forever, every="1h")(None):
            await events.get()
        assert [await events.get(), await events.get()] == ["finished", "began"]


async def test_no_job_starts_while_an_inner_leader_cleans_up(where):
    events, began = [], asyncio.Barrier(2)

    async def job(*_):
        events.append("job")

    @asynccontextmanager
    async def work(_):
        await began.wait()
        yield
        events.append("stopping")
        await asyncio.sleep(0.6)

    async with schedule_lifespan(where, "s", job, every=0.05)(None), leader_lifespan(where, "e", work)(None):
        await began.wait()
        while not events:
            await asyncio.sleep(0.01)
    assert len(events[events.index("stopping") + 1 :]) <= 1  # its tick may have been recorded already


async def test_a_closed_client_fails_the_start_up(client):
    await client.close_async()
    with pytest.raises(incumbent.EngineUnavailable, match="closed"):
        async with leader_lifespan(client, "e", forever)(None):
            pytest.fail("started")


APP = """
import asyncio, pathlib
import incumbent
from fastapi import FastAPI
from incumbent.engines import registry
from incumbent.leadership.blocking.connection import open_connections
from incumbent.contrib.fastapi import schedule_lifespan

async def job(tick, term):
    print("began", flush=True)
    await asyncio.sleep(2)
    print("finished", flush=True)

app = FastAPI(lifespan=schedule_lifespan(incumbent.Client(pathlib.Path("engine")), "invoices", job, every=1))
"""


@pytest.mark.slow
@pytest.mark.linux
def test_sigterm_lets_uvicorn_finish_the_running_job(tmp_path):
    (tmp_path / "shop.py").write_text(APP)
    command = [sys.executable, "-m", "uvicorn", "--port", "0", "--log-level", "warning", "shop:app"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout.readline() == b"began\n"
        finally:
            server.terminate()
        assert server.stdout.read() == b"finished\n"


@pytest.mark.slow
@pytest.mark.linux
async def test_jobs_and_locks_cost_three_connections_and_one_guardian():
    ran, before = set(), guardians_of(os.getpid())

    async def work(*arguments):
        ran.add(arguments[-1].election)

    with postgres() as server:
        async with Client(server.url()) as client, AsyncExitStack() as stack:
            for number in range(3):
                await stack.enter_async_context(leader_lifespan(client, f"e{number}", work)(None))
                await stack.enter_async_context(schedule_lifespan(client, f"s{number}", work, every=3)(None))
                await stack.enter_async_context(client.lock(f"l{number}"))
            query = "select count(*) from pg_stat_activity where application_name = 'incumbent'"
            async with asyncio.timeout(45):  # a burst can open more for a while
                while len(ran) < 6 or server.ask(query)[0][0] > 3:
                    await asyncio.sleep(0.5)
            assert len(guardians_of(os.getpid()) - before) == 1


@pytest.mark.slow
@pytest.mark.linux
async def test_a_wrong_password_fails_the_start_up_but_an_outage_does_not(tmp_path):
    with redis(tmp_path) as server:
        client = Client(server.url().replace("://", "://nobody:wrong@"))
        with pytest.raises(incumbent.NotAllowed):
            async with leader_lifespan(client, "e", forever)(None):
                pytest.fail("started")
        server.kill()
        async with schedule_lifespan(client, "s", forever, every=1)(None):
            pass
        await client.close_async()


async def test_a_lifespan_closes_the_client_for_its_url_if_that_cannot_connect(tmp_path, monkeypatch):
    async def refuse(*_, **__):
        raise incumbent.EngineUnavailable("refused")

    monkeypatch.setattr(registry, "connect", refuse)
    before = set(open_connections())
    async with leader_lifespan(tmp_path, "web", lambda _: asyncio.Future())(None):
        assert set(open_connections()) <= before
