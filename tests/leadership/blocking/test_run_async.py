"""`run_async` runs the work in the caller's task, with all that the async `run` supports."""

import asyncio
import contextvars
import subprocess
import sys
import time
from contextlib import asynccontextmanager, suppress

import pytest

from incumbent import Client, EngineUnavailable, LeadershipLost, Reason
from incumbent.contrib.pytest import election_engine

__all__ = ["election_engine"]
pytestmark = pytest.mark.timeout(60)
REQUEST = contextvars.ContextVar("request")


@pytest.fixture
def client(election_engine):
    with Client(election_engine.url) as client:
        yield client


@pytest.fixture
def rival(election_engine):
    with Client(election_engine.url) as client:
        yield client


async def forever(*_):
    await asyncio.Event().wait()


@asynccontextmanager
async def running(coroutine):
    task = asyncio.create_task(coroutine)
    try:
        yield task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def test_work_runs_in_the_callers_task_and_its_result_is_returned(client):
    async def work(term):
        return asyncio.current_task(), REQUEST.get(), (await client.election("e").leader_async()).value

    REQUEST.set("mine")
    assert await client.election("e").run_async(work, value="v") == (asyncio.current_task(), "mine", b"v")
    assert await client.election("e").leader_async() is None


async def test_an_exception_of_the_work_ends_the_run_and_is_recorded(client):
    async def work(_):
        raise KeyError

    with pytest.raises(KeyError):
        await client.election("e").run_async(work)
    while not (await asyncio.to_thread(client.election("e").operations.history))[-1].error:
        await asyncio.sleep(0.01)
    assert client.election("e").operations.history()[-1].error == "KeyError"


async def test_work_is_cancelled_at_a_loss_and_runs_again_with_a_higher_token(client, election_engine):
    tokens = []

    async def work(term):
        tokens.append(term.token)
        if len(tokens) == 1:
            election_engine.end_leases()
            await forever()

    await client.election("e").run_async(work)
    assert tokens[0] < tokens[1]
    assert asyncio.current_task().cancelling() == 0


async def test_work_that_returns_without_noticing_a_loss_is_not_repeated(client, election_engine):
    calls = []

    async def work(_):
        calls.append(None)
        if len(calls) == 1:
            election_engine.pass_time(60)
            time.sleep(0.3)
        return len(calls)

    with pytest.raises(LeadershipLost, match="finished without noticing"):
        await client.election("e").run_async(work)
    assert len(calls) == 1


async def test_work_that_catches_its_cancellation_and_returns_runs_again(client, election_engine):
    calls = []

    async def work(_):
        calls.append(None)
        if len(calls) == 1:
            election_engine.end_leases()
            with suppress(asyncio.CancelledError):
                await forever()
        return len(calls)

    assert await client.election("e").run_async(work) == 2


@pytest.mark.parametrize("how", ["resign", "cancel"])
async def test_a_successor_waits_for_slow_clean_up(client, rival, how):
    events, began = [], asyncio.Event()

    @asynccontextmanager
    async def work(_):
        began.set()
        yield
        await asyncio.sleep(0.3)
        events.append("stopped")

    async def follow(_):
        events.append("followed")

    async with running(client.election("e").run_async(work)) as task:
        await began.wait()
        following = asyncio.create_task(rival.election("e").run_async(follow))
        task.cancel() if how == "cancel" else await client.election("e").resign_async()
        await following
    assert events[:2] == ["stopped", "followed"]


async def test_standby_runs_on_the_callers_loop_and_ends_before_the_work(client, rival):
    events, loop, waiting = [], asyncio.get_running_loop(), asyncio.Event()

    async def standby():
        waiting.set()
        try:
            await forever()
        finally:
            events.append(asyncio.get_running_loop() is loop)

    async def work(_):
        events.append("work")

    async with rival.election("e").campaign():
        task = asyncio.create_task(client.election("e").run_async(work, standby=standby))
        await waiting.wait()
    await task
    assert events == [True, "work"]


async def test_a_cancelled_candidate_has_left_the_queue_when_the_run_ends(client, rival):
    async with rival.election("e").campaign():
        async with running(client.election("e").run_async(forever)):
            while len(await rival.election("e").candidates_async()) < 2:
                await asyncio.sleep(0.01)
        assert len(rival.election("e").candidates()) == 1


async def test_work_gets_its_drain_period_in_a_handover(client, rival):
    began, events = asyncio.Event(), []

    async def work(term):
        began.set()
        await term.wait_handover()
        events.append("drained")

    task = asyncio.create_task(client.election("e").run_async(work))
    await began.wait()
    async with running(rival.election("e").run_async(forever)):
        while len(await client.election("e").candidates_async()) < 2:
            await asyncio.sleep(0.01)
        assert await client.election("e").handover_async()
        await task
    assert events == ["drained"]


@pytest.mark.parametrize("blocks_the_loop", [True, False])
async def test_on_stuck_raise_stops_work_that_ignores_its_cancellation(client, blocks_the_loop):
    stopped = []

    async def work(term):
        if stopped:
            return
        try:
            if blocks_the_loop:
                for _ in range(1000):
                    time.sleep(0.01)
                stopped.append("not interrupted")
                return
            with suppress(asyncio.CancelledError):
                await forever()
            await forever()
        finally:
            stopped.append(term.reason)

    election = client.election("e", ttl=2, progress_timeout=0.2, on_stuck="raise", grace=0.1)
    async with running(election.run_async(work)):
        while not stopped:
            await asyncio.sleep(0.01)
    assert stopped == [Reason.STUCK]


async def test_a_blocked_event_loop_keeps_its_term_and_is_logged(client, caplog):
    async def work(term):
        while "event loop is blocked" not in caplog.text:
            time.sleep(0.01)
        return term.is_valid

    assert await client.election("e", ttl=2).run_async(work)


async def test_closing_the_client_ends_a_leader_and_a_candidate(election_engine):
    began = asyncio.Event()

    async def work(_):
        began.set()
        await forever()

    async with Client(election_engine.url) as client:
        leader = asyncio.create_task(client.election("e").run_async(work))
        await began.wait()
        candidate = asyncio.create_task(client.election("e").run_async(work))
        await asyncio.sleep(0.05)
    for task in (leader, candidate):
        with pytest.raises((LeadershipLost, EngineUnavailable), match="closed"):
            await task


def test_a_closed_event_loop_gives_up_its_term(client, rival):
    loop = asyncio.new_event_loop()

    async def work(_):
        loop.stop()
        await forever()

    task = loop.create_task(client.election("e").run_async(work))
    loop.run_forever()
    with rival.election("e").try_campaign(0) as term:
        assert term is None  # a loop that has only stopped can run again
    loop.close()
    with rival.election("e").campaign(timeout=20) as term:
        assert term.is_valid
    task.get_coro().close()  # as the garbage collector would
    task._log_destroy_pending = False


async def test_a_schedule_runs_each_tick_once_in_the_callers_task(client, rival):
    ticks, tasks = [], set()

    async def job(tick, _):
        ticks.append(tick.at)
        tasks.add(asyncio.current_task())

    async with running(client.schedule("s", every=0.05, on_error="raise").run_async(job)) as first:
        while len(ticks) < 2:
            await asyncio.sleep(0.01)
        async with running(rival.schedule("s", every=0.05, on_error="raise").run_async(job)) as second:
            first.cancel()
            while second not in tasks:
                await asyncio.sleep(0.01)
    assert tasks == {first, second}
    assert ticks == sorted(set(ticks))


EXITS = """
import asyncio, sys, incumbent
async def main():
    election = incumbent.Client(sys.argv[1]).election("e")
    async def work(term):
        print("leading", flush=True)
        tasks.append(asyncio.create_task(election.resign_async()))
    await election.run_async(work, exit_with_term=True)
tasks = []
asyncio.run(main())
"""


@pytest.mark.slow
def test_exit_with_term_ends_the_process_with_75(tmp_path):
    done = subprocess.run(
        [sys.executable, "-c", EXITS, f"local://{tmp_path}"], capture_output=True, check=False
    )
    assert (done.returncode, done.stdout) == (75, b"leading\n")
