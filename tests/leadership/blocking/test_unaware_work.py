"""Blocking work of `Election.run` that doesn't notice the end of its term."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

import incumbent
from incumbent import LeadershipLost, Reason
from incumbent.contrib.pytest import election_engine
from incumbent.leadership.campaign import run, stop_timer
from incumbent.recipes.blocking import LeaderValue, Ring, Sequence
from tests.leadership.blocking.test_blocking import until

__all__ = ["election_engine"]

PATIENCE_S = 10
WATCH_S = 0.1
"""A wrong interruption arrives well within this time."""


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(stop_timer, "CLAIM_S_MAX", 0.01)
    monkeypatch.setattr(stop_timer, "GRACE_PARTS", 1000)
    monkeypatch.setattr(run, "STAND_AGAIN_S_MAX", 0.05)


@pytest.fixture
def client(election_engine):
    with incumbent.Client(election_engine.url) as client:
        yield client


class Loop:
    """An existing loop, which knows no term."""

    def __init__(self, first=lambda term: None, survives=0):
        self._first = first
        self._survives = survives
        self.terms = []
        self.errors = []
        self.may_end = threading.Event()

    def __call__(self, term):
        self._first(term)
        end_s = time.monotonic() + PATIENCE_S
        while True:
            try:
                if term not in self.terms:
                    self.terms.append(term)
                while not self.may_end.is_set() and time.monotonic() < end_s:
                    time.sleep(0.002)
                return "finished"
            except LeadershipLost as error:
                self.errors.append(error)
                if len(self.errors) > self._survives:
                    raise

    @contextmanager
    def leading(self, client):
        with ThreadPoolExecutor(1) as thread:
            result = thread.submit(client.election("e").run, self)
            try:
                until(lambda: self.terms)
                yield result
            finally:
                self.may_end.set()

    def wait_for_end_of_term(self):
        until(lambda: self.terms[0]._term_state.over)  # `is_valid` would count as the work's check
        time.sleep(WATCH_S)


def evict(client):
    operations = client.election("e").operations
    operations.evict(operations.candidates()[0].candidate, force=True)


LOSSES = {
    "pause": lambda engine, client: engine.pass_time(60),
    "session": lambda engine, client: engine.end_leases(),
    "eviction": lambda engine, client: evict(client),
}
each_loss = pytest.mark.parametrize("lose", LOSSES.values(), ids=LOSSES)


@each_loss
def test_work_that_never_checks_is_interrupted_and_runs_again(election_engine, client, lose, caplog):
    work = Loop()
    with work.leading(client) as result:
        lose(election_engine, client)
        until(lambda: len(work.terms) == 2)
    assert result.result() == "finished"
    assert "term.check()" in str(work.errors[0])
    assert "never checks its term" in caplog.text


@pytest.mark.parametrize(
    "use", [repr, lambda term: term.token, lambda term: term.beat(), lambda term: term.handover_requested]
)
def test_a_use_that_cannot_show_a_loss_is_no_check(election_engine, client, use):
    work = Loop(use)
    with work.leading(client):
        election_engine.pass_time(60)
        until(lambda: len(work.terms) == 2)
    assert work.errors


@pytest.mark.parametrize("recipe", ["value", "sequence"])
def test_a_call_of_a_recipe_is_no_check(election_engine, client, recipe):
    value = LeaderValue(client, "e", "address")
    numbers = Sequence(client, "e", "ids")
    work = Loop(numbers.next if recipe == "sequence" else lambda term: value.set(term, b"here"))
    with work.leading(client):
        election_engine.pass_time(60)
        until(lambda: len(work.terms) == 2)
    assert work.errors


def test_a_ring_coordinators_work_is_interrupted_too(election_engine, client):
    work = Loop()
    with ThreadPoolExecutor(1) as thread:
        thread.submit(Ring(client, "ring", node="a").serve, work)
        try:
            until(lambda: work.terms)
            election_engine.pass_time(60)
            until(lambda: len(work.terms) == 2)
        finally:
            work.may_end.set()
            client.close()
    assert work.errors


def test_work_that_catches_the_exception_gets_it_again(election_engine, client):
    work = Loop(survives=2)
    with work.leading(client):
        election_engine.pass_time(60)
        until(lambda: len(work.terms) == 2)
    assert len(work.errors) >= 3


def test_work_that_returns_after_the_exception_runs_again(election_engine, client):
    loop = Loop()

    def work(term):
        with suppress(LeadershipLost):
            return loop(term)
        return "stopped"

    with ThreadPoolExecutor(1) as thread:
        result = thread.submit(client.election("e").run, work)
        until(lambda: loop.terms)
        election_engine.pass_time(60)
        until(lambda: loop.errors)
        loop.may_end.set()
    assert result.result() == "finished"


CHECKS = {
    "check": lambda term: term.check(),
    "is_valid": lambda term: term.is_valid,
    "remaining": lambda term: term.remaining(),
    "guard": lambda term: term.guard().__enter__(),
    "state": lambda term: term.state,
    "reason": lambda term: term.reason,
}


@pytest.mark.parametrize("check", CHECKS.values(), ids=CHECKS)
def test_work_that_has_checked_is_never_interrupted_and_its_run_raises(election_engine, client, check):
    work = Loop(check)
    with work.leading(client) as result:
        election_engine.pass_time(60)
        work.wait_for_end_of_term()
    with pytest.raises(LeadershipLost, match="finished without noticing"):
        result.result()
    assert (len(work.terms), work.errors) == (1, [])


def resign(client):
    threading.Thread(target=client.election("e").resign, daemon=True).start()


@pytest.mark.parametrize("end", [resign, lambda client: threading.Thread(target=client.close).start()])
def test_work_may_finish_while_its_lease_keeps_others_out(client, end):
    work = Loop()
    with work.leading(client) as result:
        end(client)
        work.wait_for_end_of_term()
    assert result.result() == "finished"
    assert (len(work.terms), work.errors) == (1, [])


@each_loss
def test_work_is_interrupted_if_its_lease_ends_after_a_resignation(election_engine, client, lose):
    work = Loop()
    with work.leading(client):
        resign(client)
        work.wait_for_end_of_term()
        lose(election_engine, client)
        until(lambda: work.errors)
    assert work.errors[0].reason is Reason.RESIGNED


@each_loss
def test_run_raises_if_the_lease_ends_unnoticed_after_a_resignation(election_engine, client, lose):
    work = Loop(CHECKS["check"])
    with work.leading(client) as result:
        resign(client)
        work.wait_for_end_of_term()
        lose(election_engine, client)
    with pytest.raises(LeadershipLost, match="finished without noticing"):
        result.result()
