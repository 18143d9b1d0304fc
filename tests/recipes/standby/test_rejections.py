"""A command that makes the state machine raise is rejected on all replicas, or on none."""

import asyncio
from contextlib import aclosing

import pytest

from incumbent.errors import InvalidInput
from incumbent.recipes.log import leader
from incumbent.recipes.standby import rejections
from tests.recipes.standby.replicas import Total, steady

pytestmark = pytest.mark.slow


class Unlucky(Total):
    """Fails after it has changed its state."""

    def apply(self, order, at_ms):
        outputs = super().apply(order, at_ms)
        if order == b"13":
            raise RuntimeError("unlucky")
        return ["text"] if order == b"14" else outputs


@pytest.mark.parametrize(("names", "every"), [("a", 1000), ("abc", 1000), ("abc", 3)])
async def test_rejected_commands_leave_no_trace(tmp_path, names, every):
    async with steady(tmp_path, "", snapshot_every=every) as replicas, replicas.client() as client:
        await replicas.start_in_order(names, Unlucky)
        sent = asyncio.gather(
            *map(client.send, (b"1", b"13", b"1", b"14", b"13", b"1")), return_exceptions=True
        )
        one, unlucky, two, text, again, three = await asyncio.wait_for(sent, 30)
        assert (one, two, three) == ((b"1",), (b"2",), (b"3",))
        assert {type(error) for error in (unlucky, text, again)} == {InvalidInput}
        assert "RuntimeError: unlucky" in str(unlucky)
        assert "list of bytes" in str(text)
        await replicas.until(lambda: all(one.total == 3 for one in replicas.machines.values()))
        await replicas.stop_all()
        for name in names:
            replicas.start(name, Total())  # corrected code must skip the same commands
        assert await replicas.send(b"1") == 4
        async with aclosing(client.outputs()) as outputs:
            assert [(await anext(outputs)).data for _ in range(4)] == [b"1", b"2", b"3", b"4"]


@pytest.mark.parametrize("faulty", ["a", "b"], ids=["leader", "follower"])
async def test_replica_that_fails_alone_stops(tmp_path, faulty):
    """P69."""
    async with steady(tmp_path, "", minimum=2) as replicas:
        for name in "abc":
            await replicas.start_in_order(name, Unlucky if name == faulty else Total)
        assert await replicas.send(b"13") == 13
        with pytest.raises(RuntimeError, match="unlucky"):
            await asyncio.wait_for(replicas.tasks.pop(faulty), 20)
        assert await replicas.send(b"1") == 14


async def test_new_replica_with_corrected_code_skips_rejected_command(tmp_path, monkeypatch):
    """It receives the command before the rejection."""
    monkeypatch.setattr(leader, "RECORDS_SENT_MAX", 1)
    applied = []

    class Corrected(Total):
        def apply(self, order, at_ms):
            applied.append(order)
            return super().apply(order, at_ms)

    async with steady(tmp_path, "") as replicas:
        replicas.start("a", Unlucky())
        with pytest.raises(InvalidInput):
            await replicas.send(b"13")
        await replicas.send(b"1")
        replicas.start("b", Corrected())
        await replicas.until(lambda: b"1" in applied)
    assert applied == [b"1"]


async def test_successor_alone_does_not_reject_what_may_be_acknowledged(tmp_path, monkeypatch, caplog):
    """P60."""
    monkeypatch.setattr(rejections, "CONFIRM_S", 1000)
    async with steady(tmp_path, "") as replicas:
        await replicas.start_in_order("a")
        await replicas.start_in_order("b", Unlucky)
        assert await replicas.send(b"13") == 13
        await replicas.stop("a")
        await replicas.until(lambda: "start another replica" in caplog.text)
        replicas.start("c")
        with pytest.raises(RuntimeError, match="unlucky"):
            await asyncio.wait_for(replicas.tasks.pop("b"), 20)
        assert await replicas.send(b"1") == 14


async def test_faulty_release_does_not_reject_old_commands_on_replay(tmp_path):
    """P60."""
    async with steady(tmp_path, "a") as replicas:
        await replicas.send(b"13")
        await replicas.until(lambda: replicas.standbys["a"]._state._confirmed > 2)
        await replicas.stop("a")
        replicas.start("a", Unlucky())
        with pytest.raises(RuntimeError, match="unlucky"):
            await asyncio.wait_for(replicas.tasks.pop("a"), 20)
        replicas.start("a")
        assert await replicas.send(b"1") == 14
