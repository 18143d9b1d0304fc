"""Hosts that never respond don't hold up a new client, a guardian or an operator."""

import asyncio
import socket
from dataclasses import replace

import pytest

from incumbent.engines.cluster import remote
from incumbent.errors import IdentityMismatch
from incumbent.ids import NodeId
from incumbent.kv.api import Range
from incumbent.voter.client import client as client_module
from incumbent.voter.client import operator as operator_module
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.operator import Operator
from incumbent.voter.transport.connection import LIMITS
from incumbent.voter.transport.frames import LeaderAnnounced
from tests.voter.cluster import CLUSTER, cluster
from tests.voter.test_calls import DONE, NOT_LEADER, answer, scripted

ENDLESS = replace(LIMITS, connect_timeout_s=600.0, handshake_timeout_s=600.0)
"""With these limits, code that waits for a lost host's timeout fails the test."""


@pytest.fixture
def lost():
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        yield [one.getsockname(), other.getsockname()]


async def test_a_new_client_does_not_wait_for_lost_hosts(tmp_path, monkeypatch, close_later, lost):
    monkeypatch.setattr(remote, "LIMITS", ENDLESS)
    async with cluster(tmp_path, "a") as one, asyncio.timeout(20):
        engine = close_later(await remote.open_remote([*lost, one.addresses["a"]], CLUSTER))
        assert (await engine.roster("e")).members == ()


async def test_a_new_client_reports_a_rejection_if_no_host_accepts_it(tmp_path):
    async with cluster(tmp_path, "a") as one:
        with pytest.raises(IdentityMismatch):
            await remote.open_remote([one.addresses["a"]], "another")


async def test_a_client_with_stored_addresses_does_not_wait_for_lost_hosts(
    tmp_path, monkeypatch, close_later, lost
):
    """A guardian starts like this."""
    monkeypatch.setattr(client_module, "ATTEMPT_TIMEOUT_S", 600.0)
    async with cluster(tmp_path, "a") as one, asyncio.timeout(20):
        addresses = {"x": lost[0], "y": lost[1], **one.addresses}
        client = close_later(ClusterClient(addresses, CLUSTER, limits=ENDLESS, first="x"))
        assert (await client.read(Range(b"k"), timeout=600)).succeeded


async def test_an_operator_tries_lost_hosts_only_in_the_first_step(tmp_path, monkeypatch, lost):
    monkeypatch.setattr(operator_module, "LIMITS", ENDLESS)
    asked, inspect = [], Operator.inspect
    monkeypatch.setattr(Operator, "inspect", lambda self, at: asked.append(at) or inspect(self, at))
    async with cluster(tmp_path, "a") as one, asyncio.timeout(20):
        operator = Operator(CLUSTER, [*lost, one.addresses["a"]], asyncio.get_running_loop().time() + 600)
        assert (await operator.members())["voters"] == [one.voters["a"].me]
        monkeypatch.setattr("incumbent.net.dialing.NEXT_ADDRESS_S", 600.0)
        await operator.members()
        assert asked == [*lost, one.addresses["a"], one.addresses["a"]]


@pytest.mark.parametrize("was_leader", [False, True])
async def test_a_client_that_is_connected_to_a_minority_looks_for_the_other_voters(close_later, was_leader):
    async with scripted(a=answer(NOT_LEADER), b=answer(NOT_LEADER), c=answer(DONE)) as (addresses, _):
        client = close_later(ClusterClient(addresses, "app"))
        for name in "ab":
            await client._pool.dial(name)
        if was_leader:
            client._on_led("c", LeaderAnnounced(1, NodeId("c.0"), None))
            client._hint = None
        assert await client.read(Range(b"k"), timeout=20) == DONE.result
