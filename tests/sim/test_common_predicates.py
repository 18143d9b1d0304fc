"""Every predicate that holds for all protocols is shown a history that breaks it, and the good one beside it."""

from collections.abc import Callable
from typing import cast

import pytest

from incumbent.consensus.api import CommittedEntry, DurableRecord, LogEntry, Membership, ReplicaSummary, Role
from incumbent.consensus.protocols import PROTOCOLS
from incumbent.errors import InvariantViolated
from incumbent.ids import Index, NodeId, Term
from incumbent.sim.common_predicates import WorldPredicates
from incumbent.sim.disk import SimDisk
from incumbent.sim.run import run
from incumbent.sim.run_config import RunConfig
from incumbent.sim.voter import SimVoter

A, B, C = (NodeId(name) for name in "abc")
ABC = Membership(frozenset((A, B, C)))


class Standing:
    """What predicates may look at of a voter."""

    def __init__(self, me: NodeId) -> None:
        self.me = me
        self.disk = SimDisk()
        self.node = self.machine = self
        self.revision = 1
        self.summary = ReplicaSummary(Term(1), Role.FOLLOWER, None, Index(0), Index(0), Index(0), ABC)


class Course:
    def __init__(self, *, bad: bool) -> None:
        self.bad = bad
        self.voters = {name: Standing(name) for name in (A, B, C)}
        self.predicates = WorldPredicates(cast("dict[NodeId, SimVoter]", self.voters), ABC, "another")

    def stores(self, *names: NodeId, index: int = 1, term: int = 1, data: bytes = b"x") -> None:
        for name in names:
            entry = LogEntry(Index(index), Term(term), data)
            self.voters[name].disk.apply(DurableRecord(entries=[entry]))

    def applies(self, name: NodeId, index: int = 1, term: int = 1, data: bytes | None = b"x") -> None:
        voter = self.voters[name]
        voter.summary = voter.summary._replace(applied=Index(index))
        for predicate in self.predicates.delivered:
            predicate.delivered(cast("SimVoter", voter), [CommittedEntry(Index(index), Term(term), data)])

    def serves(self, name: NodeId, term: int) -> None:
        for predicate in self.predicates.serves:
            predicate.serves(cast("SimVoter", self.voters[name]), Term(term))

    def starts(self, name: NodeId, term: int) -> None:
        voter = self.voters[name]
        for predicate in self.predicates.started:
            predicate.started(cast("SimVoter", voter), voter.summary._replace(term=Term(term)))


def two_serve(course: Course) -> None:
    course.serves(A, 2)
    course.serves(B, 2 if course.bad else 3)


def a_term_falls(course: Course) -> None:
    course.serves(A, 5)
    course.starts(A, 4 if course.bad else 5)


def two_machines_differ(course: Course) -> None:
    course.stores(A, B)
    course.applies(A)
    course.applies(B, data=b"y" if course.bad else b"x")


def a_fenced_value_keeps_its_term(course: Course) -> None:
    """Slot 2 has a value of term 1 behind an entry of term 3."""
    course.stores(A, B, term=3)
    course.stores(A, B, index=2)
    course.applies(A, term=3)
    course.applies(A, index=2, term=1 if course.bad else 3, data=None)


def a_gap(course: Course) -> None:
    for index in (1, 2, 3):
        course.stores(A, B, index=index)
    course.applies(A)
    course.applies(A, index=3 if course.bad else 2)


def equal_entries_unequal_state(course: Course) -> None:
    course.stores(A, B)
    course.applies(A)
    course.voters[B].revision = 2 if course.bad else 1
    course.applies(B)


def applied_before_it_is_durable(course: Course) -> None:
    course.stores(B, C) if course.bad else course.stores(A, B)
    course.applies(A)


def no_majority_has_it(course: Course) -> None:
    course.stores(A)
    course.stores(B, data=b"y" if course.bad else b"x")
    course.applies(A)


def a_leader_lacks_what_is_committed(course: Course) -> None:
    course.stores(A, B)
    course.applies(A)
    if not course.bad:
        course.applies(B)
    course.serves(B, 2)


BROKEN: dict[str, tuple[Callable[[Course], None], str]] = {
    "two voters serve a term": (two_serve, "one_serves"),
    "the term falls at a restart": (a_term_falls, "one_serves"),
    "two machines differ": (two_machines_differ, "same_entries"),
    "a fenced value keeps its term": (a_fenced_value_keeps_its_term, "same_entries"),
    "a gap": (a_gap, "same_entries"),
    "equal entries, unequal state": (equal_entries_unequal_state, "same_entries"),
    "applied before it is durable": (applied_before_it_is_durable, "quorum_holds"),
    "no majority has it": (no_majority_has_it, "quorum_holds"),
    "a leader lacks what is committed": (a_leader_lacks_what_is_committed, "leader_has_all"),
}


@pytest.mark.parametrize("name", BROKEN)
def test_a_bad_course_is_seen_and_the_good_one_is_not(name: str) -> None:
    tell, says = BROKEN[name]
    tell(Course(bad=False))
    with pytest.raises(InvariantViolated, match=says):
        tell(Course(bad=True))


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_each_protocol_runs_with_faults(protocol: str) -> None:
    """The judge, the demand for progress and these predicates hold for each."""
    for seed in range(3):
        assert run(RunConfig(seed=seed, nodes=3, events=2_000, protocol=protocol)).committed > 0


def test_the_simulator_runs_whatever_the_table_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Under another name, nothing looks into Raft's messages."""
    monkeypatch.setitem(PROTOCOLS, "second", PROTOCOLS["raft"])
    first, second = (run(RunConfig(seed=5, events=2_000, protocol=name)) for name in ("raft", "second"))
    assert first.digest == second.digest
    assert "--protocol second" in second.config.command()
