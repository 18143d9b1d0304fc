"""Every predicate that looks into Multi-Paxos or ZAB is shown a history that breaks it, and the good one beside it."""

from collections.abc import Callable
from typing import cast

import msgspec
import pytest

from incumbent.consensus.api import CommittedEntry, DurableRecord, Envelope, LogEntry, Membership
from incumbent.consensus.paxos.messages import Accepted, AcceptorState, Prepare, Promise
from incumbent.consensus.paxos.values import write_tag
from incumbent.consensus.zab.messages import Ack, AckEpoch, Epochs, NewEpoch
from incumbent.errors import InvariantViolated
from incumbent.ids import Index, NodeId, Term
from incumbent.sim.common_predicates import WorldPredicates
from incumbent.sim.voter import SimVoter
from tests.sim.test_common_predicates import ABC, A, B, Standing


class Course:
    """What voters of one protocol write, send and apply."""

    def __init__(self, protocol: str, *, bad: bool) -> None:
        self.bad = bad
        self.voters = {name: Standing(name) for name in ABC.voters}
        self.predicates = WorldPredicates(
            cast("dict[NodeId, SimVoter]", self.voters), Membership(ABC.voters), protocol
        )

    def stores(self, name: NodeId, *entries: LogEntry, hard: msgspec.Struct | None = None) -> None:
        record = DurableRecord(None if hard is None else msgspec.msgpack.encode(hard), entries=entries)
        self.voters[name].disk.apply(record)
        for predicate in self.predicates.durable:
            predicate.durable(cast("SimVoter", self.voters[name]), record)

    def sends(self, name: NodeId, to: NodeId, message: object) -> None:
        for predicate in self.predicates.sending:
            predicate.sending(cast("SimVoter", self.voters[name]), Envelope(to, message))

    def applies(self, name: NodeId, entry: LogEntry) -> None:
        for predicate in self.predicates.delivered:
            predicate.delivered(
                cast("SimVoter", self.voters[name]), [CommittedEntry(entry.index, entry.term, entry.data)]
            )


def value(data: bytes, ballot: int, *, index: int = 1, term: int = 2) -> LogEntry:
    return LogEntry(Index(index), Term(term), data, write_tag(Term(ballot), Term(0)))


def entry(index: int, epoch: int) -> LogEntry:
    return LogEntry(Index(index), Term(epoch), b"x")


# --- Multi-Paxos ---------------------------------------------------------------------------------------------------------


def a_ballot_is_promised_twice(course: Course) -> None:
    course.stores(A, hard=AcceptorState(Term(4), A))
    course.stores(A, hard=AcceptorState(Term(4), B if course.bad else A))


def a_promise_is_taken_back(course: Course) -> None:
    course.stores(A, hard=AcceptorState(Term(4), A))
    course.stores(A, hard=AcceptorState(Term(2 if course.bad else 6), A))


def a_proposer_prepares_too_early(course: Course) -> None:
    course.stores(A, hard=AcceptorState(Term(2), B if course.bad else A))
    course.sends(A, B, Prepare(Term(2), Index(1)))


def a_promise_leaves_too_early(course: Course) -> None:
    course.stores(A, hard=AcceptorState(Term(2 if course.bad else 4), B))
    course.sends(A, B, Promise(Term(4), Index(1), (), Index(0), Index(0)))


def a_value_is_accepted_too_early(course: Course) -> None:
    course.stores(A, value(b"x", 2 if course.bad else 4), hard=AcceptorState(Term(4), B))
    course.sends(A, B, Accepted(Term(4), Index(1), complete=True, sequence=1))


def a_ballot_has_two_values(course: Course) -> None:
    course.stores(A, value(b"x", 2))
    course.stores(B, value(b"y" if course.bad else b"x", 2))


def a_chosen_value_is_replaced(course: Course) -> None:
    course.stores(A, value(b"x", 2))
    course.stores(B, value(b"x", 2))
    course.applies(A, value(b"x", 2))
    course.stores(B, value(b"y" if course.bad else b"x", 4))


def another_value_was_accepted_before_the_choice_is_known(course: Course) -> None:
    course.stores(A, value(b"x", 2))
    course.stores(B, value(b"x", 2))
    course.stores(NodeId("c"), value(b"y" if course.bad else b"x", 4))
    course.applies(A, value(b"x", 2))


# --- ZAB -----------------------------------------------------------------------------------------------------------------


def an_epoch_falls(course: Course) -> None:
    course.stores(A, hard=Epochs(Term(3), B, Term(3)))
    course.stores(A, hard=Epochs(Term(4), B, Term(2 if course.bad else 3)))


def an_epoch_is_announced_too_early(course: Course) -> None:
    course.stores(A, hard=Epochs(Term(2 if course.bad else 3), A, Term(0)))
    course.sends(A, B, NewEpoch(Term(3)))


def an_epoch_is_accepted_too_early(course: Course) -> None:
    course.stores(A, hard=Epochs(Term(3), A if course.bad else B, Term(0)))
    course.sends(A, B, AckEpoch(Term(3), 7, Term(0), Term(0), Index(0)))


def a_history_is_told_that_is_not_there(course: Course) -> None:
    course.stores(A, entry(1, 2), hard=Epochs(Term(3), B, Term(2)))
    told = AckEpoch(Term(3), 7, Term(2), Term(2), Index(1))
    if not course.bad:
        course.sends(A, B, told)
    course.stores(A, entry(1, 1))  # the leader replaces it
    course.sends(A, B, told)


def a_history_is_acknowledged_too_early(course: Course) -> None:
    course.stores(A, entry(1, 2), hard=Epochs(Term(3), B, Term(2)))
    course.sends(A, B, Ack(Term(3), 7, Index(2 if course.bad else 1), Term(2)))


def an_epoch_is_not_current_yet(course: Course) -> None:
    course.stores(A, entry(1, 3), hard=Epochs(Term(3), B, Term(2 if course.bad else 3)))
    course.sends(A, B, Ack(Term(3), 7, Index(1), Term(3)))


BROKEN: dict[Callable[[Course], None], tuple[str, str]] = {
    a_ballot_is_promised_twice: ("paxos", "promises"),
    a_promise_is_taken_back: ("paxos", "promises"),
    a_proposer_prepares_too_early: ("paxos", "durable_before_send"),
    a_promise_leaves_too_early: ("paxos", "durable_before_send"),
    a_value_is_accepted_too_early: ("paxos", "durable_before_send"),
    a_ballot_has_two_values: ("paxos", "one_value"),
    a_chosen_value_is_replaced: ("paxos", "chosen_stays"),
    another_value_was_accepted_before_the_choice_is_known: ("paxos", "chosen_stays"),
    an_epoch_falls: ("zab", "epochs"),
    an_epoch_is_announced_too_early: ("zab", "durable_before_send"),
    an_epoch_is_accepted_too_early: ("zab", "durable_before_send"),
    a_history_is_told_that_is_not_there: ("zab", "durable_before_send"),
    a_history_is_acknowledged_too_early: ("zab", "durable_before_send"),
    an_epoch_is_not_current_yet: ("zab", "durable_before_send"),
}


@pytest.mark.parametrize("tell", BROKEN)
def test_a_bad_course_is_seen_and_the_good_one_is_not(tell: Callable[[Course], None]) -> None:
    """P51."""
    protocol, says = BROKEN[tell]
    tell(Course(protocol, bad=False))
    with pytest.raises(InvariantViolated, match=says):
        tell(Course(protocol, bad=True))
