"""When a leader may call a record committed."""

import pytest

from incumbent.errors import InvariantViolated
from incumbent.recipes.log.epochs import EpochLog
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.leader import RECORDS_UNACKNOWLEDGED_MAX, LogLeader
from incumbent.recipes.log.messages import LogAcknowledged, LogPosition


def leader_of(known, *, records=3):
    log = EpochLog()
    log.append(1, [b"x"] * records)
    leader = LogLeader("a", log, known, b"opening", stored=records, committed=0)
    for name, process in known.in_sync.items():
        if name != "a":
            leader.joined(name, process)
    return leader


def test_nothing_is_committed_before_the_set_has_a_record_of_the_new_epoch():
    """P64: a follower that restarts knows only the epoch of its last record, and would let a former leader cut the others."""
    leader = leader_of(InSyncSet(epoch=3, leader="a", in_sync={"a": "a1", "b": "b1"}))
    leader.heard("b", LogAcknowledged(3, 3))
    assert leader.committed == 0
    leader.disk_has(4)
    assert leader.committed == 0
    leader.heard("b", LogAcknowledged(3, 4))
    assert leader.committed == 4


def test_a_process_counts_once_the_cell_names_it():
    """P63: the process before it may have promised something that this one does not know."""
    known = InSyncSet(epoch=3, leader="a", in_sync={"a": "a1", "b": "b1"})
    leader = leader_of(known)
    leader.disk_has(4)
    leader.joined("b", "b2")
    leader.heard("b", LogAcknowledged(3, 4))
    assert leader.committed == 0
    assert leader.joinable() == {"b": "b2"}
    wanted = known.having("b", "b2")
    leader.intends(wanted)
    assert leader.committed == 0
    leader.knows(wanted)
    assert leader.committed == 4


def test_a_follower_joins_with_all_that_its_leader_had_when_elected():
    """P63: b leads alone with 100 records, and knows of 90 that they are committed. c has 90, and a died with the other acknowledgements."""
    leader = leader_of(InSyncSet(epoch=3, leader="a", minimum=2, in_sync={"a": "a1"}), records=100)
    leader.committed = 90
    leader.joined("c", "c1")
    leader.heard("c", LogAcknowledged(3, 90))
    assert leader.joinable() == {}
    leader.heard("c", LogAcknowledged(3, 100))
    assert leader.joinable() == {"c": "c1"}


def test_a_replica_counts_for_the_minimum_once_the_cell_is_known_to_have_it():
    """P61: the write that adds c may be lost. Then a former replica, which lacks the record, may lead."""
    known = InSyncSet(epoch=3, leader="a", minimum=2, in_sync={"a": "a1"}, eligible={"b": "b1"})
    leader = leader_of(known)
    leader.joined("c", "c1")
    leader.disk_has(4)
    leader.heard("c", LogAcknowledged(3, 4))
    leader.intends(known.having("c", "c1"))
    assert leader.committed == 0
    leader.knows(known.having("c", "c1"))
    assert leader.committed == 4


def test_a_replica_holds_the_commit_point_back_from_the_moment_the_write_is_sent():
    """P62: the write that adds c gets no answer, and may land when the leader is dead. Then c leads, so it needs every record."""
    known = InSyncSet(epoch=3, leader="a", in_sync={"a": "a1"})
    leader = leader_of(known)
    leader.joined("c", "c1")
    leader.heard("c", LogAcknowledged(3, 3))
    leader.intends(known.having("c", "c1"))
    leader.disk_has(4)
    assert leader.committed == 0
    leader.knows(known)  # the leader wrote the cell again: now the first write is refused for good
    assert leader.committed == 4


def test_a_leader_that_restarts_before_anybody_noticed_needs_a_new_epoch():
    """Its disk may lack what it sent: one epoch would name two records with one number."""
    log = EpochLog()
    log.append(3, [b"x"])
    with pytest.raises(InvariantViolated):
        LogLeader("a", log, InSyncSet(epoch=3, leader="a"), b"opening", stored=1, committed=0)


def test_a_follower_with_a_long_log_is_sent_what_it_lacks():
    """It acknowledges nothing before its log was compared, so what it has does not count as unacknowledged."""
    leader = leader_of(InSyncSet(epoch=3, leader="a"), records=3 * RECORDS_UNACKNOWLEDGED_MAX)
    leader.joined("b", "b1")
    leader.heard("b", LogPosition(3, 1, 3 * RECORDS_UNACKNOWLEDGED_MAX))
    assert leader.next_records("b").payloads == (b"opening",)
    leader.append([b"x"] * 2 * RECORDS_UNACKNOWLEDGED_MAX)
    sent = 0
    while (records := leader.next_records("b")) is not None:
        sent += len(records.payloads)
    assert RECORDS_UNACKNOWLEDGED_MAX <= sent < 2 * RECORDS_UNACKNOWLEDGED_MAX


def test_a_follower_that_lacks_records_which_are_not_kept_is_sent_a_snapshot():
    """Also when its last record is of the leader's own epoch: there is nothing to cut, and asking again would go on for ever."""
    leader = leader_of(InSyncSet(epoch=3, leader="a"))
    leader.append([b"x"] * 100)
    leader.log.forget(60)
    leader.joined("b", "b1")
    assert leader.heard("b", LogPosition(3, 3, 50)) is None
    assert leader.needs_snapshot("b")
