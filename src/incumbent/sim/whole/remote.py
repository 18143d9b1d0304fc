"""Clients on hosts of their own, which run the production client, call server and relay over simulated connections."""

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from typing import Final

from incumbent.consensus.protocols import protocol_named
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.engines.cluster.remote import RemoteLink
from incumbent.ids import NodeId
from incumbent.leadership.connect import Cluster, connect
from incumbent.leadership.support.environment import Environment
from incumbent.net.address import Address
from incumbent.sim.network import MS, SimNetwork
from incumbent.sim.whole.candidate import HostClock
from incumbent.sim.whole.process import Process, ProcessDeadlines
from incumbent.sim.whole.streams import SimConnections, SimServer
from incumbent.sim.whole.voter import WholeVoter
from incumbent.sim.world import SimWorld
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.serving.calls import CallServer
from incumbent.voter.serving.relay import Relay
from incumbent.voter.transport.connection import LIMITS, FrameConnection
from incumbent.voter.transport.formation import peer_hello
from incumbent.voter.transport.frames import Bye, Frame, Hello, Refuse

CLUSTER: Final = "sim"
BREAK_NS: Final = round(1000 * LIMITS.unacknowledged_timeout_s) * MS
DIAL_S: Final = 60.0
"""The client's own timeout ends a dial."""


class RemoteClients:
    """The hosts of clients, and their network to `voters`, which must keep running."""

    def __init__(
        self, world: SimWorld, voters: Mapping[NodeId, WholeVoter], hosts: Sequence[NodeId], *, rejects: bool
    ) -> None:
        self._kernel = world.kernel
        setting = world.setting
        self.network = SimNetwork(
            self._kernel.stream("clients' network"),
            [*world.names, *hosts],
            setting.topology,
            protocol_named(setting.protocol),
        )
        self._addresses: dict[str, Address] = {
            name: ("127.0.0.1", 7000 + voter.number) for name, voter in voters.items()
        }
        homes = {self._addresses[name]: name for name in voters}
        self._connections = SimConnections(
            self._kernel, self.network, homes, break_ns=BREAK_NS, dial_s=DIAL_S, rejects=rejects
        )
        self.processes = {host: Process(self._kernel, self._now_ns, _without_drift) for host in hosts}
        for host, process in self.processes.items():
            process.loop.dial = partial(self._connections.dial, process, host)
        for voter in voters.values():
            self._serve(voter)

    @asynccontextmanager
    async def connect(self, host: NodeId, ttl_s: float) -> AsyncIterator[Cluster]:
        """A new client, for a task in the process of `host`."""
        random = self._random(host)
        client = ClusterClient(self._addresses, CLUSTER, random=random)
        engine = ClusterEngine(RemoteLink(client), cluster=CLUSTER, voters=lambda: client.addresses)
        deadlines = ProcessDeadlines(self.processes[host], self._kernel, self._now_ns, _without_drift)
        environment = Environment(HostClock(self._now_ns), deadlines, random)
        try:
            async with connect(engine=engine, ttl=ttl_s, world=environment) as cluster:
                yield cluster
        finally:
            await engine.close()

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()

    def _serve(self, voter: WholeVoter) -> None:
        process = voter.process
        driver = voter.driver
        assert process is not None
        assert driver is not None
        calls = CallServer(self._addresses)
        calls.driver = driver
        new_client = partial(ClusterClient, self._addresses, CLUSTER, driver, random=self._random(voter.me))
        calls.relay = Relay(driver, new_client)
        hello = peer_hello(CLUSTER, voter.me, "", (), None)
        accept = partial(
            FrameConnection,
            LIMITS,
            on_connected=lambda _: None,
            on_frame=partial(_on_frame, calls, hello),
            on_closed=lambda _: None,
        )
        process.loop.dial = partial(self._connections.dial, process, voter.me)
        self._connections.serve(self._addresses[voter.me], SimServer(process, accept))
        process.spawn(calls.tell_followers(driver))
        process.run()

    def _random(self, host: NodeId) -> Random:
        return self._kernel.stream(f"client on {host} at {self._kernel.now_ns}")

    def _now_ns(self) -> int:
        return self._kernel.now_ns


def _on_frame(calls: CallServer, hello: Hello, connection: FrameConnection, frame: Frame) -> None:
    """Replaces `Network`, which needs real sockets."""
    if isinstance(frame, Hello):
        connection.send(hello)
        connection.opened(frame)
    elif not isinstance(frame, Bye | Refuse):
        calls.on_frame(connection, frame)


def _without_drift(delay_ns: int) -> int:
    return delay_ns
