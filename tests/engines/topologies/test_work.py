"""Each rule for the application's work can fail, and each excuse covers only what it names."""

import pytest

from tests.engines.topologies import work
from tests.engines.topologies.topology import Servers
from tests.engines.topologies.work import Bump, CutOff, Deposed, LostWrites, Piece, SlowResponses

TTL_S, BOUND_S = 10, 20


def piece(process, start, end, name="backup", **state):
    return Piece(name, process, TTL_S, list(range(start, end + 1)), **state)


def overlaps(*pieces, excuses=()):
    return list(work.overlaps(pieces, excuses))


def test_the_record_is_read_as_pieces_in_the_order_of_their_starts():
    lines = [
        "2.0 step scheduler new 0 5.0",
        "1.0 step backup old 0 12.0",
        "2.5 lost order old 1 5.0",
        "3.0 stop scheduler new 0 5.0",
        "4.0 end backup old 0 12.0",
        "5.0 lost backup old 0 12.0",
    ]
    assert work.parse(lines) == [
        Piece("backup", "old", 12, [1, 4], has_ended=True, was_lost=True),
        Piece("scheduler", "new", 5, [2], stop=3),
    ]


def test_work_in_turns_and_under_other_names_is_no_overlap():
    assert overlaps(piece("old", 0, 5), piece("new", 1, 9, "export"), piece("new", 6, 9)) == []


@pytest.mark.parametrize("second", ["old", "new"])
def test_a_second_holder_is_found_in_either_process(second):
    assert overlaps(piece("old", 0, 50), piece("new", 1, 2, "order"), piece(second, 30, 31)) == [
        f"backup: {second} began at 30.0 while old was working, from 0.0 to 50.0"
    ]


EXCUSED = {
    "the place was written after replication had stopped": LostWrites(20, 21, written_since=9),
    "all data was lost": LostWrites(20, 21),
    "a bump": Bump(20, 21),
    "the holder was cut off": CutOff("old", 20, 30),
    "responses were too slow for this TTL": SlowResponses("old", 20, 40, delay_s=4),
    "the holder began on a former primary": Deposed("old", 5, 15),
    "the second began on a former primary": Deposed("new", 25, 35),
}
NOT_EXCUSED = {
    "the place was replicated": LostWrites(20, 21, written_since=11),
    "only the second began while writes were lost": LostWrites(29, 31, written_since=25),
    "the holder began after the loss": LostWrites(5, 6),
    "the loss came after the overlap": LostWrites(40, 41),
    "the holder began after the bump": Bump(5, 6),
    "the bump came after the overlap": Bump(40, 41),
    "only the second was cut off": CutOff("new", 10, 30),
    "the holder was cut off briefly": CutOff("old", 20, 25),
    "the second began too soon": CutOff("old", 25, 50),
    "the holder began while it was cut off": CutOff("old", 0, 15),
    "responses were fast enough for this TTL": SlowResponses("old", 20, 40, delay_s=3),
    "responses were slow only briefly": SlowResponses("old", 20, 25, delay_s=4),
    "nobody began on the former primary": Deposed("old", 20, 40),
}


@pytest.mark.parametrize("case", [*EXCUSED, *NOT_EXCUSED])
def test_an_excuse_covers_only_its_own_holder_and_time(case):
    found = overlaps(piece("old", 10, 50), piece("new", 30, 50), excuses=[(EXCUSED | NOT_EXCUSED)[case]])
    assert len(found) == (case in NOT_EXCUSED)


@pytest.mark.parametrize("excuse", [CutOff("old", 0, 50), Deposed("old", 0, 50)])
def test_a_partition_does_not_excuse_two_holders_in_one_process(excuse):
    assert overlaps(piece("old", 10, 50), piece("old", 30, 50), excuses=[excuse])


@pytest.mark.parametrize(("pause_s", "count"), [(5, 1), (7, 0)])
def test_a_holder_is_excused_if_its_own_steps_show_a_long_pause(pause_s, count):
    holder = Piece("backup", "old", TTL_S, [0, pause_s, *range(pause_s + 1, 20)])
    assert len(overlaps(holder, piece("new", 11, 12))) == count


@pytest.mark.parametrize(
    ("end", "has_ended", "now", "count"),
    [(12, True, 99, 0), (25, False, 25, 0), (35, False, 35, 1), (35, True, 99, 1)],
)
def test_a_stop_must_finish_within_the_bound(end, has_ended, now, count):
    leader = piece("old", 0, end, "scheduler", stop=10, has_ended=has_ended)
    assert len(list(work.unfinished_stops([leader], now, BOUND_S))) == count


@pytest.mark.parametrize("name", ["order", "write"])
@pytest.mark.parametrize(
    ("starts", "stalled_after"),
    [([0, 65, 85], []), ([0], [50]), ([75, 85], [50]), ([55, 85], [55]), ([55, 65], [65])],
)
def test_each_process_must_keep_beginning_work_after_the_last_fault(name, starts, stalled_after):
    pieces = [piece("old", at, at, name) for at in starts] + [piece("new", at, at, name) for at in range(99)]
    assert list(work.stalls(pieces, [(name, "old"), (name, "new")], 50, 99, BOUND_S)) == [
        f"{name}: old made no progress for 20 s after {at}.0" for at in stalled_after
    ]


def test_a_block_that_keeps_running_is_not_the_waiters_progress():
    assert list(work.stalls([piece("old", 0, 99)], [("backup", "new")], 50, 99, BOUND_S))


@pytest.mark.parametrize(("stop", "count"), [(None, 0), (60, 1)])
def test_any_leader_is_progress_until_its_stop_begins(stop, count):
    leader = piece("old", 0, 99, "scheduler", stop=stop)
    assert len(list(work.stalls([leader], [("scheduler", None)], 50, 99, BOUND_S))) == count


def test_the_loss_of_a_lock_that_must_be_kept_is_found():
    pieces = [
        piece("old", 0, 9, was_lost=True),
        piece("new", 10, 11),
        piece("old", 0, 1, "order", was_lost=True),
    ]
    assert list(work.losses(pieces, ["backup"])) == ["backup: old lost the lock that it took at 0.0"]


def test_a_replica_that_does_not_catch_up_is_found():
    class Stopped(Servers):
        def until_replicated(self):
            raise TimeoutError("error 1032")

    assert list(work.replication_errors(Servers())) == []
    assert list(work.replication_errors(Stopped())) == ["replication has stopped: error 1032"]
