"""Snapshots, the replay window, advertised addresses and the blocking client."""

import asyncio
import sqlite3
import threading
from contextlib import aclosing

import pytest

from incumbent.errors import Compacted, EngineUnavailable, InvalidInput, OutcomeUnknown
from incumbent.recipes.standby import BlockingStandbyClient, sequencer
from incumbent.recipes.standby.host import StandbyHost
from tests.recipes.standby.replicas import Total, steady

pytestmark = pytest.mark.slow


async def test_dump_and_load_leave_the_event_loop_free(tmp_path):
    loop, calls = asyncio.get_running_loop(), []

    class Waiting(Total):
        """Returns only if the event loop, which renews the lease, runs meanwhile."""

        def wait(self, call):
            before, ran = self.total, threading.Event()
            loop.call_soon_threadsafe(loop.call_later, 0.02, ran.set)
            calls.append((call, ran.wait(5) and self.total == before))

        def dump(self):
            if self.total:
                self.wait("dump")
            return super().dump()

        def load(self, saved):
            self.wait("load")
            super().load(saved)

    async with steady(tmp_path, "", snapshot_every=10) as replicas, replicas.client() as client:
        replicas.start("a", Waiting())
        await asyncio.gather(*(client.send(b"1") for _ in range(35)))
        await replicas.until(lambda: replicas.standbys["a"]._state._former_end)
        await replicas.stop("a")
        for name in "ab":
            replicas.start(name, Waiting())
        await replicas.until(lambda: replicas.machines["b"].total == 35)
    assert set(calls) == {("dump", True), ("load", True)}


async def test_slow_snapshot_file_does_not_delay_commits(tmp_path):
    async with steady(tmp_path, "a", snapshot_every=5) as replicas:
        await replicas.in_sync("a")
        storage, done = replicas.standbys["a"]._state.journal._storage, threading.Event()
        write = storage.write_snapshot
        storage.write_snapshot = lambda *arguments: done.wait(60) and write(*arguments)
        try:
            assert [await replicas.send(b"1") for _ in range(6)] == [1, 2, 3, 4, 5, 6]
        finally:
            done.set()


async def test_machine_that_is_bound_to_its_thread_still_works(tmp_path, caplog):
    database = sqlite3.connect(":memory:")

    class Bound(Total):
        def dump(self):
            database.execute("select 1")
            return super().dump()

    async with steady(tmp_path, "", snapshot_every=2) as replicas:
        replicas.start("a", Bound())
        assert await replicas.send(b"1") == 1
    database.close()
    assert caplog.text.count("will block the event loop") == 1


async def test_replay_window_survives_restart_and_late_subscriber_catches_up(tmp_path, monkeypatch):
    """P70."""
    monkeypatch.setattr(sequencer, "OUTPUTS_KEPT_MAX", 20)
    async with steady(tmp_path, "a", snapshot_every=10) as replicas, replicas.client() as client:
        await asyncio.gather(*(client.send(b"1") for _ in range(50)))
        await replicas.until(lambda: replicas.standbys["a"]._state._former_end == 50)
        await replicas.stop("a")
        replicas.start("a")
        state = await client.request(b"0")
        assert state == ((b"50",), 51)
        async with aclosing(client.outputs(31)) as outputs:
            assert (await anext(outputs)).data == b"32"
        with pytest.raises(Compacted):
            await anext(client.outputs(30))
        await client.send(b"5")
        async with aclosing(client.outputs(state.next_output)) as outputs:
            assert (await anext(outputs)).data == b"55"


async def test_followers_connect_to_the_advertised_address(tmp_path):
    dialled = set()

    class PortMapping(StandbyHost):
        async def dial(self, stream, address):
            dialled.add(address)
            await super().dial(stream, replicas.standbys["a"].address)

    async with steady(tmp_path, "", minimum=2) as replicas:
        replicas.start("a", address="a.invalid:7001")
        await replicas.in_sync("a")
        replicas.start("b", host=PortMapping())
        assert await replicas.send(b"1") == 1
        assert dialled == {("a.invalid", 7001)}
        replicas.start("c", address="0.0.0.0:7001")
        with pytest.raises(InvalidInput, match="wildcard"):
            await replicas.tasks.pop("c")


async def test_blocking_client_works_from_threads_across_a_failover(tmp_path):
    async with steady(tmp_path, "") as replicas:
        with BlockingStandbyClient("total", replicas.addresses.values()) as client:
            with pytest.raises(OutcomeUnknown, match="may still be applied"):
                client.send(b"1", timeout=0.05)
            await replicas.start_in_order("ab")
            for bad in (b"five", "5"):
                with pytest.raises(InvalidInput, match="order"):
                    await asyncio.to_thread(client.send, bad, timeout=30)
            await replicas.in_sync("a", "b")
            sent = asyncio.gather(*(asyncio.to_thread(client.send, b"1", timeout=30) for _ in range(4)))
            await replicas.stop("a")
            assert sorted(await sent) == [(b"2",), (b"3",), (b"4",), (b"5",)]
            outputs = client.outputs(4)
            assert (await asyncio.to_thread(next, outputs)).data == b"5"
        for call in (lambda: next(outputs), lambda: client.send(b"1")):
            with pytest.raises(EngineUnavailable):
                call()
