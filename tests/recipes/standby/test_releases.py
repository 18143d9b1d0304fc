"""Replicas that are too old are rejected, as followers and as leaders."""

import asyncio
from contextlib import closing

import msgspec
import pytest

from incumbent.net.framing import LENGTH_BYTES
from incumbent.recipes.log.journal import Journal
from incumbent.recipes.log.messages import LogCut, LogPosition, LogRecords
from incumbent.recipes.log.releases import PREVIOUS_RELEASE
from incumbent.recipes.standby.cell import StandbyCell
from incumbent.recipes.standby.frames import CODEC, VERSION, JoinRefused, ReplicaJoins, SnapshotTurn
from incumbent.recipes.standby.host import StandbyHost
from incumbent.recipes.standby.passive import FollowerRefused, PassiveReplica
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.sequencer import RecordKind, encode_record
from incumbent.recipes.standby.streams import FrameStream
from tests.recipes.standby.replicas import Total, steady

RECORD = encode_record(RecordKind.SESSION_OPENED, 1, b"s" * 16)


def first_frame_of_0_8_0(history, epoch):
    return ["joins", 1, "total", "b", "b1", history, epoch, 1, True, 10, "b.example:7000"]


def too_old(who):
    return (
        f"{who} runs incumbent 0.5.0 or earlier, but the oldest supported release is {PREVIOUS_RELEASE}; "
        "upgrade it, and keep its directory"
    )


def test_the_first_frame_has_the_fields_that_the_previous_release_reads():
    joins = ReplicaJoins(VERSION, "total", "b", "b1", 1, 2, snapshot_every=10, address="b.example:7000")
    assert msgspec.msgpack.decode(CODEC.encode(joins)[LENGTH_BYTES:]) == first_frame_of_0_8_0(1, 2)


@pytest.mark.slow
@pytest.mark.parametrize("fields", [8, 9, 10], ids=["0.2.0", "0.3.0", "0.4.0 and 0.5.0"])
async def test_an_old_follower_only_receives_its_rejection(tmp_path, fields):
    """It would give up its journal at an OutputsDigest that differs. Without `retry`, it logs the problem."""
    async with steady(tmp_path, "a", snapshot_every=10) as replicas:
        await replicas.send(b"1")
        leader = replicas.standbys["a"]
        responses = []
        stream = FrameStream(lambda _, frame: responses.append(frame))
        await asyncio.get_running_loop().create_connection(lambda: stream, *leader.address)
        stream.send(first_frame_of_0_8_0(leader._known.history, leader._known.epoch)[:fields])
        stream.send(LogPosition(leader._known.epoch, 0, 0))
        await replicas.until(stream.closed.is_set, 10)
        assert responses == [JoinRefused(too_old("the follower"), retry=False)]
        assert await replicas.send(b"1") == 2
        assert set(leader._known.in_sync) == {"a"}


@pytest.mark.parametrize(
    "first",
    [LogRecords(2, 2, 1, (RECORD,), 2), LogCut(2, 0, 0), SnapshotTurn(0, 0)],
    ids=lambda frame: type(frame).__name__,
)
async def test_an_old_leader_is_rejected_before_it_changes_the_log(tmp_path, first):
    def respond(stream, frame):
        if isinstance(frame, LogPosition):
            stream.send(first)
            stream.close()

    loop = asyncio.get_running_loop()
    with closing(await Journal.open(tmp_path, "total", "b")) as journal:
        state = await ReplicaState.open(journal, Total(), 10)
        state.log.append(1, [RECORD])
        follower = PassiveReplica(state, "total", "b", StandbyCell(epoch=2, leader="a"), "b.example:7000")
        async with await loop.create_server(lambda: FrameStream(respond), "127.0.0.1", 0) as leader:
            with pytest.raises(FollowerRefused) as raised:
                await follower.follow(leader.sockets[0].getsockname(), StandbyHost())
        assert str(raised.value) == too_old("the leader")
        assert raised.value.lasts
        assert state.log.end == 1
