"""A replica's records outlive its process."""

import asyncio

import pytest

from incumbent.errors import IdentityMismatch, InvalidInput
from incumbent.recipes.log.journal import Journal


def records(log):
    found, at = [], log.start
    while at < log.end:
        run = log.read(at, 1000)
        found += [(run.epoch, payload) for payload in run.payloads]
        at += len(run.payloads)
    return found


async def test_records_and_cuts_are_there_after_a_restart(tmp_path):
    journal = await Journal.open(tmp_path / "a", "book", "a")
    journal.log.append(1, [b"x", b"y", b"z"])
    assert journal.behind
    assert await journal.write() == 3
    journal.log.cut(1)
    journal.log.append(2, [b"w"])
    assert await journal.write() == 2
    assert not journal.behind
    journal.close()
    again = await Journal.open(tmp_path / "a", "book", "a")
    assert records(again.log) == [(1, b"x"), (2, b"w")]
    assert again.stored == 2
    again.close()


async def test_each_start_is_a_process_of_its_own_and_the_journal_names_those_before(tmp_path):
    first = await Journal.open(tmp_path / "a", "book", "a")
    first.close()
    second = await Journal.open(tmp_path / "a", "book", "a")
    second.close()
    assert second.head.processes == (first.process, second.process)


async def test_a_snapshot_replaces_the_records_before_it(tmp_path):
    journal = await Journal.open(tmp_path / "a", "book", "a")
    journal.log.append(1, [b"x", b"y", b"z"])
    await journal.write()
    await journal.keep_snapshot(2, 1, b"state")
    journal.close()
    again = await Journal.open(tmp_path / "a", "book", "a")
    assert again.read_snapshot() == (2, 1, b"state")
    assert (again.log.start, records(again.log)) == (2, [(1, b"z")])
    await again.install(9, 4, b"the leader's")
    assert (again.log.start, again.log.end, again.log.newest, again.stored) == (9, 9, 4, 9)
    again.close()
    third = await Journal.open(tmp_path / "a", "book", "a")
    assert (third.log.start, third.log.end, third.log.newest) == (9, 9, 4)
    third.close()


async def test_a_directory_belongs_to_one_replica_of_one_standby(tmp_path):
    journal = await Journal.open(tmp_path / "a", "book", "a")
    with pytest.raises(InvalidInput, match="in use"):
        await Journal.open(tmp_path / "a", "book", "a")
    journal.close()
    with pytest.raises(IdentityMismatch):
        await Journal.open(tmp_path / "a", "book", "b")
    with pytest.raises(IdentityMismatch):
        await Journal.open(tmp_path / "a", "other", "a")


async def test_records_that_replace_others_are_not_stored_before_they_are_written(tmp_path):
    """A follower that connects in this moment acknowledges what is stored: a power cut would take it."""
    journal = await Journal.open(tmp_path / "a", "book", "a")
    journal.log.append(1, [b"x", b"y", b"z"])
    await journal.write()
    journal.log.cut(1)
    journal.log.append(2, [b"u", b"v", b"w"])
    assert journal.stored == 1
    writing = asyncio.ensure_future(journal.write())
    await asyncio.sleep(0)
    assert journal.stored == 1
    assert await writing == journal.stored == 4
    journal.close()
