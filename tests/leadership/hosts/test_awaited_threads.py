"""A thread that a block has awaited keeps the lock until it ends, however the wait has ended."""

import asyncio
import multiprocessing
import threading
import time
import weakref
from concurrent.futures import InterpreterPoolExecutor, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest
from asgiref.sync import async_to_sync, sync_to_async

import incumbent
from incumbent import LeadershipLost
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan
from incumbent.leadership.campaign import active_term
from incumbent.leadership.reports import explanation
from incumbent.recipes import Lock, Schedule, Semaphore, blocking, locked
from incumbent.system import awaited_calls
from tests.leadership.hosts.test_application_cluster import PATIENCE_S, cluster, other, quick, run

__all__ = ["cluster", "other", "quick", "run"]

HELD_S = 0.03
"""A lock that is wrongly released is free well within this time."""


async def until(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.002)


class Work:
    """A blocking function that runs until it is told to finish."""

    def __init__(self, other, election="lock/x"):
        self.election = other.election(election)
        self.began = threading.Event()
        self.may_end = threading.Event()

    def run(self):
        self.began.set()
        assert self.may_end.wait(PATIENCE_S)

    def holders(self):
        return [each.candidate for each in self.election.candidates()]

    async def check_that_it_keeps_the_lock(self):
        try:
            await until(self.began.is_set)
            await asyncio.sleep(HELD_S)
            assert self.holders()
        finally:
            self.may_end.set()
        await until(lambda: not self.holders())


async def in_own_pool(function):
    pool = ThreadPoolExecutor(1)
    try:
        await asyncio.get_running_loop().run_in_executor(pool, function)
    finally:
        pool.shutdown(wait=False)


CALLS = {
    "to_thread": asyncio.to_thread,
    "default executor": lambda function: asyncio.get_running_loop().run_in_executor(None, function),
    "own executor": in_own_pool,
    "sync_to_async": lambda function: sync_to_async(function)(),
    "sync_to_async in any thread": lambda function: sync_to_async(function, thread_sensitive=False)(),
}


async def time_out(work, awaitable):
    """Await this with a timeout that expires once the thread has begun."""

    async def expire():
        await until(work.began.is_set)
        await asyncio.sleep(2 * awaited_calls.AWAITED_LOOK_S)
        limit.reschedule(0)

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(None) as limit:
            expiring = asyncio.create_task(expire())
            await awaitable
    await expiring


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize("cause", ["timeout", "caller", "term"])
def test_a_cancelled_call_keeps_the_lock(run, other, call, cause):
    work = Work(other)

    async def main(cluster):
        async def block():
            async with Lock(cluster, "x", history=True):
                await (time_out(work, call(work.run)) if cause == "timeout" else call(work.run))

        task = asyncio.create_task(block())
        await until(work.began.is_set)
        if cause == "caller":
            task.cancel()
        elif cause == "term":
            resigning = cluster.election("lock/x")
            assert await getattr(resigning, "resign_async", resigning.resign)()
        await asyncio.wait([task])
        assert task.cancelled() == (cause == "caller")
        assert task.cancelled() or isinstance(task.exception(), LeadershipLost) == (cause == "term")
        await work.check_that_it_keeps_the_lock()

    run(main)


async def shielded(work):
    await time_out(work, asyncio.shield(asyncio.to_thread(work.run)))


async def waited_for_later(work):
    task = asyncio.create_task(asyncio.to_thread(work.run))
    await until(work.began.is_set)
    await time_out(work, asyncio.wait([task]))


async def gathered_with_a_failure(work):
    async def fail():
        await until(work.began.is_set)
        await asyncio.sleep(0)
        raise KeyError

    with suppress(KeyError):
        await asyncio.gather(asyncio.to_thread(work.run), fail())


async def cancelled_in_a_task(work):
    task = asyncio.create_task(asyncio.to_thread(work.run))
    await until(work.began.is_set)
    task.cancel()


@pytest.mark.parametrize("wait", [shielded, waited_for_later, gathered_with_a_failure, cancelled_in_a_task])
def test_a_call_in_another_task_keeps_the_lock(run, other, wait):
    work = Work(other)

    async def main(cluster):
        async with Lock(cluster, "x"):
            await wait(work)
        await work.check_that_it_keeps_the_lock()

    run(main)


@asynccontextmanager
async def acquired(cluster):
    lock = Lock(cluster, "x")
    await lock.acquire_async()
    yield
    await lock.release_async()


BLOCKS = {
    "semaphore/x/0": lambda cluster: Semaphore(cluster, "x", 1),
    "x": lambda cluster: cluster.election("x").campaign(),
    "lock/x": acquired,
}


@pytest.mark.parametrize("election", BLOCKS)
def test_each_kind_of_block_is_kept(run, other, election):
    work = Work(other, election)

    async def main(cluster):
        async with BLOCKS[election](cluster):
            await time_out(work, asyncio.to_thread(work.run))
        await work.check_that_it_keeps_the_lock()

    run(main)


async def test_a_plain_with_statement_in_async_code_is_kept(cluster, other):
    work = Work(other)
    with Lock(cluster, "x"):
        await time_out(work, asyncio.to_thread(work.run))
    await work.check_that_it_keeps_the_lock()


def test_all_enclosing_locks_are_kept(run, other):
    work = Work(other)

    async def main(cluster):
        @locked(cluster, "inner")
        async def inner():
            await time_out(work, asyncio.to_thread(work.run))

        async with Lock(cluster, "x"):
            await inner()
        assert other.election("lock/inner").candidates()
        await work.check_that_it_keeps_the_lock()

    run(main)


def lead(cluster, job):
    election = cluster.election("x")
    return getattr(election, "run_async", election.run)(job)


def schedule(cluster, job):
    if isinstance(cluster, incumbent.Cluster):
        return Schedule(cluster, "x", every=0.01, on_error="raise").run(job)
    return blocking.Schedule(cluster, "x", every=0.01, on_error="log").run_async(job)


@pytest.mark.parametrize(("start", "election"), [(lead, "x"), (schedule, "schedule/x")])
def test_the_work_of_a_cancelled_run_is_kept(run, other, start, election):
    work = Work(other, election)

    async def main(cluster):
        task = asyncio.create_task(start(cluster, lambda *_: asyncio.to_thread(work.run)))
        await until(work.began.is_set)
        task.cancel()
        await asyncio.wait([task])
        await work.check_that_it_keeps_the_lock()

    run(main)


@pytest.mark.parametrize(
    ("lifespan", "election"), [(leader_lifespan, "x"), (partial(schedule_lifespan, every=0.01), "schedule/x")]
)
async def test_a_lifespans_successor_waits_for_the_thread(cluster, other, lifespan, election):
    work = Work(other, election)
    async with lifespan(cluster, "x", lambda *_: asyncio.to_thread(work.run))(None):
        await until(work.began.is_set)
        assert await cluster.election(election).resign_async()
        successor = asyncio.create_task(work.election.run_async(lambda _: asyncio.sleep(0)))
        await until(lambda: len(work.holders()) == 2 or successor.done())
        await asyncio.sleep(HELD_S)
        has_overlapped = successor.done()
        work.may_end.set()
        await successor
    assert not has_overlapped


@pytest.mark.parametrize("lifespan", [leader_lifespan, partial(schedule_lifespan, every=0.01)])
async def test_a_lifespans_shutdown_waits_for_the_thread(cluster, other, lifespan):
    work = Work(other)
    async with lifespan(cluster, "x", lambda *_: asyncio.to_thread(work.run))(None):
        await until(work.began.is_set)
        asyncio.get_running_loop().call_later(4 * HELD_S, work.may_end.set)
    has_waited = work.may_end.is_set()
    work.may_end.set()
    assert has_waited


@pytest.mark.slow
async def test_a_default_executor_of_subinterpreters_still_works(cluster):
    loop = asyncio.get_running_loop()
    loop.set_default_executor(InterpreterPoolExecutor(1))
    async with Lock(cluster, "x"):
        assert await loop.run_in_executor(None, pow, 2, 3) == 8


def test_a_call_that_asgiref_runs_in_the_outer_thread_is_kept(cluster, other):
    work = Work(other)

    async def view():
        async with Lock(cluster, "x"):
            await time_out(work, sync_to_async(work.run)())
        await work.check_that_it_keeps_the_lock()

    async_to_sync(view)()


def wait_for_file(began, may_end):
    began.touch()
    end_s = time.monotonic() + PATIENCE_S
    while not may_end.exists() and time.monotonic() < end_s:
        time.sleep(0.01)


@pytest.mark.slow
async def test_a_call_in_a_process_pool_keeps_the_lock(cluster, other, tmp_path):
    began = tmp_path / "began"
    may_end = tmp_path / "may-end"
    election = other.election("lock/x")
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        async with Lock(cluster, "x"):
            call = asyncio.get_running_loop().run_in_executor(pool, wait_for_file, began, may_end)
            async with asyncio.timeout(6 * PATIENCE_S):  # it imports this module first
                while not began.exists():
                    await asyncio.sleep(0.01)
            call.cancel()
        await asyncio.sleep(HELD_S)
        was_held = bool(election.candidates())
        may_end.touch()
    assert was_held
    await until(lambda: not election.candidates())


def test_a_call_that_the_block_has_not_awaited_does_not_keep_the_lock(run, other):
    work = Work(other)

    async def main(cluster):
        earlier = asyncio.create_task(asyncio.to_thread(work.run))
        await until(work.began.is_set)
        with suppress(KeyError):
            async with Lock(cluster, "x"):
                earlier.cancel()
                task = asyncio.create_task(asyncio.to_thread(work.run))
                future = asyncio.get_running_loop().run_in_executor(None, work.run)
                await asyncio.sleep(2 * awaited_calls.AWAITED_LOOK_S)
                raise KeyError
        holders = work.holders()
        work.may_end.set()
        await asyncio.gather(task, future)
        assert holders == []

    run(main)


@pytest.mark.parametrize("is_default", [True, False])
def test_a_call_that_is_cancelled_in_the_queue_never_runs_and_keeps_nothing(run, other, is_default):
    work = Work(other)
    calls = []

    async def main(cluster):
        loop = asyncio.get_running_loop()
        with ThreadPoolExecutor(1) as pool:
            if is_default:
                loop.set_default_executor(pool)
            pool.submit(work.run)
            async with Lock(cluster, "x"):
                await time_out(work, loop.run_in_executor(None if is_default else pool, calls.append, 1))
            await until(lambda: not work.holders())
            work.may_end.set()
        loop.set_default_executor(ThreadPoolExecutor())

    run(main)
    assert calls == []


async def test_results_and_errors_pass_through_and_are_not_kept(cluster):
    class Result:
        pass

    async with Lock(cluster, "x"):
        with pytest.raises(ZeroDivisionError):
            await asyncio.to_thread(divmod, 1, 0)
        result = weakref.ref(await asyncio.to_thread(Result))
        await until(lambda: result() is None)
        wrapper = asyncio.get_running_loop().run_in_executor
    async with Lock(cluster, "x"):
        assert asyncio.get_running_loop().run_in_executor is wrapper
    assert await asyncio.to_thread(divmod, 7, 2) == (3, 1)


@pytest.mark.parametrize("call", ["resign", "close"])
async def test_an_awaited_thread_can_end_its_own_term(cluster, other, call):
    election = cluster.election("x")
    has_returned = threading.Event()

    def end():
        (election.resign if call == "resign" else cluster.close)()
        has_returned.set()

    with pytest.raises(LeadershipLost):
        async with election.campaign():
            await asyncio.to_thread(end)
    await until(has_returned.is_set)
    await until(lambda: not other.election("x").candidates())


async def test_leaving_connect_waits_for_the_thread(tmp_path, other):
    work = Work(other)
    async with incumbent.connect(tmp_path) as own:
        async with Lock(own, "x"):
            await time_out(work, asyncio.to_thread(work.run))
        asyncio.get_running_loop().call_later(4 * HELD_S, work.may_end.set)
    assert work.may_end.is_set()
    assert work.holders() == []


@pytest.mark.parametrize("election", ["lock/x", "semaphore/x/0"])
async def test_why_explains_a_thread_that_hangs(cluster, other, election, monkeypatch, caplog):
    monkeypatch.setattr(active_term, "PUBLISH_END_S", 0)
    monkeypatch.setattr(explanation, "STUCK_AFTER_MS", 0)
    work = Work(other, election)
    async with Lock(cluster, "x") if election == "lock/x" else Semaphore(cluster, "x", 1):
        await time_out(work, asyncio.to_thread(work.run))
    await until(lambda: work.election.operations.why()[0].code == "stuck")
    assert "a thread that it used is still running" in work.election.operations.why()[0].text
    assert "a thread is still working" in caplog.text
    await work.check_that_it_keeps_the_lock()
