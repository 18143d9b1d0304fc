"""One interface to each kind of node that listens on the network, for test_listeners.py."""

import asyncio
import json
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest

from incumbent.consensus.api import Timing
from incumbent.errors import OutcomeUnknown
from incumbent.kv.api import PutKey
from incumbent.net.address import address_of
from incumbent.net.security import ConnectionSecurity
from incumbent.net.streams import MessageStream
from incumbent.net.tls import Tls, dial
from incumbent.recipes.log.messages import LogPosition
from incumbent.recipes.partition_logs import PartitionClient
from incumbent.recipes.partition_logs import frames as partition_frames
from incumbent.recipes.standby import StandbyClient
from incumbent.recipes.standby import frames as standby_frames
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.transport.connection import LIMITS, FrameConnection
from incumbent.voter.transport.formation import peer_hello
from incumbent.voter.transport.frames import Refuse
from tests.recipes.partition_logs import nodes as partition_nodes
from tests.recipes.standby import replicas
from tests.voter.cluster import CLUSTER, MS, cluster, until

WITHIN_S = 30
SECRET = b"271828"
"""A record that only nodes may copy."""


class RecipeListener:
    """Subclasses have a `codec`, and `follow`: the address of a leader, and the frames that ask for its log."""

    def addresses(self, nodes):
        return list(nodes.addresses.values())

    def all_run(self, nodes):
        return not any(task.done() for task in nodes.tasks.values())

    async def can_replicate(self, nodes, tls):
        received = []
        stream = MessageStream(self.codec, lambda _, frame: received.append(frame))
        address, frames = target = self.follow(nodes)
        await ConnectionSecurity(tls).dial(stream, address_of("address", address))
        for frame in frames:
            stream.send(frame)
        await nodes.until(
            lambda: (
                stream.closed.is_set() or SECRET.decode() in repr(received) or self.follow(nodes) != target
            )
        )
        stream.close()
        await stream.closed.wait()
        if SECRET.decode() in repr(received):
            return True
        return self.follow(nodes) != target and await self.can_replicate(nodes, tls)  # the leader has moved


class StandbyListener(RecipeListener):
    codec = standby_frames.CODEC

    @asynccontextmanager
    async def running(self, path, **options):
        async with replicas.steady(path, **options) as nodes:
            await nodes.in_sync(*"abc")  # until then, no other replica can take over
            yield nodes

    async def request(self, addresses, body=b"1", **options):
        async with asyncio.timeout(WITHIN_S), StandbyClient("total", addresses, **options) as client:
            return await client.send(body)

    def follow(self, nodes):
        known = nodes.standbys[nodes.active]._known
        joins = standby_frames.ReplicaJoins(
            1, "total", "x", "x1", known.history, known.epoch, address=known.address
        )
        return known.address, [joins, LogPosition(known.epoch, 0, 0)]


class PartitionListener(RecipeListener):
    codec = partition_frames.CODEC

    @asynccontextmanager
    async def running(self, path, **options):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(partition_nodes, "TTL_S", 30)
            async with partition_nodes.running(path, partitions=1, **options) as nodes:
                await nodes.in_sync(*"abc")
                yield nodes

    async def request(self, addresses, body=b"1", **options):
        async with asyncio.timeout(WITHIN_S), PartitionClient("lines", addresses, **options) as client:
            return await client.ask(0, json.dumps(["append", body.decode()]).encode())

    def follow(self, nodes):
        state = nodes.table().at(0)
        position = partition_frames.LogFrame(0, LogPosition(state.epoch, 0, 0))
        return nodes.addresses[state.leader], [
            partition_frames.NodeFollows(1, "lines", "x", "d", "x1", peer=state.leader),
            position,
        ]


class VoterListener:
    TIMING = Timing(heartbeat_ns=50 * MS, election_timeout_min_ns=500 * MS, election_timeout_max_ns=1000 * MS)

    def running(self, path, tls=None):
        return cluster(path, *"abc", timing=self.TIMING, tls=lambda _: tls)

    def addresses(self, nodes):
        return [f"{host}:{port}" for host, port in nodes.addresses.values()]

    def all_run(self, nodes):
        return not any(voter._task.done() for voter in nodes.voters.values())

    async def request(self, addresses, body=b"1", tls=None):
        voters = {name: address_of("address", one) for name, one in zip("abc", addresses, strict=True)}
        client = ClusterClient(voters, CLUSTER, tls=tls and Tls(tls))
        async with asyncio.timeout(WITHIN_S), AsyncExitStack() as stack:
            stack.push_async_callback(client.close)
            while True:
                with suppress(OutcomeUnknown):  # an election on a busy machine
                    return await client.submit(PutKey(b"key", body), timeout=WITHIN_S)

    async def can_replicate(self, nodes, tls):
        """Whether voter a accepts the connection as one from voter b."""
        identity, received = nodes.voters["b"]._formation._identity, []
        hello = peer_hello(CLUSTER, "b", identity.disk, nodes.names, identity.membership)
        connection = FrameConnection(
            LIMITS,
            on_connected=lambda made: made.send(hello),
            on_frame=lambda _, frame: received.append(frame),
            on_closed=lambda _: None,
        )
        await dial(lambda: connection, nodes.addresses["a"], Tls(tls))
        await until(lambda: received, WITHIN_S)
        connection.abort()
        return not isinstance(received[0], Refuse)


RECIPES = {"standby": StandbyListener(), "partitions": PartitionListener()}
LISTENERS = {**RECIPES, "voter": VoterListener()}
