"""Large orders, outputs and states are sent in parts that the other side takes."""

import asyncio
from contextlib import aclosing

import pytest

from incumbent.recipes.log.epochs import EpochLog
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.leader import LogLeader
from incumbent.recipes.log.messages import MESSAGE_BYTES_MAX, LogPosition
from incumbent.recipes.standby import replica
from incumbent.recipes.standby.frames import ORDER_BYTES_MAX
from tests.recipes.standby.replicas import Total, running


def test_a_message_has_as_many_records_as_fit():
    leader = LogLeader("a", EpochLog(), InSyncSet(epoch=1), b"opening", stored=0, committed=0)
    leader.append([b"x" * (MESSAGE_BYTES_MAX // 3)] * 9 + [b"x" * 2 * MESSAGE_BYTES_MAX] + [b"x"] * 100)
    leader.joined("b", "b1")
    leader.heard("b", LogPosition(1, 0, 0))
    sizes = []
    while (records := leader.next_records("b")) is not None:
        assert records.base == sum(sizes)
        sizes.append(len(records.payloads))
        assert len(records.payloads) == 1 or sum(map(len, records.payloads)) <= MESSAGE_BYTES_MAX
    assert sum(sizes) == 111
    assert len(sizes) < 15


class Echo(Total):
    """Its outputs are as large as its orders."""

    def apply(self, order, at_ms):
        super().apply(order, at_ms)
        return [order]


@pytest.mark.slow
async def test_many_large_orders_at_once_are_applied(tmp_path):
    order = b"1".rjust(ORDER_BYTES_MAX)
    async with running(tmp_path, "", minimum=2) as replicas, replicas.client() as client:
        for name in "ab":
            replicas.start(name, Echo())
        async with asyncio.timeout(30):
            answers = await asyncio.gather(*(client.send(order) for _ in range(70)))
            assert answers == [(order,)] * 70
            async with aclosing(client.outputs()) as outputs:
                for _ in range(70):
                    assert (await anext(outputs)).data == order


class Heavy(Total):
    """Its state is larger than what a connection may hold back."""

    def dump(self):
        return super().dump().rjust(80 << 20)


@pytest.mark.slow
@pytest.mark.long
async def test_a_large_state_is_sent_to_a_new_replica(tmp_path):
    async with running(tmp_path, "", snapshot_every=50) as replicas, replicas.client() as client:
        replicas.start("a", Heavy())
        await asyncio.gather(*(client.send(b"1") for _ in range(60)))
        await replicas.until(replicas.standbys["a"]._state.journal.read_snapshot)
        await replicas.stop("a")
        replicas.start("a", Heavy())  # its log begins behind the snapshot
        replicas.start("b", Heavy())
        await replicas.in_sync("a", "b")
        await replicas.until(lambda: replicas.machines["b"].total == 60)


@pytest.mark.slow
async def test_large_orders_are_replaced_by_a_snapshot_before_they_fill_the_memory(tmp_path, monkeypatch):
    """All replicas take it at the same order, so that they can be compared."""
    monkeypatch.setattr(replica, "SNAPSHOT_BYTES", 1000)
    async with running(tmp_path, "ab") as replicas, replicas.client() as client:
        await replicas.in_sync("a", "b")
        for _ in range(40):
            await client.send(b"1".rjust(100))
        states = [standby._state for standby in replicas.standbys.values()]
        await replicas.until(lambda: all(state.log.start > 20 for state in states))
        assert states[0]._states.ours.items() & states[1]._states.ours.items()
        assert all(state.log.end - state.log.start < 30 for state in states)
        await replicas.stop(replicas.active)
        assert await client.send(b"1") == (b"41",)
