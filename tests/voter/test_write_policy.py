"""Where a write is made."""

from incumbent.consensus.api import DurableRecord, LogEntry
from incumbent.ids import Index, Term
from incumbent.voter.loop.write_policy import (
    BYTES_MAX,
    ENTRIES_MAX,
    FAST_NS_MAX,
    FAST_WRITES_MIN,
    MEAN_NS_MAX,
    WritePolicy,
)


def record(entries: int = 1, size: int = 10) -> DurableRecord:
    return DurableRecord(
        None, None, [LogEntry(Index(n + 1), Term(1), bytes(size)) for n in range(entries)], None, ()
    )


def trusted() -> WritePolicy:
    pace = WritePolicy()
    for _ in range(FAST_WRITES_MIN):
        pace.took(MEAN_NS_MAX // 2)
    return pace


def test_a_disk_has_to_earn_its_trust() -> None:
    pace = WritePolicy()
    for _ in range(FAST_WRITES_MIN - 1):
        pace.took(1)
    assert not pace.in_loop(record())
    pace.took(1)
    assert pace.in_loop(record())


def test_one_slow_write_loses_it() -> None:
    pace = trusted()
    pace.took(FAST_NS_MAX)
    assert not pace.in_loop(record())


def test_an_outlier_is_tolerated_but_a_slow_average_is_not() -> None:
    policy = trusted()
    policy.took(FAST_NS_MAX - 1)
    assert policy.in_loop(record())
    for _ in range(FAST_WRITES_MIN):
        policy.took(FAST_NS_MAX - 1)
    assert not policy.in_loop(record())
    for _ in range(FAST_WRITES_MIN):
        policy.took(1)
    assert policy.in_loop(record())


def test_only_small_writes_are_made_in_the_loop() -> None:
    pace = trusted()
    assert pace.in_loop(record(ENTRIES_MAX))
    assert not pace.in_loop(record(ENTRIES_MAX + 1))
    assert not pace.in_loop(record(1, BYTES_MAX + 1))
