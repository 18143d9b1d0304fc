"""`close` ends the terms, but a block that is still running keeps its lock."""

import gc
import threading
import time
from contextlib import ExitStack, suppress
from unittest.mock import patch

import pytest

from incumbent import blocking
from incumbent.errors import EngineUnavailable, LeadershipLost
from incumbent.leadership import connect
from incumbent.leadership.blocking.connection import open_connections
from incumbent.recipes import Lock, Semaphore
from incumbent.system.portal import Job
from tests.engines import programs
from tests.guardian.harness import PATIENCE_S, wait_until

pytestmark = pytest.mark.slow
TTL_S = 3.0


@pytest.fixture
def url(tmp_path):
    return f"local://{tmp_path}?detect_death=no"


@pytest.fixture
def other(url):
    with blocking.connect(url, ttl=30, guardian=False) as cluster:
        yield cluster


@pytest.fixture
def cluster(url, other):
    before = open_connections()
    cluster = blocking.connect(url, ttl=TTL_S, guardian=False)
    yield cluster
    cluster.close()
    wait_until(lambda: set(open_connections()) <= set(before), "the cluster disconnects after its last block")


def is_free(lock, within_s):
    with lock.try_hold(within_s) as held:
        return held is not None


@pytest.mark.parametrize("new", [Lock, lambda *names: Semaphore(*names, 1)], ids=["lock", "semaphore"])
def test_a_block_whose_own_thread_closes_the_cluster_keeps_its_lock(cluster, other, new, caplog):
    """P39: as when a signal handler calls it."""
    with new(cluster, "x") as held:
        began_s = time.monotonic()
        cluster.close()
        assert time.monotonic() - began_s < connect.DRAIN_S_MAX
        assert not getattr(held, "term", held).is_valid
        assert not is_free(new(other, "x"), TTL_S + 2)
    assert is_free(new(other, "x"), PATIENCE_S)
    assert not caplog.messages


def test_a_block_in_an_exit_stack_keeps_its_lock_and_one_that_nobody_can_leave_does_not(
    cluster, other, caplog
):
    with ExitStack() as stack:
        stack.enter_context(Lock(cluster, "x").hold())
        Lock(cluster, "y").hold().__enter__()
        cluster.close()
        assert is_free(Lock(other, "y"), PATIENCE_S)
        assert not is_free(Lock(other, "x"), 0.5)
    assert is_free(Lock(other, "x"), PATIENCE_S)
    assert caplog.text.count("stays held until its block is left") == 1


def test_a_generator_that_is_dropped_after_close_releases_its_lock(cluster, other):
    def stream(cycle):
        with Lock(cluster, "x"):
            yield

    cycle = []
    cycle.append(stream(cycle))
    next(cycle[0])
    cluster.close()
    gc.disable()
    try:
        del cycle
        assert is_free(Lock(other, "x"), 60)
    finally:
        gc.enable()


def test_a_block_keeps_its_lock_if_the_wait_of_close_is_interrupted(cluster, other):
    inside, done = threading.Event(), threading.Event()

    def work():
        with suppress(LeadershipLost), Lock(cluster, "x"):
            inside.set()
            done.wait()

    (thread := threading.Thread(target=work)).start()
    try:
        assert inside.wait(PATIENCE_S)
        with patch.object(Job, "wait", side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt):
            cluster.close()
        assert not is_free(Lock(other, "x"), TTL_S + 2)
    finally:
        done.set()
        thread.join()
    assert is_free(Lock(other, "x"), PATIENCE_S)


@pytest.mark.parametrize("form", ["block", "run"])
def test_work_in_another_thread_keeps_its_place_after_close_has_returned(cluster, other, form, monkeypatch):
    """P39."""
    monkeypatch.setattr(connect, "DRAIN_S_MAX", 0.05)
    inside, done, errors = threading.Event(), threading.Event(), []

    def work(_):
        inside.set()
        done.wait()

    def lead():
        with suppress(LeadershipLost, EngineUnavailable):
            if form == "run":
                cluster.election("e").run(work)
            with cluster.election("e").campaign() as term:
                work(term)

    def observe():
        try:
            list(cluster.election("e").observe())
        except EngineUnavailable as error:
            errors.append(error)

    leader, observer = threading.Thread(target=lead), threading.Thread(target=observe)
    leader.start(), observer.start()
    try:
        assert inside.wait(PATIENCE_S)
        cluster.close()
        observer.join(PATIENCE_S)
        assert errors
        with other.election("e").try_campaign(TTL_S + 2) as term:
            assert term is None
    finally:
        done.set()
        leader.join()
    with other.election("e").try_campaign(PATIENCE_S) as term:
        assert term is not None


HANDLER = """
import signal, sys, incumbent
from incumbent.recipes import Lock
cluster = incumbent.blocking.connect(sys.argv[1], ttl=600, guardian=False)
signal.signal(signal.SIGTERM, lambda *_: cluster.close())
hold = Lock(cluster, "x").hold()
hold.__enter__()
signal.raise_signal(signal.SIGTERM)
with incumbent.blocking.connect(sys.argv[1], guardian=False) as other:
    print(Lock(other, "x").locked())
if sys.argv[2] == "leaves":
    hold.__exit__(None, None, None)
"""


@pytest.mark.linux
@pytest.mark.parametrize("then", ["leaves", "exits"])
def test_a_program_that_closed_in_a_signal_handler_releases_its_lock_when_it_exits(url, other, then):
    code, output = programs.run(HANDLER, url, then)
    assert code == 0
    assert sorted(output.splitlines()) == [
        "True",
        "lock/x: the cluster is closed, but this stays held until its block is left",
    ]
    assert is_free(Lock(other, "x"), 0)


ASYNC = """
import asyncio, sys, threading, incumbent
async def main():
    def work(term):
        with term.in_this_thread():
            inside.set()
            threading.Event().wait()
    async with incumbent.connect(sys.argv[1], guardian=False) as cluster:
        async with cluster.election("e").campaign() as term:
            inside = threading.Event()
            threading.Thread(target=work, args=(term,), daemon=True).start()
            inside.wait()
asyncio.run(main())
"""


def test_an_event_loop_can_end_while_a_closed_cluster_still_waits_for_a_thread(url):
    code, output = programs.run(ASYNC, url)
    assert code == 0
    assert "a thread is still working" in output
    assert not any(each in output for each in ("Traceback", "pending", "Warning")), output
