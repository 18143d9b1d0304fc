"""Restarts with other settings and addresses, dumps that differ, and a full disk."""

import asyncio
import errno
import os
import pickle
import time

import pytest

from incumbent.errors import StateDiverged, StorageFailed
from tests.recipes.standby.replicas import Total, running, steady

pytestmark = pytest.mark.slow


class Slow(Total):
    def apply(self, order, at_ms):
        time.sleep(0.01)
        return super().apply(order, at_ms)


class Salted(Total):
    def dump(self):
        return os.urandom(8).hex().encode() + super().dump()

    def load(self, saved):
        super().load(saved[16:])


class Pickled(Total):
    """After a load, equal keys are different objects, so pickle writes them twice."""

    def __init__(self):
        super().__init__()
        self.orders = []

    def apply(self, order, at_ms):
        self.orders.append({"quantity": int(order)})
        return super().apply(order, at_ms)

    def dump(self):
        return pickle.dumps((self.total, self.orders))

    def load(self, saved):
        self.total, self.orders = pickle.loads(saved)


async def add_until(replicas, condition):
    async with asyncio.timeout(30), replicas.client() as client:
        while not condition():
            await client.send(b"1")


async def pass_snapshots(replicas):
    """Until every replica has stored several more."""
    states = [one._state for one in replicas.standbys.values()]
    end = max(state.log.end for state in states) + 40
    await add_until(replicas, lambda: all(state.log.start > end for state in states))


async def test_restarted_follower_is_not_ready_until_it_has_replayed_its_log(tmp_path):
    async with running(tmp_path, "", minimum=2) as replicas, replicas.client() as client:
        await replicas.start_in_order("abc")
        await asyncio.gather(*(client.send(b"1") for _ in range(200)))
        await replicas.stop("c")
        replicas.start("c", Slow())
        await replicas.until(lambda: not replicas.standbys["c"].status().problem)
        assert replicas.machines["c"].total == 200


async def test_higher_minimum_warns_and_applies_once_enough_replicas_are_in_sync(tmp_path, caplog):
    """P61."""
    async with steady(tmp_path, "a") as replicas:
        assert await replicas.send(b"1") == 1
        await replicas.stop("a")
        assert "minimum" not in caplog.text.replace(tmp_path.name, "")
        replicas.start("a", minimum=2)
        assert await replicas.send(b"1") == 2
        assert "a has minimum=2, but the group uses 1" in caplog.text
        replicas.start("b", minimum=2)
        await replicas.until(lambda: replicas.standbys["a"].status().minimum == 2)
        await replicas.stop("b")
        await replicas.in_sync("a")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(replicas.send(b"1"), 0.5)


async def test_lower_minimum_warns_and_applies_only_on_request(tmp_path, caplog):
    """P61 P69."""
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("ab")
        assert await replicas.send(b"1") == 1
        await replicas.stop("b")
        await replicas.in_sync("a")
        await replicas.stop("a")
        replicas.start("a", minimum=1)
        await replicas.until(lambda: replicas.active)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(replicas.send(b"0"), 0.5)
        assert "lower_minimum=True" in caplog.text
        await replicas.stop("a")
        replicas.start("a", minimum=1, lower_minimum=True)
        assert await replicas.send(b"1") == 2
        assert list(replicas.standbys["a"]._known.members) == ["a"]


async def test_pickle_warns_at_the_start_and_only_different_outputs_stop_a_follower(tmp_path, caplog):
    """P69."""
    async with steady(tmp_path, "", minimum=2, snapshot_every=10) as replicas:
        await replicas.start_in_order("abc", Pickled)
        assert "dump() uses pickle" in caplog.text
        await pass_snapshots(replicas)
        await replicas.stop("c")
        await replicas.in_sync("a", "b")
        await replicas.start_in_order("c", Pickled)
        await pass_snapshots(replicas)
        replicas.machines["c"].total += 1
        await add_until(replicas, replicas.tasks["c"].done)
        with pytest.raises(StateDiverged, match="outputs differ"):
            await replicas.tasks.pop("c")


@pytest.mark.parametrize(("names", "minimum"), [("abc", 2), ("abc", 1), ("ab", 2)])
async def test_unreproducible_dumps_warn_and_stop_nobody(tmp_path, caplog, names, minimum):
    async with steady(tmp_path, "", minimum=minimum, snapshot_every=10) as replicas:
        await replicas.start_in_order(names, Salted)
        await pass_snapshots(replicas)
        assert "dump() is not reproducible" in caplog.text
        assert not any(task.done() for task in replicas.tasks.values())


@pytest.mark.parametrize("faulty", "bc")
async def test_follower_stops_if_only_its_dump_differs(tmp_path, faulty):
    """P69. The outputs are equal."""
    async with steady(tmp_path, "", minimum=2, snapshot_every=10) as replicas:
        await replicas.start_in_order("abc")
        replicas.machines[faulty].dump = lambda: b"-1"
        await add_until(replicas, replicas.tasks[faulty].done)
        with pytest.raises(StateDiverged, match=r"dump\(\) differs"):
            await replicas.tasks.pop(faulty)
        assert await replicas.send(b"0") > 0


async def test_replicas_that_exchange_addresses_get_back_in_sync(tmp_path):
    async with steady(tmp_path, "", minimum=2) as replicas, replicas.client() as client:
        await replicas.start_in_order("abc")
        await client.send(b"1")
        await replicas.stop_all()
        replicas.addresses = dict(zip("bca", replicas.addresses.values(), strict=True))
        for name in "bca":
            replicas.start(name)
        await replicas.until(lambda: not any(one.status().problem for one in replicas.standbys.values()))
        assert await client.send(b"1") == (b"2",)


async def test_leader_with_a_full_disk_stops_and_rejoins_once_there_is_space(tmp_path):
    def no_space(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("abc")
        replicas.standbys["a"]._state.journal._storage._append = no_space
        assert await replicas.send(b"1") == 1
        with pytest.raises(StorageFailed, match="the disk is full: free some space"):
            await replicas.tasks.pop("a")
        await replicas.start_in_order("a")
        await replicas.until(lambda: replicas.machines["a"].total == 1)
