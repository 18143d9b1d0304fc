"""``with lock:``, `acquire`, `release` and ``hold(timeout=)``, and the checks for their near misses."""

import asyncio
import enum
import gc
import os
import pickle
import threading
import uuid
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path

import pytest

import incumbent
from incumbent import EngineUnavailable, InvalidInput, LeadershipLost, LockTaken, Unsupported
from incumbent.leadership.hosts import near_misses
from incumbent.recipes import Lock, Semaphore, blocking
from tests.engines import programs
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
from tests.leadership.hosts.test_sharing import in_new_thread
from tests.net.ports import free_addresses

__all__ = ["cluster", "other", "quick", "run", "url"]

KINDS = {"lock": Lock, "semaphore": partial(Semaphore, slots=1)}
both = pytest.mark.parametrize("new", KINDS.values(), ids=KINDS)


@pytest.mark.parametrize("new", [*KINDS.values(), blocking.Lock, partial(blocking.Semaphore, slots=1)])
def test_acquire_returns_false_until_the_holder_has_released(cluster, other, new, caplog):
    ours, theirs = new(cluster, "x"), new(other, "x")
    assert ours.acquire() is True
    assert [each.acquire(blocking=False) for each in (ours, theirs)] == [False, False]
    assert theirs.acquire(timeout=0.01) is False
    with pytest.raises(LockTaken, match="'x'"), theirs.hold(timeout=0.01):
        pytest.fail("entered")
    with pytest.raises(RuntimeError, match="nothing to release"):
        theirs.release()
    assert ours.release() is None
    with pytest.raises(RuntimeError, match="nothing to release"):
        ours.release()
    with theirs.hold(timeout=PATIENCE_S):
        assert not ours.acquire(timeout=0)
    assert caplog.messages == []


@pytest.mark.parametrize("arguments", [(False, 1), (True, -2)])
def test_acquire_rejects_the_arguments_that_a_threading_lock_rejects(cluster, arguments):
    for lock in (threading.Lock(), Lock(cluster, "x")):
        with pytest.raises(ValueError, match="timeout"):
            lock.acquire(*arguments)


@both
def test_a_limited_wait_raises_during_an_outage(new):
    host, port = free_addresses("a")["a"]
    down = incumbent.blocking.connect(f"redis://{host}:{port}?accept=advisory", ttl=0.05)
    with ExitStack() as stack:
        stack.callback(down.close)
        for timeout in (0, 0.01):
            with pytest.raises(EngineUnavailable):
                new(down, "x").acquire(timeout=timeout)
        with pytest.raises(EngineUnavailable):
            Lock(down, "x").locked()


def test_another_thread_gets_the_term_and_releases_after_the_first_has_ended(cluster, other):
    lock = Lock(cluster, "x")
    assert lock.term is None
    in_new_thread(lock.acquire)
    assert not is_free(other, 0.05)
    assert lock.term.token == other.election("lock/x").leader().token
    lock.release()
    assert lock.term is None
    assert is_free(other, PATIENCE_S)


@both
def test_a_pickled_copy_is_the_same_lock_and_holds_nothing(cluster, new):
    lock = new(cluster, "x")
    lock.acquire()
    copy = pickle.loads(pickle.dumps(lock))
    with pytest.raises(RuntimeError):
        copy.release()
    assert not copy.acquire(blocking=False)
    lock.release()


def test_locked_reports_another_clusters_holder(cluster, other):
    with Lock(other, "x"):
        assert Lock(cluster, "x").locked() is True
    assert Lock(cluster, "x").locked() is False


def test_a_timeout_in_place_of_blocking_is_rejected(cluster):
    with pytest.raises(ValueError, match="timeout="):
        Lock(cluster, "x").acquire(0.2)


@pytest.mark.slow
@pytest.mark.parametrize("take", [Lock.acquire, Lock.__enter__])
def test_a_finalizer_can_release_a_lock_that_is_garbage_too(cluster, other, take):
    def rows(response):
        lock = Lock(cluster, "x")
        take(lock)
        try:
            yield response
        finally:
            lock.release() if take is Lock.acquire else lock.__exit__(None, None, None)

    response = []
    response.append(rows(response))
    next(response[0])
    del response
    gc.collect()
    assert is_free(other, PATIENCE_S)


def test_acquiring_beside_a_lost_acquisition_warns_and_the_term_selects_the_release(cluster, other, caplog):
    semaphore = Semaphore(cluster, "x", 2)
    with Semaphore(other, "x", 2):  # if the first slot were the lost one, `acquire` would try it for a TTL
        lost = in_new_thread(lambda: semaphore.acquire() and semaphore.slot)
    evict(cluster, lost.term.election)
    until(lambda: not lost.term.is_valid)
    semaphore.acquire()
    assert "lost but not released" in caplog.text
    with pytest.raises(LeadershipLost):
        semaphore.release(lost)
    semaphore.release()


def test_a_second_acquire_waits_for_another_threads_release(cluster):
    lock = Lock(cluster, "x")
    lock.acquire()
    first = lock.term
    threading.Timer(0.01, lock.release).start()
    assert lock.acquire()
    assert lock.term.token > first.token
    lock.release()


def test_release_does_not_end_another_threads_block(cluster):
    lock = Lock(cluster, "x")
    with lock as term:
        assert lock.term is term
        assert in_new_thread(lambda: lock.term) is None
        with pytest.raises(RuntimeError):
            in_new_thread(lock.release)
        assert term.is_valid


def test_a_block_can_release_and_acquire_its_lock_again(cluster, other):
    lock = Lock(cluster, "x")
    with lock:
        lock.release()
        assert is_free(other)
        lock.acquire()
    assert is_free(other)


@pytest.mark.slow
def test_a_late_release_reports_the_loss_and_spares_the_next_holder_on_every_engine(url):
    with ExitStack() as stack:
        one, two = (stack.enter_context(incumbent.blocking.connect(url, ttl=9, guardian=False)) for _ in "ab")
        late = Lock(one, "x")
        late.acquire()
        evict(two)
        with Lock(two, "x") as term:
            with pytest.raises(LeadershipLost):
                late.release()
            assert two.election("lock/x").leader().token == term.token


@pytest.mark.parametrize("next_in", [in_new_thread, lambda call: call()], ids=["other thread", "same thread"])
def test_a_late_release_spares_the_next_holder_of_the_same_object(cluster, next_in):
    semaphore = Semaphore(cluster, "x", 2)
    semaphore.acquire()
    lost = semaphore.slot
    following = next_in(lambda: semaphore.acquire() and semaphore.slot)
    evict(cluster, lost.term.election)
    until(lambda: not lost.term.is_valid)
    with pytest.raises(LeadershipLost):
        semaphore.release()
    assert following.term.is_valid
    semaphore.release()


def test_closing_the_cluster_releases_what_its_thread_has_acquired(cluster, other):
    lock = Lock(cluster, "x")
    lock.acquire()
    cluster.close()
    assert is_free(other)
    assert not lock.term.is_valid
    lock.release()


def test_a_semaphore_releases_the_slot_that_it_is_given(cluster):
    semaphore = Semaphore(cluster, "x", 3)
    slots = [semaphore.acquire() and semaphore.slot for _ in range(3)]
    in_new_thread(semaphore.release, slots[1])
    with pytest.raises(RuntimeError):
        semaphore.release(slots[1])
    assert [slot.term.is_valid for slot in slots] == [True, False, True]
    semaphore.release()
    assert [slot.term.is_valid for slot in slots] == [True, False, False]
    semaphore.release()


def test_interleaved_blocks_of_one_thread_each_release_their_own_slot(cluster):
    semaphore = Semaphore(cluster, "x", 3)

    def dependency():
        with semaphore as slot:
            yield slot

    requests = [dependency() for _ in range(3)]
    slots = [next(each) for each in requests]
    next(requests[1], None)
    assert [slot.term.is_valid for slot in slots] == [True, False, True]
    for each in requests:
        next(each, None)


def test_a_reentrant_lock_is_held_until_its_last_release(cluster, other):
    lock = Lock(cluster, "x", reentrant=True)
    assert lock.acquire()
    with lock:
        assert lock.acquire(blocking=False)
    assert not in_new_thread(partial(lock.acquire, blocking=False))
    with pytest.raises(RuntimeError):
        in_new_thread(lock.release)
    lock.release()
    assert not is_free(other)
    lock.release()
    assert is_free(other)


@both
def test_async_code_can_acquire_and_release_in_different_tasks(run, new):
    async def main(cluster):
        lock = new(cluster, "x")
        assert await asyncio.create_task(lock.acquire_async()) is True
        assert await lock.acquire_async(timeout=0.03) is False
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(lock.acquire_async(), 0.01)
        await asyncio.shield(lock.release_async())
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(lock)
            with pytest.raises(LockTaken):
                await stack.enter_async_context(lock.hold(timeout=0))
        assert await lock.acquire_async(timeout=PATIENCE_S)
        await lock.release_async()

    run(main)


def test_an_acquired_lock_outlasts_an_event_loop_that_closes_under_its_task(cluster, other):
    lock, loop = Lock(cluster, "x"), asyncio.new_event_loop()

    async def start_up():
        await lock.acquire_async()
        loop.stop()
        await loop.create_future()

    task = loop.create_task(start_up())
    task._log_destroy_pending = False
    loop.run_forever()
    loop.close()
    assert not is_free(other, 0.15)
    lock.release()


def test_a_loss_cancels_an_async_block_but_not_the_task_that_called_acquire(run, other):
    async def main(cluster):
        lock = Lock(cluster, "x")
        with pytest.raises(LeadershipLost):
            async with lock:
                evict(other)
                await asyncio.sleep(PATIENCE_S)
                pytest.fail("not cancelled")
        await lock.acquire_async()
        evict(other)
        while lock.term.is_valid:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.02)
        with pytest.raises(LeadershipLost):
            await lock.release_async()

    run(main)


@both
def test_mixing_blocking_and_async_calls_raises_and_acquires_nothing(run, other, new):
    async def main(cluster):
        lock = new(cluster, "x")
        with pytest.raises(Unsupported, match="await lock.acquire_async"):
            await lock.acquire()
        with pytest.raises(Unsupported, match="not awaited"):
            bool(lock.acquire_async())

    run(main)
    lock = new(other, "x")
    for call in (lock.acquire_async, lock.release_async):
        with pytest.raises(Unsupported, match="in blocking code"):
            call()
    assert lock.acquire(blocking=False)
    lock.release()


async def test_a_blocking_release_on_an_async_cluster_raises_and_can_be_corrected(tmp_path):
    async with incumbent.connect(tmp_path) as own:
        lock = Lock(own, "x")
        await lock.acquire_async()
        with pytest.raises(Unsupported, match="release_async"):
            lock.release()
        await lock.release_async()


@pytest.mark.slow
@pytest.mark.linux
def test_trio_gets_an_error_that_names_the_alternative(cluster):
    import trio

    def work():
        with Lock(cluster, "x") as term:
            return term.is_valid

    async def main():
        with pytest.raises(Unsupported, match=r"trio\.to_thread"):
            async with Lock(cluster, "x"):
                pass
        return await trio.to_thread.run_sync(work)

    assert trio.run(main)


PROGRAM = """
import asyncio, gc, os, sys, threading, time, incumbent
from incumbent.recipes import BackgroundCampaign, Lock
cluster = incumbent.blocking.connect(sys.argv[1], ttl=30)
"""
NEVER_RELEASED = {
    "main thread": "Lock(cluster, 'x').acquire()",
    "ended thread": "t = threading.Thread(target=Lock(cluster, 'x').acquire); t.start(); t.join()",
    "closed loop": "async def main(): await Lock(cluster, 'x').acquire_async()\nasyncio.run(main())",
}


@pytest.mark.slow
@pytest.mark.parametrize("caller", NEVER_RELEASED)
def test_a_dropped_lock_that_is_never_released_lasts_until_the_process_ends(tmp_path, other, caller):
    check = "\ngc.collect(); time.sleep(1.1); print(Lock(cluster, 'x').acquire(False))"
    code, output = programs.run(PROGRAM + NEVER_RELEASED[caller] + check, f"local://{tmp_path}")
    warnings = ["x: closing the cluster waits for a call of release()"] * (caller == "ended thread")
    assert (code, sorted(output.splitlines())) == (0, ["False", *warnings])
    assert is_free(other, PATIENCE_S)


ASYNC_NEVER_RELEASED = """
async def main():
    async with incumbent.connect(sys.argv[1], ttl=30) as own:
        print(await Lock(own, "x").acquire_async(False))
asyncio.run(main())
"""


@pytest.mark.slow
def test_closing_an_async_cluster_releases_what_its_task_has_acquired(tmp_path, other):
    assert programs.run(PROGRAM + ASYNC_NEVER_RELEASED, f"local://{tmp_path}?detect_death=no") == (
        0,
        "True\n",
    )
    assert is_free(other)


FORKED = """
lock, campaign = Lock(cluster, "x"), BackgroundCampaign(cluster.election("e")).start()
lock.acquire()
while not campaign.is_leader:
    time.sleep(0.01)
if os.fork() == 0:
    print(lock.term, lock.acquire(False), campaign.is_leader, flush=True)
    campaign.stop()
    try:
        lock.release()
    except RuntimeError:
        print("nothing to release", flush=True)
    os._exit(0)
os.wait()
print(lock.term.is_valid, campaign.is_leader)
"""


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_child_neither_holds_nor_releases_what_its_parent_has(tmp_path):
    _, output = programs.run(PROGRAM + FORKED, f"local://{tmp_path}", python=("-W", "ignore"))
    assert sorted(output.splitlines()) == [
        "None False False",
        "True True",
        "e: this process is not campaigning; call start() in it",
        "nothing to release",
    ]


MANAGERS = {
    "lock": lambda cluster: Lock(cluster, "x").try_hold(0),
    "semaphore": lambda cluster: Semaphore(cluster, "x", 1).hold(),
    "campaign": lambda cluster: cluster.election("x").campaign(),
    "try_campaign": lambda cluster: cluster.election("x").try_campaign(0),
}


@pytest.mark.parametrize("kind", MANAGERS)
def test_a_context_manager_raises_if_it_is_tested_and_warns_if_it_is_never_entered(run, kind, caplog):
    async def main(cluster):
        async with MANAGERS[kind](cluster):
            pass
        assert caplog.messages == []
        manager = MANAGERS[kind](cluster)
        with pytest.raises(Unsupported, match="holds nothing until it is entered"):
            bool(manager)

    run(main)
    gc.collect()
    (dropped,) = caplog.messages
    assert "never entered" in dropped
    assert "acquire()" in dropped


@both
@pytest.mark.parametrize(
    ("name", "fix"),
    [
        (b"report", "decode"),
        (("order", 17), "string"),
        (None, "string"),
        *((each, None) for each in ("x", 7, uuid.uuid4(), Path("a"), enum.StrEnum("Job", "a").a)),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_name_of_an_unusual_type_warns_once_and_keeps_its_lock(cluster, new, name, fix, caplog):
    near_misses._warn_once.cache_clear()
    with new(cluster, name):
        assert not new(cluster, f"{name}").acquire(blocking=False)
    assert [fix in message for message in caplog.messages] == ([True] if fix else [])


@both
@pytest.mark.parametrize(
    ("name", "fix"),
    [(object(), "attribute"), (f"job-{object()}", "attribute"), ({"a", "b"}, "sorted"), ((1, {2}), "sorted")],
    ids=lambda value: type(value).__name__,
)
def test_a_name_that_differs_between_processes_is_rejected(cluster, new, name, fix):
    with pytest.raises(InvalidInput, match=fix):
        new(cluster, name)


def test_an_election_whose_name_has_a_memory_address_can_be_read_but_not_led(cluster):
    election = cluster.election(f"worker-{object()}")
    assert election.leader() is None
    with pytest.raises(InvalidInput, match="memory address"), election.campaign():
        pytest.fail("entered")
    with pytest.raises(InvalidInput, match="memory address"):
        election.run(pytest.fail)
