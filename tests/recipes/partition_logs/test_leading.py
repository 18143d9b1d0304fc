"""What a leader counts while it waits for the coordinator."""

import asyncio
from contextlib import closing

import msgspec
import pytest

from incumbent.net.framing import LENGTH_BYTES
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.messages import LogAcknowledged, LogPosition, LogRecords
from incumbent.recipes.partition_logs.frames import CODEC, LogFrame, NodeFollows
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.leading import OPENING_S, LedPartitions, NodeStream
from incumbent.recipes.partition_logs.led import OPENING
from incumbent.recipes.partition_logs.reporting import SETS_LOOK_S, FollowerReports
from incumbent.recipes.partitions.table import PartitionGroup, PartitionNode, PartitionTable


class SlowCoordinator:
    """Decides on a report when it is told to."""

    def __init__(self, state):
        nodes = {name: PartitionNode(f"{name}1") for name in "abc"}
        self.table = PartitionTable(version=7, nodes=nodes, groups=(PartitionGroup(("a", "b", "c"), state),))
        self.reported, self.decided = asyncio.Event(), asyncio.Event()

    async def report(self, follower, *, in_sync, epoch, partitions):
        assert (follower, in_sync, epoch, partitions) == ("c1", True, 7, [0])
        self.reported.set()
        await self.decided.wait()


@pytest.mark.slow
async def test_a_replica_that_is_being_added_binds_the_commit_point_also_when_the_table_changes(tmp_path):
    """P62: the report may be decided on when this leader is dead. Then c leads, and needs every record."""
    state = InSyncSet(epoch=7, leader="a", minimum=2, in_sync={"a": "A", "b": "B"})
    coordinator = SlowCoordinator(state)
    journal = await SharedJournal.open(tmp_path, "lines", "a")
    leading = LedPartitions("a", journal, journal.changed, None)
    streams = {name: NodeStream(lambda *_: None) for name in "bc"}
    for name, stream in streams.items():
        leading.follower_joined(stream, NodeFollows(1, "lines", name, name.upper(), f"{name}1"))
    leading.lead(0, state)
    led = leading.led[0]

    async def acknowledge(*names):
        await journal.write()
        leading.stored(0)
        for name in names:
            leading.heard(streams[name], 0, LogAcknowledged(7, led.end))

    await asyncio.sleep(2 * OPENING_S)
    await acknowledge("b", "c")
    assert led.committed == 1
    reporting = asyncio.ensure_future(FollowerReports("a", coordinator, leading, 1.0).report_followers())
    await coordinator.reported.wait()
    led.leader.append([b"x"])
    journal.changed(0)
    await acknowledge("b")
    assert led.committed == 1
    leading.lead(0, state)  # something else of the table changed
    assert led.committed == 1
    await acknowledge("c")
    assert led.committed == 2
    reporting.cancel()
    journal.close()


@pytest.mark.slow
async def test_a_replica_is_reported_for_the_epoch_in_which_it_caught_up(tmp_path):
    """P62: the table names a newer epoch, which this leader begins in a moment. What c had before says nothing about that one."""
    state = InSyncSet(epoch=7, leader="a", minimum=2, in_sync={"a": "A", "b": "B"})
    coordinator = SlowCoordinator(state)
    journal = await SharedJournal.open(tmp_path, "lines", "a")
    leading = LedPartitions("a", journal, journal.changed, None)
    stream = NodeStream(lambda *_: None)
    leading.follower_joined(stream, NodeFollows(1, "lines", "c", "C", "c1"))
    reporting = asyncio.ensure_future(FollowerReports("a", coordinator, leading, 1.0).report_followers())
    for epoch, is_reported in ((6, False), (7, True)):
        leading.lead(0, msgspec.structs.replace(state, epoch=epoch))
        leading.heard(stream, 0, LogAcknowledged(epoch, leading.led[0].end))
        if is_reported:
            await asyncio.wait_for(coordinator.reported.wait(), 20)
        else:
            await asyncio.sleep(3 * SETS_LOOK_S)
        assert coordinator.reported.is_set() == is_reported
    reporting.cancel()
    journal.close()


@pytest.mark.parametrize("asked", [True, False])
async def test_the_first_record_of_an_epoch_leaves_with_a_clients_or_soon(tmp_path, asked):
    state = InSyncSet(epoch=7, leader="a", minimum=2, in_sync={"a": "A", "b": "B"})
    journal = await SharedJournal.open(tmp_path, "lines", "a")
    leading = LedPartitions("a", journal, journal.changed, None)
    sent = []
    stream = NodeStream(lambda *_: None)
    stream.send_encoded = sent.append
    leading.follower_joined(stream, NodeFollows(1, "lines", "b", "B", "b1"))
    leading.lead(0, state)
    leading.heard(stream, 0, LogPosition(7, 0, 0))
    appending = asyncio.ensure_future(leading.led[0].append([b"x"])) if asked else None
    await asyncio.sleep(2 * OPENING_S)
    (frame,) = sent
    payloads = (OPENING, b"x") if asked else (OPENING,)
    assert CODEC.decode(frame[LENGTH_BYTES:]) == LogFrame(0, LogRecords(7, 7, 0, payloads, 0))
    assert journal.behind
    if appending is not None:
        appending.cancel()
    journal.close()


@pytest.mark.slow
async def test_a_follower_that_catches_up_gets_small_portions(tmp_path, monkeypatch):
    sent, stream = [], NodeStream(lambda *_: None)
    monkeypatch.setattr(stream, "send_encoded", sent.append)
    with closing(SharedJournal(tmp_path, "lines", "a")) as journal:
        journal[0].log.append(1, [b"x" * 100] * 15_000)
        leading = LedPartitions("a", journal, journal.changed, None)
        leading.follower_joined(stream, NodeFollows(1, "lines", "b", "B", "b1"))
        leading.lead(0, InSyncSet(epoch=7, leader="a", minimum=1, in_sync={"a": "A"}))
        leading.heard(stream, 0, LogPosition(7, 0, 0))
        async with asyncio.timeout(30):
            while leading.led[0].leader.has_more("b"):
                before = sum(map(len, sent))
                await asyncio.sleep(0)
                assert sum(map(len, sent)) - before < 500_000
        assert sum(map(len, sent)) > 1_500_000
