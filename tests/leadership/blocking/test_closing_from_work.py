"""`close` doesn't wait for its own caller, and still waits for other threads."""

import signal
import threading
from contextlib import asynccontextmanager, contextmanager, suppress

import pytest

from incumbent import Client, EngineUnavailable, LeadershipLost, Reason
from incumbent.leadership import connect
from incumbent.leadership.blocking.connection import open_connections
from tests.guardian.harness import PATIENCE_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(60)]


@pytest.fixture
def other(tmp_path):
    with Client(tmp_path) as client:
        yield client


@pytest.fixture
def client(tmp_path, other, monkeypatch):
    monkeypatch.setattr(connect, "DRAIN_S_MAX", 3600)  # waiting for itself would never end
    before = open_connections()
    client = Client(tmp_path)
    yield client
    client.close()
    wait_until(lambda: set(open_connections()) <= set(before), "the client disconnects after its work")


def is_taken(other, name):
    with other.election(name).try_campaign(0) as term:
        return term is None


@pytest.mark.parametrize("name", ["e", "schedule/s"])
def test_a_job_that_closes_its_client_loses_its_term_but_keeps_others_out(client, other, name):
    seen = []

    def work(*arguments):
        client.close()
        seen.extend([arguments[-1].reason, is_taken(other, name)])

    runner = client.election(name) if name == "e" else client.schedule("s", every=0.01)
    with pytest.raises(LeadershipLost, match="closed"):
        runner.run(work)
    assert seen == [Reason.CLOSED, True]
    with other.election(name).campaign(timeout=PATIENCE_S):
        pass


def test_a_thread_of_the_work_can_close_the_client(client):
    def close(term):
        with term.in_this_thread():
            client.close()

    def work(term):
        thread = threading.Thread(target=close, args=[term])
        thread.start()
        wait_until(lambda: term.reason, "the term has ended")
        threads.append(thread)

    threads = []
    with pytest.raises(LeadershipLost, match="closed"):
        client.election("e").run(work)
    threads[0].join()


@pytest.mark.linux
@pytest.mark.parametrize("caller", ["start", "signal handler", "stop"])
def test_a_service_is_stopped_after_its_own_thread_has_closed_the_client(client, other, caller):
    events = []

    def interrupt():
        wait_until(lambda: events, "it has started")
        if caller == "signal handler":
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        elif caller == "stop":
            other.election("e").operations.resign()

    @contextmanager
    def service(_):
        if caller == "start":
            client.close()
        events.append("started")
        thread.start()
        yield
        client.close()
        events.append(is_taken(other, "e"))

    thread = threading.Thread(target=interrupt)
    previous = signal.signal(signal.SIGUSR1, lambda *_: client.close())
    try:
        with pytest.raises((LeadershipLost, EngineUnavailable), match="closed"):
            client.election("e").run(service)
    finally:
        thread.join()
        signal.signal(signal.SIGUSR1, previous)
    assert events == ["started", True]


def test_an_async_service_can_close_the_client_while_it_stops(client, other):
    events = []
    resigning = threading.Thread(target=other.election("e").operations.resign)

    @asynccontextmanager
    async def service(_):
        resigning.start()
        yield
        await client.close_async()
        events.append("stopped")

    with pytest.raises((LeadershipLost, EngineUnavailable), match="closed"):
        client.election("e").run(service)
    resigning.join()
    assert events == ["stopped"]


def test_a_job_that_closes_its_client_waits_for_the_block_of_another_thread(client):
    events = []

    def hold():
        with suppress(LeadershipLost), client.lock("x") as term:
            events.append("held")
            wait_until(lambda: term.reason, "the term has ended")
            threading.Event().wait(0.2)
            events.append("left")

    def work(_):
        thread.start()
        wait_until(lambda: events, "the lock is held")
        client.close()
        events.append("closed")

    thread = threading.Thread(target=hold)
    client.election("e").run(work)
    thread.join()
    assert events == ["held", "left", "closed"]


async def test_an_async_job_that_closes_its_client_ends_the_schedule_and_records_no_further_run(
    client, other
):
    ticks = []

    async def job(tick, _):
        ticks.append(tick.at)
        await client.close_async()

    with pytest.raises(LeadershipLost):
        await client.schedule("s", every=0.01).run_async(job)
    assert [(await other.schedule("s", every=0.01).last_async()).at] == ticks
