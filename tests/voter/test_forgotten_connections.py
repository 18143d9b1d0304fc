"""Connections that a balancer has silently forgotten are replaced, between voters and by clients."""

import asyncio
import time
from dataclasses import replace
from pathlib import Path

import pytest

from incumbent.consensus.api import Envelope, Membership
from incumbent.errors import OutcomeUnknown, WatchLost
from incumbent.ids import LeaseId
from incumbent.kv.api import LeaseGrant, PutKey
from incumbent.voter.client import client as client_module
from incumbent.voter.client import voter_connection
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.transport.connection import FrameConnection
from tests.voter.cluster import STEADY, cluster, until
from tests.voter.test_transport import LIMITS, Peer, peers

pytestmark = pytest.mark.slow
QUICK = replace(LIMITS, pong_interval_s=0.02, handshake_timeout_s=5.0, linger_max_s=0.02)
LEASE = LeaseId(7)


def forget(connection: FrameConnection) -> None:
    """Nothing passes in either direction, and neither side is told."""
    connection._transport.pause_reading()
    connection._transport.write = lambda _: None
    connection._transport.write_eof = lambda: None


@pytest.mark.parametrize("which", ["outgoing", "bulk"])
async def test_a_voter_dials_again(which: str) -> None:
    async with peers("a", "b", limits=QUICK) as (a, b):
        link = a.network._links["b"]
        await until(lambda: link.bulk)
        forget(forgotten := getattr(link, which))
        await until(lambda: link.outgoing and link.bulk and getattr(link, which) is not forgotten)
        a.network.send([Envelope(b.id, b"bulk"), Envelope(b.id, b"small")])
        await until(lambda: len(b.messages) == 2)


async def test_an_idle_connection_between_voters_stays() -> None:
    async with peers("a", "b", limits=QUICK) as (a, b):
        b.network.abort()
        formed = Membership(frozenset({a.id, b.id}))
        other = Peer("b", {"a": a.address, "b": b.address}, formed=formed, limits=QUICK)
        await until(lambda: a.network._links["b"].outgoing is None)
        await other.open()
        links = a.network._links["b"], other.network._links["a"]
        await until(lambda: all(link.outgoing for link in links))
        before, frames = [link.outgoing for link in links], []
        before[1]._on_frame = lambda _, frame: frames.append(frame)
        for _ in range(3 * QUICK.pongs_missed_max):
            await asyncio.sleep(QUICK.pong_interval_s)
        assert [link.outgoing for link in links] == before
        assert frames
        await other.network.close()


@pytest.mark.parametrize("ending", ["timeout", "cancellation"])
async def test_after_a_timeout_a_client_uses_new_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    monkeypatch.setattr(voter_connection, "UNRESPONSIVE_S", 0.05)
    monkeypatch.setattr(voter_connection, "PING_INTERVAL_S", 0.05)
    monkeypatch.setattr(client_module, "ATTEMPT_TIMEOUT_S", 600.0)
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as voters, voters.client() as client:
        await client.submit(LeaseGrant(LEASE, 600 * 10**9), timeout=20)
        old: list[VoterConnection] = [await client._pool.dial(name) for name in "abc"]
        for caller in old:
            forget(caller._connection)
        with pytest.raises((OutcomeUnknown, TimeoutError)):
            await asyncio.wait_for(
                client.renew(LEASE, timeout=0.1 if ending == "timeout" else 600),
                600 if ending == "timeout" else 0.1,
            )
        assert (await client.renew(LEASE, timeout=20)).succeeded
        await until(lambda: not any(caller.is_open for caller in old))


async def test_a_command_on_a_replaced_connection_still_gets_its_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The voter may only be slow."""
    monkeypatch.setattr(voter_connection, "UNRESPONSIVE_S", 0.05)
    monkeypatch.setattr(voter_connection, "PING_INTERVAL_S", 600.0)
    async with cluster(tmp_path, "a") as voters, voters.client() as client:
        await client.submit(LeaseGrant(LEASE, 600 * 10**9), timeout=20)
        old = await client._pool.dial("a")
        old._connection._transport.pause_reading()
        command = asyncio.create_task(client.submit(PutKey(b"k", b"v"), timeout=20))
        with pytest.raises(OutcomeUnknown):
            await client.renew(LEASE, timeout=0.1)
        assert await client._pool.dial("a") is not old
        old._connection._transport.resume_reading()
        assert (await command).succeeded


async def test_a_client_with_a_busy_loop_keeps_a_watch_until_the_voter_is_silent(tmp_path, monkeypatch):
    monkeypatch.setattr(voter_connection, "PING_INTERVAL_S", 0.01)
    async with cluster(tmp_path, "a", timing=STEADY) as voters, voters.client() as client:
        result = await client.submit(PutKey(b"k", b"v"), timeout=20)
        caller = await client._pool.dial("a")
        watch = asyncio.ensure_future(anext(caller.watch(b"k", None, result.revision)))
        for _ in range(40):
            time.sleep(0.02)
            await asyncio.sleep(0)
        assert caller.is_open
        forget(caller._connection)
        with pytest.raises(WatchLost):
            await watch
