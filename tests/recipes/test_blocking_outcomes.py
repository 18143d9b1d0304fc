"""The outcomes of a schedule's blocking jobs, and `on_error` on a lifespan."""

import asyncio
import threading
import time
from contextlib import contextmanager, suppress

import pytest

import incumbent
from incumbent.contrib.fastapi import schedule_lifespan
from incumbent.recipes import blocking
from tests.contrib.differential import until
from tests.releases.processes import background

pytestmark = pytest.mark.slow


@pytest.fixture
def client(tmp_path):
    with incumbent.Client(tmp_path) as client:
        yield client


@contextmanager
def running(url, job, **options):
    """The job's only tick is due immediately."""
    now = iter([0])

    def run():
        with suppress(incumbent.IncumbentError):
            schedule.run(job)

    with incumbent.Client(url) as client:
        schedule = blocking.Schedule(client, "s", every=100, wall=lambda: next(now, 100), **options)
        thread = threading.Thread(target=run)
        thread.start()
        yield thread
    thread.join()


def outcomes(client):
    return [(job.outcome, job.error) for job in client.election("schedule/s").operations.jobs()]


@pytest.mark.parametrize(
    ("checks", "expected"), [(False, ("succeeded", None)), (True, ("interrupted", "resigned"))]
)
def test_a_job_that_returns_after_its_term_has_succeeded_unless_it_noticed(
    client, tmp_path, checks, expected
):
    began, released = threading.Event(), threading.Event()

    def job(_, term):
        began.set()
        released.wait(30)
        if checks:
            assert not term.is_valid

    with running(tmp_path, job):
        began.wait(30)
        resigning = threading.Thread(target=client.election("schedule/s").operations.resign)
        resigning.start()
        until(lambda: not client.election("schedule/s").leader())
        assert outcomes(client) == [("running", None)]
        released.set()
        resigning.join()
        until(lambda: outcomes(client) == [expected])


@pytest.mark.parametrize("error", [StopIteration, asyncio.CancelledError, KeyError])
def test_with_on_error_log_any_ordinary_exception_of_a_thread_is_a_failure(client, tmp_path, error, caplog):
    def job(*_):
        raise error

    with running(tmp_path, job, on_error="log") as thread:
        until(lambda: outcomes(client) == [("failed", error.__name__)])
        assert thread.is_alive()
        assert len(client.election("schedule/s").operations.history()) == 1
    assert "raise error" in caplog.text


def test_with_on_error_log_an_exit_still_ends_the_schedule(client):
    def job(*_):
        raise SystemExit(3)

    with pytest.raises(SystemExit):
        client.schedule("s", every=0.1, on_error="log").run(job)
    until(lambda: outcomes(client) == [("failed", "exit code 3")])


async def test_with_on_error_log_on_stuck_still_reaches_an_async_job_that_blocks_its_loop(client):
    async def job(*_):
        while True:
            time.sleep(0.01)

    schedule = client.schedule(
        "s",
        at=lambda after: min(at for at in (due, due + 3600) if at > after),
        ttl=2,
        progress_timeout=0.2,
        on_stuck="raise",
        on_error="log",
    )
    due = time.time() + 3
    async with background(schedule.run_async(job)) as task:
        await asyncio.to_thread(until, lambda: outcomes(client) == [("interrupted", "stuck")])
        assert not task.done()


async def test_a_lifespan_with_on_error_log_keeps_its_term(client):
    terms = asyncio.Queue()

    async def job(_, term):
        terms.put_nowait(term)
        raise KeyError

    with pytest.raises(incumbent.InvalidInput, match="on_error"):
        schedule_lifespan(client, "s", job, every=0.1, on_error="ignore")
    async with schedule_lifespan(client, "s", job, every=0.1, on_error="log")(None):
        assert await terms.get() is await terms.get()
