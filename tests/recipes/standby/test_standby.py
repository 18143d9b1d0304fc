"""Replicas of one state machine: the elected one is active, and another takes over the same state."""

import asyncio
import logging
from contextlib import aclosing

import pytest

import incumbent
from incumbent.errors import IncarnationChanged, InvalidInput, StateDiverged, Unsupported
from incumbent.recipes.standby import Standby, active
from tests.recipes.standby.replicas import Total, running

pytestmark = pytest.mark.slow


async def test_another_replica_takes_over_the_state(tmp_path):
    """P71."""
    async with running(tmp_path) as replicas, replicas.client() as client:
        assert await client.send(b"5") == (b"5",)
        await replicas.in_sync(*"abc")
        for total in (6, 7, 8):
            await replicas.stop(replicas.active)
            assert await client.send(b"1") == (b"%d" % total,)
            for name in set("abc") - set(replicas.tasks):
                replicas.start(name)
            await replicas.in_sync(*"abc")
        async with aclosing(client.outputs(first=2)) as outputs:  # a sink that has booked the first two
            assert (await anext(outputs))[::2] == (2, b"7")


async def test_outputs_come_once_and_without_a_gap_over_a_takeover(tmp_path):
    """P70."""
    async with running(tmp_path) as replicas, replicas.client() as client:
        seen = []

        async def listen():
            async with aclosing(client.outputs()) as outputs:
                async for output in outputs:
                    seen.append(output)  # noqa: PERF401  - it never ends

        listening = asyncio.create_task(listen())
        for _ in range(3):
            await asyncio.gather(*(client.send(b"1") for _ in range(300)))
            await replicas.in_sync(*"abc")
            await replicas.stop(replicas.active)
            await client.send(b"1")
            for name in set("abc") - set(replicas.tasks):
                replicas.start(name)
        await replicas.until(lambda: len(seen) >= 903)
        listening.cancel()
        assert [(one.number, one.data) for one in seen] == [(n, b"%d" % (n + 1)) for n in range(903)]
        tokens = [one.token for one in seen]
        assert tokens == sorted(tokens)
        assert len(set(tokens)) >= 3


async def test_a_payment_that_is_sent_again_by_the_next_active_replica_is_known_by_its_number(tmp_path):
    """P70: it was booked, and its sender died before it could say so. The next token is higher, so the token alone would let it pass."""
    booked = []

    def book(output):
        """What a bank does: nothing of a former sender, and no number twice."""
        if output.token >= max((one.token for one in booked), default=0) and output.number == len(booked):
            booked.append(output)

    async with running(tmp_path) as replicas, replicas.client() as client:
        for _ in range(3):
            await client.send(b"1")
        await replicas.in_sync(*"abc")
        async with aclosing(client.outputs()) as outputs:
            late = [await anext(outputs) for _ in range(3)]
        book(late[0])
        book(late[1])
        await replicas.stop(replicas.active)
        await client.send(b"1")
        async with aclosing(client.outputs()) as outputs:  # a sender that does not know what was booked
            again = [await anext(outputs) for _ in range(4)]
        assert [(one.number, one.data) for one in again[:3]] == [(one.number, one.data) for one in late]
        assert again[0].token > late[0].token
        for output in (*again, *late):
            book(output)
        assert [one.data for one in booked] == [b"1", b"2", b"3", b"4"]


async def test_a_replica_without_every_order_does_not_lead(tmp_path):
    """P69."""
    async with running(tmp_path, "ab") as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync("a", "b")
        first = replicas.active
        other = "b" if first == "a" else "a"
        await replicas.stop(other)
        await client.send(b"1")  # only the active replica has it
        await replicas.stop(first)
        replicas.start(other)
        replicas.start("c")
        await asyncio.sleep(0.5)
        assert replicas.active is None
        replicas.start(first)
        assert await client.send(b"1") == (b"3",)
        assert replicas.active == first


async def test_an_empty_disk_under_an_old_name_is_a_new_replica(tmp_path):
    """P63."""
    async with running(tmp_path, "ab") as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync("a", "b")
        for name in "ab":
            await replicas.stop(name)
        (tmp_path / "a").rename(tmp_path / "gone")
        replicas.start("a")
        await asyncio.sleep(0.3)
        assert replicas.active is None
        replicas.start("b")
        assert await client.send(b"1") == (b"2",)
        assert replicas.active == "b"
        await replicas.in_sync("a", "b")


async def test_force_begins_a_new_history_that_everybody_hears_of(tmp_path, caplog):
    async with running(tmp_path, "ab", snapshot_every=16) as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync("a", "b")
        first = replicas.active
        other = "b" if first == "a" else "a"
        await replicas.stop(other)
        for _ in range(20):
            await client.send(b"10")  # lost with `first`, which has them in a snapshot
        outputs = client.outputs()
        assert (await anext(outputs)).data == b"1"
        await replicas.stop(first)
        replicas.start(other, force=True)
        await replicas.until(lambda: replicas.active == other)
        with pytest.raises(IncarnationChanged):
            while True:
                await asyncio.wait_for(anext(outputs), 10)
        await replicas.until(lambda: client.active == replicas.addresses[other])
        assert await client.send(b"1") == (b"2",)
        with caplog.at_level(logging.WARNING):
            replicas.start(first)  # puts its records aside, and takes the state of the new history
            await replicas.in_sync("a", "b")
        assert "from before a replica was forced" in caplog.text
        await replicas.until(lambda: replicas.machines[first].total == 2)
        assert list(tmp_path.glob(f"{first}/aside-1/log/*"))


async def test_a_replica_goes_on_from_its_snapshot(tmp_path):
    """P71."""
    async with running(tmp_path, "a", snapshot_every=10) as replicas, replicas.client() as client:
        for _ in range(25):
            await client.send(b"1")
        await replicas.stop("a")
        replicas.start("a")
        assert await client.send(b"1") == (b"26",)


async def test_a_new_replica_is_sent_a_snapshot(tmp_path):
    async with running(tmp_path, "a", snapshot_every=100) as replicas, replicas.client() as client:
        for _ in range(5):
            await asyncio.gather(*(client.send(b"1") for _ in range(100)))
        replicas.start("b")
        await replicas.in_sync("a", "b")
        await replicas.stop("a")
        assert await client.send(b"1") == (b"501",)
        async with aclosing(client.outputs(first=3)) as outputs:  # the replay window came with it
            assert (await anext(outputs)).data == b"4"


async def test_a_state_machine_that_depends_on_more_than_its_orders_is_found(tmp_path):
    """P69."""

    class Careless(Total):
        def dump(self):
            return b"%d" % (self.total + 1)

    async with running(tmp_path, "a", snapshot_every=10) as replicas, replicas.client() as client:
        await client.send(b"1")
        replicas.start("b", Careless())
        await replicas.in_sync("a", "b")
        for _ in range(20):
            await client.send(b"1")
        with pytest.raises(StateDiverged):
            await asyncio.wait_for(replicas.tasks.pop("b"), 10)


async def test_orders_wait_for_the_minimum_of_replicas(tmp_path, caplog, monkeypatch):
    """P61."""
    monkeypatch.setattr(active, "ALONE_S", 0.1)
    async with running(tmp_path, "a", minimum=2) as replicas, replicas.client() as client:
        sent = asyncio.create_task(client.send(b"1"))
        await replicas.until(lambda: replicas.active)
        await asyncio.sleep(0.3)
        assert not sent.done()
        assert caplog.text.count("only a;") == 1
        assert "minimum=1 and lower_minimum=True" in caplog.text
        replicas.start("b")
        assert await sent == (b"1",)


async def test_what_would_be_open_to_strangers_has_to_be_wanted(tmp_path):
    async with incumbent.connect(f"local://{tmp_path}/engine") as cluster:
        with pytest.raises(InvalidInput, match="listen"):
            Standby(cluster, "x", node="a", listen="0.0.0.0:1", directory=tmp_path, machine=Total())
        with pytest.raises(InvalidInput, match="listen"):
            Standby(cluster, "x", node="a", listen="7001", directory=tmp_path, machine=Total())


class Doubling(Total):
    """The next release: from version 2 of its rules on, orders count twice."""

    rules_version = 2

    def use_rules(self, version):
        self.factor = version

    def apply(self, order, at_ms):
        return super().apply(b"%d" % (int(order) * self.factor), at_ms)


async def test_new_rules_begin_when_the_last_replica_has_the_new_code(tmp_path):
    """No order is applied by two rules, whichever replicas were restarted so far."""
    async with running(tmp_path, minimum=2) as replicas, replicas.client() as client:
        await client.send(b"1")
        # The first restart of c makes a replica with the new code active, while c follows with the old code.
        for name, machine, total in zip(
            "abcc", (Doubling, Doubling, Total, Doubling), (2, 3, 4, None), strict=True
        ):
            await replicas.in_sync(*"abc")
            await replicas.stop(name)
            replicas.start(name, machine())
            if total:
                await replicas.in_sync(*"abc")
                await asyncio.sleep(10 * active.SET_LOOK_S)
                assert await client.send(b"1") == (b"%d" % total,)
        await replicas.in_sync(*"abc")
        await replicas.until(lambda: replicas.machines[replicas.active].factor == 2)
        before = int((await client.send(b"0"))[0])
        assert await client.send(b"1") == (b"%d" % (before + 2),)
        await replicas.stop("a")
        replicas.start("a")  # the old code again
        with pytest.raises(Unsupported, match="new code"):
            await asyncio.wait_for(replicas.tasks.pop("a"), 10)
        assert await client.send(b"1") == (b"%d" % (before + 4),)
