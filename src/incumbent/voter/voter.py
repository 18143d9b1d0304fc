"""Starts and stops one voter: its identity, network, log, node and driver.

The order matters. The arguments are checked and the port is bound before anything is written. The disk's id is stored before the first
hello is sent, the log is read before the first message arrives, and the membership is stored before the first vote.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

from incumbent.consensus.api import Role, Saved, Status
from incumbent.consensus.protocols import protocol_named
from incumbent.errors import IncumbentError, InvalidInput, StorageCorrupt
from incumbent.ids import ClusterName, NodeId, make_node_id, name_of
from incumbent.kv.api import ReportDigest
from incumbent.net.address import Address, is_loopback
from incumbent.net.tls import Tls
from incumbent.node.api import RequestDone
from incumbent.node.node import Node
from incumbent.storage.identity import Identity, open_identity
from incumbent.storage.log import DIRECTORY, RaftLog, log_exists
from incumbent.storage.segments import ADVICE
from incumbent.system.clock import BoottimeClock
from incumbent.system.tasks import start_task
from incumbent.system.threads import in_thread
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.cluster_formation import ClusterFormation
from incumbent.voter.config import VoterConfig, bind, check_config
from incumbent.voter.levels import keep_level
from incumbent.voter.loop.driver import Driver, DriverStatus
from incumbent.voter.loop.notes import Notes, logger
from incumbent.voter.serving.relay import Relay
from incumbent.voter.transport.connection import LIMITS, NetworkLimits

__all__ = ["Voter", "VoterConfig", "VoterStatus"]

DIGEST_TIMEOUT_S: Final = 10.0
HAND_OVER_TIMEOUT_S: Final = 1.0
STOP_TIMEOUT_S: Final = 5.0
"""How long a clean stop waits for an unfinished write."""


@dataclass(frozen=True, slots=True)
class VoterStatus:
    cluster: str
    me: NodeId
    listen: Address
    voters: frozenset[NodeId]
    driver: DriverStatus
    connected: Mapping[str, bool]  # whether each peer can be sent to now
    network: Mapping[str, int]  # dropped messages and refused connections, by reason
    stored_bytes_max: int


class Voter:
    """A running voter. Made by `open`."""

    def __init__(self, config: VoterConfig, me: NodeId, formation: ClusterFormation, driver: Driver) -> None:
        self.driver = driver
        self.me = me
        self._config = config
        self._formation = formation
        self._network = formation.network
        self._task = start_task(driver.run(), name=f"incumbent drives {me}")
        self._task.add_done_callback(self._on_driver_done)

    @classmethod
    @asynccontextmanager
    async def open(cls, config: VoterConfig, *, limits: NetworkLimits = LIMITS) -> AsyncIterator[Voter]:
        """Start a voter, and stop it when the context ends. Entering waits until the cluster is formed.

        Raises InvalidInput before anything is written; IdentityMismatch if the directory or the disk belongs to another node; StorageCorrupt.
        Leaving the context raises the error that stopped the driver, if there was one.
        """
        check_config(config)
        tls = None if config.tls is None else Tls(config.tls)
        _warn_of_open_doors(config)
        async with AsyncExitStack() as stack:
            listener = stack.enter_context(closing(bind(config.listen_address)))
            identity = stack.enter_context(
                closing(
                    open_identity(config.data_dir, ClusterName(config.cluster), config.node, config.protocol)
                )
            )
            _check_log_is_there(config, identity)
            clock = BoottimeClock()
            notes = Notes(config.node, clock, config.protocol)
            storage = RaftLog(config.data_dir, identity.disk)
            opening = stack.enter_context(ExitStack())
            opening.callback(storage.close)
            saved = await in_thread(storage.load)
            _check_same_voters(config, identity, saved)
            formation = ClusterFormation(config, identity, notes, limits, tls)
            stack.push_async_callback(formation.close)
            await formation.network.open(listener)
            membership = await formation.form()
            formation.address_book.save()  # the next start may be without `peers`
            me = make_node_id(config.node, identity.disk)
            node = Node(
                me,
                membership,
                saved,
                random=Random(os.urandom(16)),
                now_ns=clock.now_ns(),
                timing=config.timing,
                limits=config.limits,
                priority=config.priority,
                protocol=config.protocol,
            )
            reporter = DigestReporter()
            stack.push_async_callback(reporter.close)
            driver = Driver(
                node,
                storage,
                formation.network,
                clock,
                notes,
                watches_max=config.limits.watches_max,
                on_membership=formation.on_membership,
                on_digest=reporter.report,
                on_transfer=partial(formation.calls.announce, transferring=True),
                check_room=storage.check_room,
            )
            formation.calls.driver = formation.operator_server.driver = driver
            voter = cls(config, me, formation, driver)
            if unknown := sorted({*map(name_of, driver.summary().membership.voters)} - {*voter.addresses()}):
                logger.warning("node=%s has no address of %s: set peers", config.node, ", ".join(unknown))
            reporter.client = voter.client()
            formation.calls.relay = Relay(driver, voter.client)
            stack.push_async_callback(formation.calls.relay.close)
            telling = start_task(formation.calls.tell_followers(driver), name="incumbent tells who leads")
            stack.callback(telling.cancel)
            levelling = start_task(
                keep_level(driver, formation.network.heard), name="incumbent looks who reads what"
            )
            stack.callback(levelling.cancel)
            opening.pop_all()  # from now on the driver closes the storage
            stack.push_async_callback(voter._stop)
            yield voter

    def addresses(self) -> dict[str, Address]:
        """The addresses of the members."""
        names = {name_of(member) for member in self.driver.summary().membership.everyone}
        return {
            name: self._formation.address_book[name]
            for name in sorted(names)
            if name in self._formation.address_book
        }

    def client(self) -> ClusterClient:
        """A client that asks this voter first, and the others if it does not lead. The caller must close it."""
        secrets = tuple(rule.secret for rule in self._config.allow if rule.secret is not None)
        return ClusterClient(
            self._formation.address_book,
            self._config.cluster,
            self.driver,
            limits=self._formation.limits,
            tls=self._formation.tls,
            secrets=secrets,
            insecure=self._config.insecure,
        )

    def reload_certificates(self) -> bool:
        """Reload the TLS certificates, even if the files look unchanged. Returns False without TLS, or if they cannot be used."""
        return self._formation.tls is not None and self._formation.tls.reload()

    async def wait_stopped(self) -> None:
        """Wait until the driver has stopped. Raises the error that stopped it."""
        await asyncio.shield(self._task)

    def status(self) -> VoterStatus:
        return VoterStatus(
            self._config.cluster,
            self.me,
            self._config.listen_address,
            self.driver.summary().membership.voters,
            self.driver.status(),
            self._network.connected(),
            dict(self._network.counts),
            self._config.limits.stored_bytes_max,
        )

    def _on_driver_done(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            # No Bye: the peers must notice that this voter is gone, and elect another leader at once.
            logger.critical("node=%s stopped: %s: %s", self._config.node, type(error).__name__, error)
            self._network.abort()

    async def hand_over(self) -> bool:
        """If this voter leads, make the follower with the longest log the leader. Returns whether that succeeded. Takes at most
        `HAND_OVER_TIMEOUT_S`."""
        replica = self.driver.status().node.replica
        others = replica.membership.voters - replica.membership.witnesses - {self.me}
        heirs = sorted(others, key=lambda peer: (self._has(replica, peer), peer))
        if self.driver.ended or replica.role is not Role.LEADER or not heirs:
            return False
        try:
            async with asyncio.timeout(HAND_OVER_TIMEOUT_S):
                return isinstance(await self.driver.transfer(heirs[-1]), RequestDone)
        except TimeoutError:
            return False

    def _has(self, replica: Status, peer: NodeId) -> int:
        """How many log entries a connected peer is known to have; -1 if it is not connected."""
        match = replica.peers.get(peer, {}).get("match", 0)
        return int(str(match)) if self._network.connected().get(name_of(peer)) else -1

    async def _stop(self) -> None:
        await self.hand_over()  # else the cluster would have no leader for an election timeout
        self.driver.stop()
        await asyncio.wait({self._task}, timeout=STOP_TIMEOUT_S)
        if not self._task.done():
            self._task.cancel()
            await asyncio.wait({self._task})
        if not self._task.cancelled():
            self._task.result()


def _warn_of_open_doors(config: VoterConfig) -> None:
    """Warn at every start: the operator may not be the one who configured the node."""
    if config.tls is not None:
        return
    host = config.listen_address[0]
    if not is_loopback(host):
        logger.warning(
            "node=%s listens on %s without TLS: anyone who can reach it can change any election, and secrets are sent "
            "unencrypted; set tls_certificate, tls_key and tls_ca",
            config.node,
            host,
        )
    if config.allow:
        # Without certificates a client can claim to be a node, and nodes may do everything.
        logger.warning(
            "node=%s has [[allow]] rules but no TLS, so a client can bypass them by posing as a node; set tls_certificate, "
            "tls_key and tls_ca",
            config.node,
        )


def _check_same_voters(config: VoterConfig, identity: Identity, saved: Saved) -> None:
    """The configured voters must be those with which the cluster was formed, unless the log has changed the members since."""
    if identity.membership is None or not config.peers:
        return
    formed = {name_of(voter) for voter in identity.membership.voters}
    changes_membership = protocol_named(config.protocol).changes_membership
    changed = saved.snapshot is not None or any(map(changes_membership, saved.entries.values()))
    if formed != set(config.peers) and not changed:
        raise InvalidInput(
            "peers",
            f"lists {', '.join(sorted(config.peers))}, but the cluster was formed with {', '.join(sorted(formed))}",
            "list the original voters, and use `incumbent cluster` to change them",
        )


def _check_log_is_there(config: VoterConfig, identity: Identity) -> None:
    """The log is created before the cluster is formed. A formed voter without a log has lost its vote, and could vote twice in one term."""
    if identity.membership is not None and not log_exists(config.data_dir):
        raise StorageCorrupt(
            f"{config.data_dir / DIRECTORY} is missing, so this node has lost its log and its vote; {ADVICE}"
        )


class DigestReporter:
    """Adds this voter's digests to the log, one at a time. A lost report does no harm: the next one follows soon."""

    def __init__(self) -> None:
        self.client: ClusterClient | None = None
        """The voter's client, closed by this object."""
        self._telling: asyncio.Task[None] | None = None

    def report(self, report: ReportDigest) -> None:
        if self.client is not None and (self._telling is None or self._telling.done()):
            self._telling = start_task(self._tell(self.client, report), name="incumbent reports a digest")

    async def close(self) -> None:
        if self._telling is not None:
            self._telling.cancel()
        if self.client is not None:
            await self.client.close()

    async def _tell(self, client: ClusterClient, report: ReportDigest) -> None:
        try:
            await client.submit(report, timeout=DIGEST_TIMEOUT_S)
        except IncumbentError as error:
            logger.info(
                "node=%s could not report its digest at index %d, and will report the next one: %s",
                report.voter,
                report.index,
                error,
            )
