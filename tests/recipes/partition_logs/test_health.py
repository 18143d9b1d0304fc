"""A leader that cannot commit hands its partitions over, and leadership does not circle."""

import threading
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.messages import LogAcknowledged
from incumbent.recipes.partition_logs.frames import NodeFollows
from incumbent.recipes.partition_logs.health import NodeHealth
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.leading import LedPartitions, NodeStream
from incumbent.recipes.partitions.table import PartitionNode, PartitionTable, TableStamp
from tests.recipes.partition_logs.nodes import assert_lines, fill, running


class Leader:
    """Node a with a TTL of 10 s, in simulated time. Its opening record waits for the in-sync followers."""

    def __init__(self, journal, in_sync):
        self.table = PartitionTable(nodes={name: PartitionNode(name) for name in "abc"})
        self.led = LedPartitions("a", journal, journal.changed, None)
        self.health = NodeHealth("a", self, self.led, journal, ttl_s=10, patience_s=1)
        for name in "bc":
            hello = NodeFollows(1, "lines", name, name, name)
            self.led.follower_joined(NodeStream(lambda *_: None), hello)
        self.led.lead(0, InSyncSet(epoch=7, leader="a", minimum=2, in_sync={name: name for name in in_sync}))
        self.led.led[0].leader.disk_has(journal[0].log.end)

    def step_back(self, *, is_unable):
        self.is_unable = is_unable

    def acknowledge(self, name, end=1):
        self.led.heard(self.led.followers[name], 0, LogAcknowledged(7, end))

    def yields_at(self, *times, responsive=""):
        found = []
        for now in times:
            for name in responsive:
                self.led.followers[name].probed_at = now
            self.health.check(now)
            found.append(self.is_unable)
        return found


@pytest.fixture
def journal(tmp_path):
    opened = SharedJournal(tmp_path, "lines", "a")
    yield opened
    opened.close()


async def test_leader_yields_after_one_ttl_until_its_followers_respond(journal):
    leader = Leader(journal, "ab")
    assert leader.yields_at(0, 9, 11, 100) == [False, False, True, True]
    assert leader.yields_at(101, 150, 290, responsive="bc") == [False] * 3  # yielding again would not help


async def test_short_stall_moves_nothing(journal):
    leader = Leader(journal, "ab")
    journal.writing_since = 0
    assert leader.yields_at(0, 9) == [False, False]
    journal.writing_since = None
    leader.acknowledge("b")
    assert leader.yields_at(11, 100) == [False, False]


@pytest.mark.parametrize("in_sync", ["a", "abc"])
async def test_leader_stays_if_nobody_can_do_better(journal, in_sync):
    leader = Leader(journal, in_sync)
    leader.acknowledge("b")
    assert leader.yields_at(0, 100) == [False, False]


async def test_follower_without_the_opening_record_holds_the_commit_point_back(journal):
    journal[0].log.append(1, [b"x", b"y"])
    leader = Leader(journal, "abc")
    leader.acknowledge("b", 3)
    leader.acknowledge("c", 2)
    assert leader.led.led[0].waits_for() == ["c"]


async def test_nothing_is_committed_before_the_stamp_of_the_table_is_durable(journal):
    """P60."""
    leader = Leader(journal, "ab")
    journal.head = replace(journal.head, stamp=TableStamp("writer", 8))
    leader.acknowledge("b")
    assert leader.led.led[0].committed == 0
    await journal.write()
    leader.led.head_stored()
    assert leader.led.led[0].committed == 1


@contextmanager
def stalled_disk(node):
    released = threading.Event()
    node._journal._thread.submit(released.wait)
    try:
        yield "a write to its disk has taken"
    finally:
        released.set()


@contextmanager
def silent_connections(node):
    """Connections to the node stay open and carry nothing more. New ones work once the block has ended."""
    joined = node._led.follower_joined

    def mute(stream):
        stream.send_encoded = stream._on_frame = lambda *_: None

    node._led.follower_joined = lambda stream, hello: (mute(stream), joined(stream, hello))
    for stream in node._led.followers.values():
        mute(stream)
    yield "no acknowledgement from"
    node._led.follower_joined = joined


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("fault", [stalled_disk, silent_connections])
async def test_partitions_move_away_and_come_back(tmp_path, caplog, fault):
    async with running(tmp_path, ttl=3, patience=1) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        followers = nodes.logs["a"]._led.followers
        await nodes.until(lambda: sum(one.probed_at > 0 for one in followers.values()) == 2)
        with fault(nodes.logs["a"]) as reason:
            await fill(client, "second")
            assert client.table.at(0).leader != "a"
            assert any("a cannot commit" in line and reason in line for line in caplog.messages)
            assert not nodes.logs["a"].status().ready
        await nodes.until(lambda: nodes.table().at(0).leader == "a" and nodes.logs["a"].status().ready)
        await assert_lines(client, "first", "second")
