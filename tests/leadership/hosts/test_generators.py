"""Blocks in generators and streams, and the limits of what frames and reference counts can show."""

import asyncio
import gc
import inspect
import operator
import threading
import time
import weakref
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from functools import partial

import pytest

import incumbent
from incumbent.errors import LeadershipLost
from incumbent.leadership.campaign import leader_policy
from incumbent.leadership.hosts import dropped_generators
from incumbent.recipes import Lock, Semaphore, semaphore
from tests.engines.test_contended_locks import url
from tests.leadership.blocking.test_blocking import until
from tests.leadership.hosts.test_application_cluster import (
    PATIENCE_S,
    cluster,
    evict,
    is_free,
    other,
    quick,
    run,
)

__all__ = ["cluster", "other", "quick", "run", "url"]

REQUEST = ContextVar("request")
FORMS = {
    "kept lock": lambda cluster: vars(cluster).setdefault("kept_lock", Lock(cluster, "x")),
    "timeout": lambda cluster: Lock(cluster, "x").hold(timeout=60),
    "hold": lambda cluster: Lock(cluster, "x", max_hold=60).hold(),
    "try_hold": lambda cluster: Lock(cluster, "x").try_hold(60),
    "try_hold(0)": lambda cluster: Lock(cluster, "x").try_hold(0),
    "semaphore": lambda cluster: Semaphore(cluster, "x", 1).hold(),
    "campaign": lambda cluster: cluster.election("x").campaign(),
}


@pytest.fixture
def collections(monkeypatch):
    """Records the forced collections. There are no others."""
    monkeypatch.setattr(dropped_generators, "INTERVAL_S", 0.01)
    monkeypatch.setattr(dropped_generators, "PAUSE_FACTOR", 1)
    monkeypatch.setattr(dropped_generators, "_next_ns", 0)
    monkeypatch.setattr(semaphore, "REFUSAL_S", 0.2)
    found = []
    # This makes them quick. `gc.unfreeze` would also undo the freeze in conftest.py, for all later tests.
    gc.collect()
    gc.freeze()
    gc.disable()
    gc.callbacks.append(record := lambda phase, _: found.append(phase))
    yield found
    gc.callbacks.remove(record)
    gc.enable()


def in_generator(hold):
    with hold:
        yield


def acquires(lock, timeout=0):
    with lock.try_hold(timeout) as value:
        return value is not None


def is_freed_only_on_demand(held, wanted, collections, timeout, quiet_s):
    response = [in_generator(held.hold())]
    response.append(response)
    next(response[0])
    del response
    time.sleep(quiet_s)
    assert collections == []
    for _ in range(100):
        if acquires(wanted, timeout):
            return True
        time.sleep(0.15)
    return False


@pytest.mark.parametrize("timeout", [0, PATIENCE_S])
@pytest.mark.parametrize("asker", ["same cluster", "other cluster"])
@pytest.mark.parametrize("new", [Lock, partial(Semaphore, slots=1)], ids=["lock", "semaphore"])
def test_a_dropped_generator_is_collected_only_after_somebody_has_asked(
    cluster, other, collections, new, asker, timeout
):
    wanted = new(cluster if asker == "same cluster" else other, "x")
    assert is_freed_only_on_demand(new(cluster, "x"), wanted, collections, timeout, 0.1)


@pytest.mark.usefixtures("collections")
def test_a_kept_lock_does_not_keep_a_dropped_generator_alive(cluster, other):
    lock = Lock(cluster, "x")

    def stream(response):
        with lock:
            yield response

    response = []
    response.append(stream(response))
    next(response[0])
    del response
    assert is_free(other, PATIENCE_S)


@pytest.mark.slow
def test_try_hold_frees_the_lock_of_a_dropped_generator_on_every_engine(url, collections, monkeypatch):
    monkeypatch.setattr(leader_policy, "OWN_WAKEUPS_S", 2)  # a busy machine delays wake-ups
    with ExitStack() as stack:
        one, two = (stack.enter_context(incumbent.blocking.connect(url, ttl=9, guardian=False)) for _ in "ab")
        assert is_free(two, 60)
        quiet_s = leader_policy.PUBLISH_START_S + 1.5
        assert is_freed_only_on_demand(Lock(one, "x"), Lock(two, "x"), collections, 0, quiet_s)


def test_a_function_that_a_generator_calls_forces_no_collection(cluster, other, collections):
    def export():
        with Lock(cluster, "x").hold():
            return is_free(other, 0.2)

    def export_with_stack():
        with ExitStack() as stack:
            stack.enter_context(Lock(cluster, "x").hold())
            return is_free(other, 0.2)

    def exports():
        yield export()

    assert not any(exports())
    assert not any(each() for each in (export, export_with_stack))
    assert collections == []


@pytest.mark.usefixtures("collections")
@pytest.mark.parametrize("form", FORMS)
def test_a_stream_whose_consumer_raises_is_not_kept_alive(run, form):
    async def main(cluster):
        closed = asyncio.Event()

        async def rows():
            try:
                async with FORMS[form](cluster):
                    yield
            finally:
                closed.set()

        async def consume():
            REQUEST.set(stream := rows())
            await anext(stream)
            await asyncio.sleep(0.06)  # until the background tasks have started
            raise ValueError

        task = asyncio.create_task(consume())
        await asyncio.wait([task])
        assert isinstance(task.exception(), ValueError)
        del task
        async with asyncio.timeout(PATIENCE_S), FORMS[form.removesuffix("(0)")](cluster):
            await closed.wait()

    run(main)


@pytest.mark.usefixtures("collections")
@pytest.mark.parametrize("form", ["block", "run"])
def test_a_leading_task_that_the_program_does_not_refer_to_keeps_running(tmp_path, form):
    async def main():
        async with incumbent.connect(tmp_path, ttl=30) as cluster:
            election, leads = cluster.election("e"), asyncio.Event()

            async def work(_):
                leads.set()
                await asyncio.Event().wait()

            async def block():
                async with election.campaign() as term:
                    await work(term)

            task = weakref.ref(asyncio.create_task(block() if form == "block" else election.run(work)))
            await leads.wait()
            gc.collect()
            assert task().cancel()

    asyncio.run(main())


@pytest.mark.parametrize("state", ["running", "behind another generator", "suspended"])
def test_a_stream_that_lost_its_lock_is_cancelled_in_the_task_that_runs_it(run, other, caplog, state):
    async def main(cluster):
        async def words():
            async with Lock(cluster, "x").hold():
                yield
                await asyncio.sleep(PATIENCE_S)
                pytest.fail("not cancelled")

        async def lines():
            async for word in words():
                yield word

        stream = lines() if state == "behind another generator" else words()
        await asyncio.ensure_future(anext(stream))
        step = None if state == "suspended" else asyncio.ensure_future(anext(stream, None))
        await asyncio.sleep(0)  # so that the step has started before the loss
        evict(other)
        if state == "suspended":
            await asyncio.to_thread(until, lambda: "can't be cancelled" in caplog.text)
        with pytest.raises(LeadershipLost, match="evicted"):
            await (step or asyncio.ensure_future(anext(stream, None)))
        assert ("can't be cancelled" in caplog.text) == (state == "suspended")

    run(main)


def test_a_block_whose_task_is_unknown_warns_when_its_lock_is_lost(run, other, caplog):
    async def main(cluster):
        stack = AsyncExitStack()
        await asyncio.gather(stack.enter_async_context(Lock(cluster, "x").hold()))
        evict(other)
        await asyncio.to_thread(until, lambda: "call term.check()" in caplog.text)
        with pytest.raises(LeadershipLost):
            await stack.aclose()

    run(main)


def test_inspecting_a_hold_does_not_release_its_lock(cluster, other):
    hold = Lock(cluster, "x").hold()
    members = inspect.getmembers(hold)
    with ExitStack() as stack:
        stack.enter_context(hold)
        del members
        assert not is_free(other, 0.1)


@pytest.mark.parametrize("through_helper", [False, True])
def test_a_block_that_compiled_code_has_entered_is_not_shared_with_its_caller(cluster, through_helper):
    """Like a generator that Cython has compiled, this keeps the exit method and enters without a frame."""
    lock = Lock(cluster, "x", reentrant=True)
    hold = contextmanager(in_generator)(lock.hold()) if through_helper else lock.hold()
    leave = hold.__exit__
    operator.call(hold.__enter__)
    assert not acquires(lock)
    leave(None, None, None)


def test_run_leaves_the_standard_library_unchanged(cluster):
    cluster.election("e").run(lambda _: None)
    assert threading.Thread.start.__code__.co_filename == threading.__file__


def test_a_health_check_sees_the_context_variables_of_its_campaign(run):
    async def main(cluster):
        seen = asyncio.Queue()
        loop = asyncio.get_running_loop()

        async def healthy():
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(seen.put_nowait, REQUEST.get(None))
            return True

        REQUEST.set("app")
        async with cluster.election("e", healthy=healthy).campaign():
            assert [await seen.get(), await seen.get()] == ["app", "app"]

    run(main)


@pytest.mark.usefixtures("collections")
def test_a_dropped_stream_that_locks_through_a_helper_keeps_the_lock_during_its_clean_up(run, other):
    async def main(cluster):
        log = []
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)  # asyncio closes the helper twice

        @asynccontextmanager
        async def helper():
            async with Lock(cluster, "x").hold():
                yield

        async def stream():
            async with helper():
                try:
                    yield
                finally:
                    await asyncio.sleep(0.3)
                    log.append("cleaned up")

        response = [stream()]
        response.append(response)
        await anext(response[0])
        del response
        assert await asyncio.to_thread(is_free, other, PATIENCE_S)
        assert log == ["cleaned up"]

    run(main)


@pytest.mark.usefixtures("collections")
def test_a_dropped_generator_that_has_marked_its_thread_releases_the_lock(cluster, other):
    with Lock(cluster, "x").hold() as term:
        response = [in_generator(term.in_this_thread())]
        response.append(response)
        next(response[0])
        del response
    assert is_free(other, PATIENCE_S)


@pytest.mark.parametrize("result", ["coroutine", "future of another thread"])
def test_the_result_of_a_health_check_is_awaited_on_the_applications_loop(run, result):
    async def main(cluster):
        loop, loops = asyncio.get_running_loop(), []

        async def ping():
            loops.append(asyncio.get_running_loop())
            return len(loops) > 1

        def healthy():
            return ping() if result == "coroutine" else asyncio.run_coroutine_threadsafe(ping(), loop)

        async with cluster.election("e", healthy=healthy).campaign():
            assert loops[:2] == [loop, loop]
            await asyncio.to_thread(until, lambda: len(loops) == 3)

    run(main)
