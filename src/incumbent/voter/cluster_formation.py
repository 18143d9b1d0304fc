"""Forms the cluster of a voter, and keeps its view of the other nodes: their disks and addresses.

`formation` decides. This module has the network, stores the decision, and answers operators while there is no cluster yet.
"""

import asyncio
import os
from random import Random

from incumbent.consensus.api import Membership
from incumbent.consensus.protocols import protocol_named
from incumbent.errors import IdentityMismatch, IncumbentError, InvalidInput
from incumbent.ids import NodeId, make_node_id, name_of
from incumbent.net.address import show_address
from incumbent.net.tls import Tls
from incumbent.storage.identity import Identity
from incumbent.system.threads import in_thread
from incumbent.voter.config import VoterConfig
from incumbent.voter.loop.notes import Notes, logger
from incumbent.voter.serving.calls import CallServer
from incumbent.voter.serving.operator_server import OperatorServer
from incumbent.voter.transport.access import AccessRules
from incumbent.voter.transport.address_book import AddressBook
from incumbent.voter.transport.connection import FrameConnection, NetworkLimits
from incumbent.voter.transport.formation import FormCluster, WaitForNodes, decide, peer_hello
from incumbent.voter.transport.frames import Frame, Hello, Refuse, RefuseCode, refusal_error
from incumbent.voter.transport.network import Network
from incumbent.voter.transport.operator_frames import NOT_AN_OPERATOR, OperatorAnswer, OperatorRequest


class ClusterFormation:
    """Exists from the first hello of a voter until it stops."""

    def __init__(
        self, config: VoterConfig, identity: Identity, notes: Notes, limits: NetworkLimits, tls: Tls | None
    ) -> None:
        self.limits = limits
        self.tls = tls
        self.address_book = AddressBook(config.data_dir, {**config.peers, config.node: config.own_address})
        self.access = AccessRules(config.cluster, config.allow)
        self.calls = CallServer(self.address_book, limits, self.access)
        self.operator_server = OperatorServer(self.address_book, self._describe, self._initialize)
        self._config = config
        self._identity = identity
        # the present members, by the log; empty until the driver starts
        self._members: frozenset[NodeId] = frozenset()
        self._hello = self._make_hello()
        self._heard = asyncio.Event()
        self._refused: IncumbentError | None = None
        self._replace_by: float | None = None
        self._ordered: Membership | None = None  # the membership that an operator sent
        self.network = Network(
            self._hello,
            config.peers,
            protocol_named(config.protocol),
            Random(os.urandom(16)),
            on_hello=self._on_hello,
            on_refused=self._on_refused,
            on_call=self._on_call,
            on_note=lambda note: notes.add([note]),
            limits=limits,
            tls=tls,
        )

    async def close(self) -> None:
        """Close the connections to all nodes and clients."""
        self.operator_server.close()
        self.calls.close()
        await self.network.close()

    async def form(self) -> Membership:
        """Wait until the cluster is formed, store its first membership, and return it. Returns at once if it is stored already.

        Raises IdentityMismatch or InvalidInput if a peer says that this node cannot take part.
        """
        if self._identity.membership is not None:
            return self._identity.membership
        why = ""
        while isinstance(decision := self._decide(), WaitForNodes):
            self._heard.clear()
            if self._refused is not None:
                raise self._refused
            if decision.why != why and self._replace_by is None:
                why = decision.why
                logger.info(
                    "node=%s is waiting to form cluster %s: %s", self._config.node, self._config.cluster, why
                )
            try:
                async with asyncio.timeout_at(self._replace_by):
                    await self._heard.wait()
            except TimeoutError:
                raise IdentityMismatch(self._how_to_replace()) from None
        membership = decision.membership
        self._identity = await in_thread(self._identity.with_membership, membership)
        self._meet(membership.everyone)
        return membership

    def _decide(self) -> FormCluster | WaitForNodes:
        if self._ordered is not None:
            return FormCluster(self._ordered)
        try:
            return decide(self._hello, self.network.heard())
        except IdentityMismatch:
            if not self._waits_for_replace():
                raise
            return WaitForNodes("it is not a member")

    def _waits_for_replace(self) -> bool:
        """The cluster doesn't know this disk. Start the wait for an operator, if there is to be one."""
        if self._config.replace_wait_s and self._replace_by is None and self._identity.membership is None:
            self._replace_by = asyncio.get_running_loop().time() + self._config.replace_wait_s
            logger.error("%s", self._how_to_replace())
            self._heard.set()
        return self._replace_by is not None

    def _how_to_replace(self) -> str:
        config = self._config
        return (
            f"data_dir: the cluster doesn't know node {config.node} with the disk in {config.data_dir}; restore the old "
            f"disk, or within {config.replace_wait_s:g} s of this node's start, run `incumbent cluster replace "
            f"{config.node}={show_address(config.own_address)} --cluster {config.cluster} --endpoints "
            f"{','.join(map(show_address, config.peers.values()))}`{' with your TLS options' if config.tls else ''}"
        )

    def on_membership(self, membership: Membership) -> None:
        """The log has a new membership."""
        self._members = membership.everyone
        self._meet(self._members)

    def _meet(self, members: frozenset[NodeId]) -> None:
        """Dial the members, and send every connected node and client this node's new hello."""
        names = {name_of(member) for member in members} - {self._config.node}
        self.network.set_peers(
            {name: self.address_book[name] for name in sorted(names) if name in self.address_book}
        )
        self._announce()

    def _announce(self) -> None:
        self._hello = self._make_hello()
        self.network.announce(self._hello)

    def _make_hello(self) -> Hello:
        identity, config = self._identity, self._config
        return peer_hello(
            config.cluster,
            config.node,
            identity.disk,
            config.peers,
            identity.membership,
            self._members,
            self.address_book,
            config.protocol,
        )

    # what others say

    def _on_hello(self, hello: Hello) -> None:
        news = hello.voters is not None and self.address_book.heard(hello.node, hello.addresses)
        if news and self._identity.membership is not None:
            self._meet(self._members or self._identity.membership.everyone)
        self._meet_speaker(hello)
        self._heard.set()

    def _meet_speaker(self, hello: Hello) -> None:
        """Dial a node that another voter has added, also if this node has not heard of it yet: it may be the leader."""
        known = self.network.peers()
        if hello.node in known or hello.voters is None or hello.node not in self.address_book:
            return
        mine = self._identity.membership
        if mine is not None or make_node_id(self._config.node, self._identity.disk) in hello.members:
            self.network.set_peers({**known, hello.node: self.address_book[hello.node]})

    def _on_refused(self, peer: str, refuse: Refuse) -> None:
        """While the cluster is forming, a refusal ends this node. Afterwards the fault may be the peer's, so it is only noted."""
        is_stranger = refuse.code is RefuseCode.IDENTITY and refuse.field in ("data_dir", "node")
        if is_stranger and self._waits_for_replace():
            return
        if refuse.code in (RefuseCode.INPUT, RefuseCode.IDENTITY) and peer in self.address_book:
            host, port = self.address_book[peer]
            self._refused = refusal_error(refuse, f"node {peer} at {host}:{port}")
            self._heard.set()

    def _on_call(self, connection: FrameConnection, frame: Frame) -> None:
        if isinstance(frame, OperatorRequest) and not self.access.may_operate(connection.who):
            connection.send(OperatorAnswer(frame.id, problem=NOT_AN_OPERATOR))
        elif isinstance(frame, OperatorRequest):
            self.operator_server.on_ask(connection, frame)
        else:
            self.calls.on_frame(connection, frame)

    # what an operator asks

    async def _initialize(self, membership: Membership) -> None:
        """Form the cluster with this membership. The same request can be repeated. Raises InvalidInput, IdentityMismatch."""
        me = make_node_id(self._config.node, self._identity.disk)
        if self._config.peers:
            raise InvalidInput(
                "peers", "are configured, so the cluster forms by itself", "do not initialize it"
            )
        if self._identity.membership not in (None, membership) or self._ordered not in (None, membership):
            raise IdentityMismatch(
                f"node {self._config.node} already belongs to a cluster with different members"
            )
        if me not in membership.voters:
            raise InvalidInput(
                "voters", f"do not include {me}", "check the nodes, then run `incumbent cluster init` again"
            )
        if membership.witnesses and not protocol_named(self._config.protocol).witnesses:
            raise InvalidInput(
                "witness",
                f"is not supported: {self._config.protocol} needs data on every voter",
                "remove the option",
            )
        if (faults := membership.faults()) is not None:
            raise InvalidInput("voters", faults, "correct the list of voters")
        self._ordered = membership
        self._heard.set()

    def _describe(self) -> dict[str, object]:
        identity = self._identity
        return {
            "cluster": self._config.cluster,
            "node": self._config.node,
            "disk": identity.disk,
            "protocol": self._config.protocol,
            "formed": identity.membership is not None,
            "connected": self.network.connected(),
            "certificate_expires": None if self.tls is None else self.tls.expires_s(),
        }
