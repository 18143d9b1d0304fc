"""The progress rule holds while one job hangs: the others run again in time after each fault."""

import threading
import time

import pytest

import incumbent.blocking
from incumbent.check.history import HistoryEvent
from incumbent.check.history import HistoryEventKind as Kind
from incumbent.check.progress import progress_bound_ns, stalls
from incumbent.contrib.pytest import election_engine
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new

__all__ = ["election_engine", "new"]
pytestmark = pytest.mark.slow

BOUND_NS = progress_bound_ns(0, 0)  # the test moves the clock past the TTL, and the election is fenced


class History:
    def __init__(self):
        self.events = []

    def note(self, kind, process=""):
        self.events.append(HistoryEvent(kind, time.monotonic_ns(), 0, "jobs", process=process))

    def add(self, scheduler, process):
        scheduler.add_job(self.note, "interval", [Kind.ACTING, process], id="often", seconds=0.05)
        self.note(Kind.AVAILABLE, process)
        return scheduler

    def check_that_work_follows(self, process):
        """Wait for a run in that process, or for the rule's bound, and apply the rule."""
        self.note(Kind.RECOVERED)
        seen, end_ns = len(self.events), time.monotonic_ns() + BOUND_NS
        until(
            lambda: (
                [each.process for each in self.events[seen:]].count(process) > 1
                or time.monotonic_ns() > end_ns
            )
        )
        self.note(Kind.UNAVAILABLE, process)
        events = sorted(self.events, key=lambda event: event.time_ns)
        assert max(stall.duration_ns for stall in stalls(events)["jobs"]) < BOUND_NS


@pytest.fixture
def hang(new):
    """Starts a job that hangs until the test ends, or calls the returned function."""
    began, end = threading.Event(), threading.Event()

    def start(scheduler):
        scheduler.add_job(lambda: (began.set(), end.wait()), id="export")
        assert began.wait(30)
        return end.set

    yield start
    end.set()


def test_leader_campaigns_again_after_a_lost_lease(new, hang, election_engine, caplog):
    history = History()
    hang(leading(history.add(new(handover_timeout="1h"), "one")))
    history.note(Kind.OUTAGE)
    with election_engine.cut_off():
        election_engine.pass_time(60)
    history.check_that_work_follows("one")
    assert "still running, and may overlap with the next leader's runs: export" in caplog.text
    assert "the tick of export" not in caplog.text  # it isn't lost


@pytest.mark.parametrize("cause", ["resign", "handover", "pause", "shutdown"])
def test_standby_takes_over_from_a_leader_with_a_hung_job(new, hang, election_engine, caplog, cause):
    history = History()
    one = leading(history.add(new(handover_timeout=0.1), "one"))
    release = hang(one)
    history.add(new(), "two").start()
    with incumbent.blocking.connect(election_engine.url) as operator:
        operations = operator.election("jobs").operations
        causes = {
            "resign": operations.resign,
            "handover": lambda: operations.handover(warm_s=30, drain_s=30),
            "pause": one.pause,
            "shutdown": one.shutdown,
        }
        thread = threading.Thread(target=causes[cause])
        thread.start()
        try:
            history.check_that_work_follows("two")
        finally:
            release()
            thread.join()
    assert "waiting up to 0.1 s for running jobs before the handover: export" in caplog.text


def test_job_keeps_its_term_while_the_handover_waits(new, hang, caplog):
    one = leading(new(handover_timeout="1h"))
    hang(one)
    one.shutdown(wait=False)
    until(lambda: "waiting up to" in caplog.text)
    assert one.term.is_valid
