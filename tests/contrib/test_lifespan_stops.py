"""The ways in which applications stop their work, or fail to. The lifespan must keep campaigning, and must end."""

import asyncio
import subprocess
import sys
from contextlib import ContextDecorator, asynccontextmanager, suppress

import pytest

import incumbent
from incumbent.contrib import fastapi, lifespan_task
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan

PATIENCE_S = 20


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(fastapi, "STAND_AGAIN_S", 0.01)


async def forever():
    await asyncio.Event().wait()


async def test_work_that_raises_its_own_cancellation_runs_again(tmp_path):
    calls = asyncio.Queue()

    async def work(term):
        calls.put_nowait(term.token)
        helper = asyncio.create_task(forever())
        helper.cancel()
        await helper

    async with asyncio.timeout(PATIENCE_S), leader_lifespan(tmp_path, "e", work)(None):
        assert await calls.get() < await calls.get()


async def test_shutdown_ends_although_the_stop_fails(tmp_path, caplog):
    started = asyncio.Event()

    @asynccontextmanager
    async def work(_):
        started.set()
        yield
        raise ConnectionError

    async with asyncio.timeout(PATIENCE_S), leader_lifespan(tmp_path, "e", work)(None):
        await started.wait()
    assert "failed while it was being stopped" in caplog.text


async def test_shutdown_ends_a_schedule_whose_job_catches_the_cancellation(tmp_path, monkeypatch):
    monkeypatch.setattr(lifespan_task, "STOP_GRACE_S", 0.2)
    ticks = asyncio.Queue()

    async def job(tick, _):
        ticks.put_nowait(tick)
        with suppress(asyncio.CancelledError):
            await forever()

    async with asyncio.timeout(PATIENCE_S), schedule_lifespan(tmp_path, "e", job, every=0.1)(None):
        await ticks.get()
    assert ticks.empty()


async def test_the_tasks_of_a_task_group_end_with_the_term(tmp_path):
    tasks = asyncio.Queue()

    @asynccontextmanager
    async def work(_):
        async with asyncio.TaskGroup() as group:
            tasks.put_nowait(group.create_task(forever()))
            yield

    async with (
        asyncio.timeout(PATIENCE_S),
        leader_lifespan(tmp_path, "e", work)(None),
        incumbent.connect(tmp_path) as cluster,
    ):
        first = await tasks.get()
        assert (await cluster.election("e").operations.resign()).ok
        await tasks.get()
        assert first.cancelled()


async def test_a_manager_that_is_also_a_decorator_is_entered(tmp_path):
    events, started = [], asyncio.Event()

    class Consumer(ContextDecorator):
        def __enter__(self):
            events.append("started")
            started.set()

        def __exit__(self, *_):
            events.append("stopped")

    async with asyncio.timeout(PATIENCE_S), leader_lifespan(tmp_path, "e", Consumer())(None):
        await started.wait()
    assert events == ["started", "stopped"]


def test_a_blocking_run_warns_that_it_does_not_enter_a_result(tmp_path, caplog):
    with incumbent.blocking.connect(tmp_path) as cluster:
        assert isinstance(cluster.election("e").run(lambda _: suppress(KeyError)), suppress)
    assert "without entering it" in caplog.text


IN_A_TEST_CLIENT = """
import asyncio, sys, threading
from incumbent.contrib.fastapi import leader_lifespan

async def main():
    started = asyncio.Event()
    async def work(term):
        started.set()
    async with leader_lifespan("local://" + sys.argv[1], "e", work, exit_with_term=True)(None):
        await started.wait()

thread = threading.Thread(target=asyncio.run, args=[main()])
thread.start()
thread.join()
"""


@pytest.mark.slow
def test_exit_with_term_does_not_report_success_from_a_test_client(tmp_path):
    assert subprocess.run([sys.executable, "-c", IN_A_TEST_CLIENT, tmp_path], check=False).returncode == 75
