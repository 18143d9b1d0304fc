"""A tick begins at most once, whichever leader asks, and the next leader reports the one that may be lost."""

from __future__ import annotations

import time
from collections.abc import Callable

from incumbent.contrib.job_leader import LOOK_S, JobLeader
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import JOBS_MAX
from incumbent.testing.memory import MemoryEngine

__all__ = ["election_engine"]


def until(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.005)


def elected(engine: MemoryEngine) -> JobLeader:
    leader = JobLeader(engine.url, "jobs", ttl=1, fenced=True)
    leader.start()
    until(lambda: leader.term is not None)
    return leader


def test_a_tick_begins_once_over_all_leaders(election_engine: MemoryEngine, caplog) -> None:
    """P78."""
    one = elected(election_engine)
    assert [one.begin("a", at) for at in (5.0, 5.0, 4.0, 6.0)] == [True, False, False, True]
    assert one.begin("b", 5.0)
    one.done("b")
    one.close()
    assert not one.begin("a", 7.0)
    two = elected(election_engine)
    assert (two.last("a"), two.last("b"), two.last("c")) == (6.0, 5.0, None)
    assert [two.begin("a", at) for at in (6.0, 7.0)] == [False, True]
    two.close()
    assert [record.getMessage() for record in caplog.records if "may be lost" in record.getMessage()] == [
        "jobs: the tick of a at 6.0 may be lost: its leader ended"
    ]


def test_a_tick_that_cannot_be_recorded_does_not_begin(election_engine: MemoryEngine) -> None:
    leader = elected(election_engine)
    with election_engine.cut_off():
        assert leader.term is not None
        assert leader.term.is_valid
        assert not leader.begin("a", 5.0)
    leader.close()


def test_the_record_keeps_the_jobs_that_ran_last(election_engine: MemoryEngine) -> None:
    leader = elected(election_engine)
    assert leader.begin_all({f"old-{number}": 1.0 for number in range(JOBS_MAX)})
    assert leader.begin("new", 5.0)
    assert len(leader._record.last) == JOBS_MAX
    assert (leader.last("new"), leader.last("old-0"), leader.last("old-1")) == (5.0, None, 1.0)
    leader.close()


def test_it_can_be_closed_in_the_middle_of_a_step(election_engine: MemoryEngine) -> None:
    """As by a signal's handler. Its thread may wait for the end of that step."""
    leader = elected(election_engine)
    began_s = time.monotonic()
    with leader.acting():
        time.sleep(1.5 * LOOK_S)
        leader.close()
    assert time.monotonic() - began_s < 20
