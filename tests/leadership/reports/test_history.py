"""The history, its bounds, and the explanation that `why` makes of it."""

import pytest

from incumbent.engines.api import Cell, Entry, Roster
from incumbent.errors import EngineError
from incumbent.leadership.reports.explanation import StatementCode, explain
from incumbent.leadership.reports.leader import Leader, candidates_of, find_leader, leader_of
from incumbent.leadership.state.control import Control, Paused, Successor
from incumbent.leadership.state.history import (
    HISTORY_BYTES_MAX,
    HISTORY_CELL,
    NOT_KNOWN,
    RECORDS_MAX,
    Record,
    as_told,
    encode,
    is_open,
    read,
    with_end,
    with_start,
)
from incumbent.leadership.state.member_value import UNSAID, CandidateInfo
from incumbent.leadership.state.queue import QueueEntry, queue_of

NOTHING = Control()


def queued(order: int, name: str, info: CandidateInfo | None = UNSAID) -> QueueEntry:
    return QueueEntry(f"m{order}", order, name, info, b"")


# --- the records ------------------------------------------------------------------------------------------------------


def test_a_clean_succession_is_recorded_with_its_gap() -> None:
    records = with_start((), 5, "a", 1000)
    assert is_open(records, 5)
    records = with_end(records, 5, "resigned", 3000)
    records = with_start(records, 9, "b", 3004)
    assert records == (
        Record(5, "a", 1000, ended_ms=3000, reason="resigned"),
        Record(9, "b", 3004, gap_ms=4),
    )
    assert not is_open(records, 5)
    assert is_open(records, 9)
    assert not is_open(records, 7)


def test_what_a_dead_leader_could_not_say_is_closed_by_its_successor() -> None:
    records = with_start(with_start((), 5, "a", 1000), 9, "b", 7000)
    assert records == (
        Record(5, "a", 1000, ended_ms=7000, reason=NOT_KNOWN),
        Record(9, "b", 7000),
    )
    # It was not dead, and its own word comes late: it counts, and so the gap is known.
    assert with_end(records, 5, "renew_timeout", 6990) == (
        Record(5, "a", 1000, ended_ms=6990, reason="renew_timeout"),
        Record(9, "b", 7000, gap_ms=10),
    )


def test_what_is_said_again_changes_nothing() -> None:
    """P3: a request whose answer was lost is repeated."""
    records = with_start(with_start((), 5, "a", 1000), 9, "b", 7000)
    assert with_start(records, 9, "b", 7500) == records
    assert with_start(records, 5, "a", 7500) == records
    ended = with_end(records, 9, "resigned", 8000)
    assert with_end(ended, 9, "resigned", 9000) == ended
    assert with_end(records, 4, "resigned", 9000) == records


def test_what_is_written_late_stands_where_it_belongs() -> None:
    """A short term's record may be written after its successor's."""
    records = with_end(with_start((), 5, "a", 1000), 5, "resigned", 2000)
    records = with_start(records, 9, "c", 4000)
    records = with_start(records, 7, "b", 2500)
    assert records == (
        Record(5, "a", 1000, 2000, "resigned"),
        Record(7, "b", 2500, 4000, NOT_KNOWN, gap_ms=500),
        Record(9, "c", 4000),
    )
    assert with_end(records, 7, "body_ended", 3999)[1:] == (
        Record(7, "b", 2500, 3999, "body_ended", gap_ms=500),
        Record(9, "c", 4000, gap_ms=1),
    )


def test_what_is_older_than_a_full_history_is_left_out() -> None:
    records: tuple[Record, ...] = ()
    for number in range(RECORDS_MAX):
        records = with_start(records, 10 + number, "a", 1000 + number)
    assert with_start(records, 9, "late", 5000) == records
    assert with_start(records, 1000, "new", 5000)[-1].token == 1000


def test_clocks_of_two_hosts_never_make_a_gap_negative() -> None:
    records = with_end(with_start((), 5, "a", 1000), 5, "resigned", 3000)
    assert with_start(records, 9, "b", 2500)[-1].gap_ms == 0


def test_the_history_is_bounded() -> None:
    records: tuple[Record, ...] = ()
    for number in range(1, 200):
        records = read(Cell(encode(with_start(records, number, "a", number)), 1))
    assert len(records) == RECORDS_MAX
    assert records[-1].token == 199
    for number in range(200, 230):
        records = read(Cell(encode(with_start(records, number, "n" * 1000, number)), 1))
    assert len(encode(records)) <= HISTORY_BYTES_MAX
    assert 10 < len(records) < RECORDS_MAX
    assert records[-1].token == 229
    assert read(Cell(None, 0)) == ()


def test_a_damaged_history_is_said() -> None:
    with pytest.raises(EngineError, match=HISTORY_CELL):
        read(Cell(b"[", 3))


# --- why --------------------------------------------------------------------------------------------------------------


def codes(
    queue: tuple[QueueEntry, ...], token: int | None, control: Control, *records: Record
) -> list[StatementCode]:
    return [statement.code for statement in explain(queue, token, control, records)]


def test_why_says_who_leads_who_follows_and_what_was_before() -> None:
    a, b = queue = (queued(5, "a"), queued(6, "b"))
    former = Record(3, "z", 1, ended_ms=2, reason="expired")
    assert codes(queue, 5, NOTHING, former, Record(5, "a", 3)) == [
        StatementCode.LEADS,
        StatementCode.LAST,
        StatementCode.NEXT,
    ]
    assert codes(queue, 5, NOTHING, former) == [
        StatementCode.STARTING,
        StatementCode.LAST,
        StatementCode.NEXT,
    ]
    unended = explain(queue, 5, NOTHING, (Record(3, "z", 1),))[1]
    assert unended.code is StatementCode.LAST
    assert "z (token 3)" in unended.text
    assert codes((a,), 5, NOTHING) == [StatementCode.LEADS]
    named = Control(successor=Successor(b.id, b.order, "b", ""))
    assert StatementCode.NAMED in codes(queue, 5, named)
    drained = Control(drained=("b",))
    assert codes(queue, 5, drained) == [StatementCode.LEADS, StatementCode.DRAINED]


def test_why_says_why_nobody_leads() -> None:
    unfit = queued(5, "a", CandidateInfo(eligible=False))
    former = Record(3, "z", 1, ended_ms=2, reason=NOT_KNOWN)
    assert codes((), None, NOTHING, former) == [StatementCode.NO_CANDIDATES, StatementCode.LAST]
    assert codes((unfit,), 5, NOTHING) == [StatementCode.NOBODY_MAY, StatementCode.INELIGIBLE]
    assert codes((queued(5, "a"),), None, NOTHING) == [StatementCode.NO_PROOF]
    paused = Control(paused=Paused(by="ops", why="disks"))
    assert codes((queued(5, "a"),), 5, paused) == [StatementCode.PAUSED]
    (said,) = explain((queued(5, "a"),), 5, paused, ())
    assert all(fact in said.text for fact in ("ops", "disks", "incumbent resume"))
    assert codes((), None, paused) == [StatementCode.NO_CANDIDATES, StatementCode.PAUSED]
    assert codes((queued(5, "f", None),), 5, NOTHING) == [StatementCode.LEADS, StatementCode.FOREIGN]
    assert codes((queued(5, "a"),), None, paused) == [StatementCode.PAUSED]
    assert codes((unfit,), None, NOTHING) == [StatementCode.NOBODY_MAY, StatementCode.INELIGIBLE]
    assert "z (token 3)" in explain((), None, NOTHING, (former,))[1].text


def test_why_a_leader_ended_is_late_and_never_wrong() -> None:
    """The successor writes first. The leader's own reason follows, or none within a second."""
    former = Record(3, "a", 0, ended_ms=5000, reason=NOT_KNOWN)
    records = (former, Record(5, "b", 5000))
    (told, _) = as_told(records, 5900)
    assert (told.ended_ms, told.reason) == (5000, None)
    assert as_told(records, 6100)[0].reason == NOT_KNOWN
    assert as_told(with_end(records, 3, "handed_over", 5040), 5900)[0].reason == "handed_over"
    assert as_told((former,), 5100) == (former,)


def test_a_foreign_leader_is_named_though_it_has_no_token() -> None:
    """Kubernetes: a candidate of client-go is in front of our queue. It does not obey a pause."""
    theirs, ours = Entry("g", 0, b"g0", ours=False), Entry("m", 5, b"a", ours=True)
    for control in (NOTHING, Control(paused=Paused())):
        roster = Roster(1, (theirs, ours))
        assert leader_of(roster, control) == Leader("g0", 0)
        assert [one.leads for one in candidates_of(roster, control, ())] == [True, False]
        told = explain(queue_of(roster), None, control, ())
        assert (told[0].code, told[0].text.split()[0]) == (StatementCode.LEADS, "g0")
        assert not any("restored" in one.text for one in told)


def test_who_must_not_begin_leads_only_when_it_had_begun_before() -> None:
    """P36: observers do not see a first candidate that waits as the leader."""
    a = queued(5, "a")
    open_record, ended = Record(5, "a", 1), Record(5, "a", 1, ended_ms=2, reason="resigned")
    for control in (Control(paused=Paused()), Control(drained=("a",))):
        assert find_leader((a,), 5, control, ()) is None
        assert find_leader((a,), 5, control, (open_record,)) == a
        assert find_leader((a,), 5, control, (ended,)) is None
    assert find_leader((a,), 5, NOTHING, ()) == a
    assert find_leader((a,), None, NOTHING, (open_record,)) is None
