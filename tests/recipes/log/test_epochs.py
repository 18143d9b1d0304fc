"""Logs are compared by their epochs."""

import pytest

from incumbent.errors import StaleToken
from incumbent.recipes.log.epochs import EpochLog


def log_of(*epochs, start=0, start_epoch=0):
    log = EpochLog(start, start_epoch)
    for number, epoch in enumerate(epochs):
        log.append(epoch, [b"%d" % number])
    return log


def test_a_log_tells_where_it_parts_from_another():
    leader = log_of(1, 1, 3)
    assert leader.holds(1, 2)
    assert not leader.holds(2, 3)  # the follower has 1 1 2 2: its third record is another one
    assert leader.floor(2) == (1, 2)
    assert leader.floor(7) == (3, 3)


def test_what_lies_below_the_snapshot_cannot_be_compared():
    leader = log_of(4, 4, start=10, start_epoch=3)
    assert leader.floor(2) is None
    assert leader.floor(3) == (3, 10)
    assert leader.holds(3, 10)
    assert not leader.holds(3, 9)


def test_records_are_read_one_epoch_at_a_time():
    log = log_of(1, 1, 2)
    assert log.read(0, 100) == (1, 0, [b"0", b"1"])
    assert log.read(2, 100) == (2, 2, [b"2"])
    assert log.read(3, 100).payloads == ()


def test_forgetting_and_cutting_keep_the_epochs():
    log = log_of(1, 1, 2, 2, 3)
    log.forget(3)
    assert (log.start, log.start_epoch, log.end, log.epoch_at(3)) == (3, 2, 5, 2)
    log.cut(4)
    assert (log.end, log.newest) == (4, 2)
    log.cut(3)
    assert (log.end, log.newest) == (3, 2)


def test_a_process_never_goes_back_to_a_former_epoch():
    log = log_of(2)
    log.promise(5)
    log.promise(5)
    with pytest.raises(StaleToken):
        log.promise(4)
    with pytest.raises(StaleToken):
        log_of(2).promise(1)
