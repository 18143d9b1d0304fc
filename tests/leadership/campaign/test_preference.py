"""The rules of preference, as tables: lead, wait, or make room."""

from itertools import permutations
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from incumbent.engines.api import Entry, Roster
from incumbent.errors import InvalidInput
from incumbent.leadership.campaign.preference import (
    YIELDS_MAX,
    KeepPlace,
    Lead,
    Preference,
    Yield,
    decide_as_first,
    decide_as_leader,
    decide_as_waiting,
    successor_of,
)
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.results import ResultCode
from incumbent.leadership.state.control import Control, Paused, Successor
from incumbent.leadership.state.member_value import PRIORITY_MAX, CandidateInfo, member_value
from incumbent.leadership.state.queue import DecisionReason, QueueEntry, obstacle, queue_of

PAUSED = Control(paused=Paused())
NOTHING = Control()


def queue(*standings: tuple[str, CandidateInfo | None]) -> tuple[QueueEntry, ...]:
    return tuple(
        QueueEntry(f"m{order}", order, name, info, b"") for order, (name, info) in enumerate(standings, 1)
    )


def of(*priorities: int) -> tuple[QueueEntry, ...]:
    """Candidates a, b, c, … with these priorities."""
    return queue(*((chr(97 + n), CandidateInfo(priority=p)) for n, p in enumerate(priorities)))


def name(one: QueueEntry, handover: str = "") -> Control:
    return Control(successor=Successor(one.id, one.order, one.candidate, handover))


UNFIT = CandidateInfo(eligible=False)


# --- the first of the queue -------------------------------------------------------------------------------------------


def test_the_first_leads_unless_something_is_against_it() -> None:
    a, b, c = everybody = of(0, 0, 0)
    assert decide_as_first(everybody, a, NOTHING) == Lead()
    assert decide_as_first(everybody, a, PAUSED) == KeepPlace(DecisionReason.PAUSED)
    assert decide_as_first(everybody, a, Control(drained=("a",))) == Yield(DecisionReason.DRAINED, "b")
    assert decide_as_first(everybody, a, Control(drained=("a", "b"))) == Yield(DecisionReason.DRAINED, "c")
    assert decide_as_first(everybody, a, name(c)) == Yield(DecisionReason.OTHER_NAMED, "c")
    assert decide_as_first(everybody, a, name(a)) == Lead()
    assert decide_as_first((a, b), a, name(c)) == Lead()  # it has gone: the word is void
    assert decide_as_first(everybody, a, Control(drained=("c",), successor=name(c).successor)) == Lead()


def test_who_is_not_to_lead_never_does_and_yields_only_to_one_who_may() -> None:
    """P43: no ineligible candidate is elected, and if none may lead, none moves in circles."""
    a, b = everybody = queue(("a", UNFIT), ("b", CandidateInfo()))
    assert decide_as_first(everybody, a, NOTHING) == Yield(DecisionReason.INELIGIBLE, "b")
    assert decide_as_first((a,), a, NOTHING) == KeepPlace(DecisionReason.INELIGIBLE)
    assert decide_as_first(everybody, a, Control(drained=("b",))) == KeepPlace(DecisionReason.INELIGIBLE)
    assert decide_as_first(everybody, a, name(a)) == Yield(DecisionReason.INELIGIBLE, "b")
    assert decide_as_first((b,), b, Control(drained=("b",))) == KeepPlace(DecisionReason.DRAINED)
    assert decide_as_first((a,), a, NOTHING, yielded=YIELDS_MAX) == KeepPlace(DecisionReason.INELIGIBLE)


def test_the_first_yields_to_a_strictly_higher_priority_that_may_lead() -> None:
    a, _, _ = everybody = of(1, 1, 2)
    assert decide_as_first(everybody, a, NOTHING) == Yield(DecisionReason.LESS_PREFERRED, "c")
    assert decide_as_first(everybody, a, Control(drained=("c",))) == Lead()
    assert decide_as_first(everybody, a, NOTHING, yielded=YIELDS_MAX) == Lead()
    equals = of(1, 1)
    assert decide_as_first(equals, equals[0], NOTHING) == Lead()


def test_a_foreign_candidate_says_nothing_and_is_yielded_to_only_by_who_may_not_lead() -> None:
    a, f = everybody = queue(("a", CandidateInfo(priority=-1)), ("f", None))
    assert decide_as_first(everybody, a, NOTHING) == Yield(DecisionReason.LESS_PREFERRED, "f")
    assert obstacle(f, Control(drained=("f",))) is None
    unfit, _ = both = queue(("a", UNFIT), ("f", None))
    assert decide_as_first(both, unfit, NOTHING) == Yield(DecisionReason.INELIGIBLE, "f")
    assert decide_as_first(both, unfit, PAUSED) == KeepPlace(
        DecisionReason.PAUSED
    )  # it keeps the foreign one out as well


# --- who waits --------------------------------------------------------------------------------------------------------


def test_who_waits_makes_room_for_the_named_and_for_the_preferred() -> None:
    a, b, c = everybody = of(0, 0, 5)
    assert decide_as_waiting(everybody, b, NOTHING) == Yield(DecisionReason.LESS_PREFERRED, "c")
    assert decide_as_waiting(everybody, b, PAUSED) == KeepPlace(DecisionReason.BEHIND)
    assert decide_as_waiting(everybody, c, NOTHING) == KeepPlace(DecisionReason.BEHIND)
    assert decide_as_waiting(everybody, c, name(b)) == KeepPlace(DecisionReason.BEHIND)
    assert decide_as_waiting(everybody, b, name(c)) == Yield(DecisionReason.OTHER_NAMED, "c")
    assert decide_as_waiting(everybody, b, name(b)) == KeepPlace(
        DecisionReason.BEHIND
    )  # the word of an operator is above priorities
    assert decide_as_waiting(everybody, b, Control(drained=("c",))) == KeepPlace(DecisionReason.BEHIND)
    equals = of(0, 5, 5)
    assert decide_as_waiting(equals, equals[1], NOTHING) == KeepPlace(DecisionReason.BEHIND)
    assert a.priority == 0


@given(st.lists(st.integers(-2, 2), min_size=2, max_size=7), st.integers())
def test_making_room_comes_to_an_end_with_the_most_preferred_next(priorities: list[int], seed: int) -> None:
    """P43: in whatever order they act, waiting candidates stop changing places, and equal ones never pass each other
    twice."""
    rng = Random(seed)
    line = list(of(0, *priorities))
    order = len(line)
    for _ in range(len(line) ** 2):
        willing = [q for q in line[1:] if isinstance(decide_as_waiting(line, q, NOTHING), Yield)]
        if not willing:
            break
        one = rng.choice(willing)
        order += 1
        line = [q for q in line if q != one] + [one._replace(order=order)]
    else:
        pytest.fail("they still change places")
    waiting = [q.priority for q in line[1:]]
    assert waiting == sorted(waiting, reverse=True)


# --- the leader -------------------------------------------------------------------------------------------------------


def go_on(
    everybody: tuple[QueueEntry, ...], control: Control, preference: Preference, led_s: float
) -> Lead | KeepPlace | Yield:
    return decide_as_leader(
        everybody, everybody[0], control, preference, elected_ns=10, now_ns=10 + round(led_s * NS_PER_S)
    )


def test_a_leader_makes_room_for_a_higher_priority_once_in_each_delay_only() -> None:
    """P43: it has led for the delay, so two pre-emptions are at least that far apart."""
    everybody = of(1, 3)
    slow = Preference(priority=1, preempt_delay=30.0)
    due_ns = 10 + 30 * NS_PER_S
    assert go_on(everybody, NOTHING, slow, 29.9) == KeepPlace(DecisionReason.LESS_PREFERRED, due_ns)
    assert go_on(everybody, NOTHING, slow, 30.0) == Yield(DecisionReason.LESS_PREFERRED, "b")
    assert go_on(everybody, PAUSED, slow, 99) == Lead()
    assert go_on(everybody, Control(drained=("b",)), slow, 99) == Lead()
    assert go_on(everybody, NOTHING, Preference(priority=1), 10**6) == Lead()
    sticky = Preference(priority=1, preempt_delay=30.0, stickiness=2)
    assert go_on(everybody, NOTHING, sticky, 99) == Lead()
    assert go_on(of(1, 4), NOTHING, sticky, 99) == Yield(DecisionReason.LESS_PREFERRED, "b")
    assert go_on(of(1, 1), NOTHING, slow, 99) == Lead()
    foreign = queue(("a", CandidateInfo(priority=-1)), ("f", None))
    assert go_on(foreign, NOTHING, Preference(priority=-1, preempt_delay=1.0), 99) == Lead()


def test_a_leader_obeys_operators() -> None:
    everybody = of(0, 0)
    preference = Preference()
    assert go_on(everybody, Control(drained=("a",)), preference, 0) == Yield(DecisionReason.DRAINED, "b")
    assert go_on(everybody[:1], Control(drained=("a",)), preference, 0) == Yield(DecisionReason.DRAINED, "")
    assert go_on(everybody, name(everybody[1]), preference, 0) == Yield(DecisionReason.OTHER_NAMED, "b")
    assert go_on(everybody, name(everybody[1], handover="h"), preference, 0) == Lead()  # it is warming up
    assert go_on(everybody, name(everybody[0]), preference, 0) == Lead()
    # P42: in a pause no candidate could follow, so a leader goes on, whatever else the operators set.
    assert go_on(everybody, Control(paused=Paused(), drained=("a",)), preference, 0) == Lead()


def test_to_whom_a_leader_can_hand_over() -> None:
    a, b, c = everybody = of(0, 1, 2)
    assert successor_of(everybody, a, NOTHING, None) == c
    assert successor_of(everybody, a, NOTHING, "b") == b
    assert successor_of(everybody, a, NOTHING, "x") is ResultCode.NO_CANDIDATE
    assert successor_of((a,), a, NOTHING, None) is ResultCode.NO_CANDIDATE
    assert successor_of(everybody, a, Control(drained=("b",)), "b") is ResultCode.UNABLE
    assert successor_of(everybody, a, PAUSED, None) is ResultCode.PAUSED
    first, _, last = mixed = queue(("a", CandidateInfo()), ("f", None), ("c", CandidateInfo()))
    assert successor_of(mixed, first, NOTHING, "c") is ResultCode.FOREIGN
    assert successor_of((first, last), first, NOTHING, "c") == last


# --- whatever the queue -----------------------------------------------------------------------------------------------


@given(st.lists(st.tuples(st.integers(-1, 1), st.booleans(), st.booleans()), min_size=1, max_size=6))
def test_either_somebody_who_may_lead_comes_first_or_nobody_moves(
    facts: list[tuple[int, bool, bool]],
) -> None:
    """P43: the decisions of the first candidate end after a bounded number of steps, with a leader if one may lead."""
    standings = [
        (chr(97 + n), CandidateInfo(priority=p, eligible=fit)) for n, (p, fit, _) in enumerate(facts)
    ]
    control = Control(drained=tuple(chr(97 + n) for n, (_, _, out) in enumerate(facts) if out))
    line = list(queue(*standings))
    order, yields = len(line), dict.fromkeys((q.candidate for q in line), 0)
    for _ in range(10 * len(line)):
        first = line[0]
        step = decide_as_first(line, first, control, yielded=yields[first.candidate])
        if not isinstance(step, Yield):
            break
        yields[first.candidate] += 1
        order += 1
        line = [*line[1:], first._replace(order=order)]
    else:
        pytest.fail("they run in circles")
    able = [q for q in line if obstacle(q, control) is None]
    assert isinstance(step, Lead) == bool(able)
    if able:
        assert line[0].priority == max(q.priority for q in able)


def test_a_queue_is_read_from_a_roster() -> None:
    said = CandidateInfo(priority=3, tags={"zone": "b"})
    entries = (
        Entry("m1", 1, member_value("a", b"v", said), ours=True),
        Entry("m2", 2, b"etcdctl", ours=False),
    )
    first, second = queue_of(Roster(1, entries, 1))
    assert first == QueueEntry("m1", 1, "a", said, b"v")
    assert (second.candidate, second.info, second.priority) == ("etcdctl", None, 0)


@pytest.mark.parametrize(
    "wrong",
    [
        {"priority": PRIORITY_MAX + 1},
        {"stickiness": -1},
        {"preempt_delay": 0},
        {"preempt_delay": float("inf")},
        {"tags": {"zone": 1}},
    ],
)
def test_a_preference_that_makes_no_sense_is_refused(wrong: dict[str, object]) -> None:
    with pytest.raises(InvalidInput, match=next(iter(wrong))):
        Preference(**wrong)  # type: ignore[arg-type]


def test_every_order_of_three_ends_with_the_same_leader() -> None:
    for priorities in permutations((0, 1, 2)):
        line = list(of(*priorities))
        while isinstance(decide_as_first(line, line[0], NOTHING), Yield):
            line = [*line[1:], line[0]._replace(order=line[-1].order + 1)]
        assert line[0].priority == 2
