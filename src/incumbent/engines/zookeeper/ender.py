"""End sessions on ZooKeeper for the guardian, by the reference alone and without a client library.

Attaching to a session would renew it, so nothing is sent before the session is to end. No connection is kept open either: ZooKeeper
closes one without a session after ten seconds, and a load balancer may drop one silently, which would cost time at the end.
"""

import asyncio
from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.zookeeper.hosts import ZooKeeperHosts
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.session_connection import dial, end_session
from incumbent.errors import EngineUnavailable, OutcomeUnknown

ATTEMPT_TIMEOUT_S: Final = 1.0
"""How long one server may take to answer. Three fit into a short TTL."""


def make_ender() -> ZooKeeperEnder:
    return ZooKeeperEnder()


class ZooKeeperEnder(BaseEnder[ZooKeeperReference, ZooKeeperHosts]):
    may_have_ended = (OutcomeUnknown, TimeoutError)
    retried = (EngineUnavailable,)

    def _parse(self, ref: Ref) -> ZooKeeperReference:
        return ZooKeeperReference.from_bytes(ref)

    def _server_of(self, reference: ZooKeeperReference) -> object:
        return set(reference.hosts)

    def _open(self, reference: ZooKeeperReference) -> ZooKeeperHosts:
        return ZooKeeperHosts(reference.hosts)

    async def _warm_up(self, hosts: ZooKeeperHosts, reference: ZooKeeperReference) -> None:
        """Find out which server answers, to ask it first."""
        trouble = None
        for _ in range(len(hosts)):
            address = hosts.first
            try:
                async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                    _, writer = await dial(reference.settings, address)
                writer.close()
                return
            except (EngineUnavailable, TimeoutError) as error:
                trouble = error
                hosts.failed(address)
        raise EngineUnavailable(f"no server could be reached: {trouble}")

    async def _end_once(self, hosts: ZooKeeperHosts, reference: ZooKeeperReference) -> bool:
        address = hosts.first
        try:
            async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                return await end_session(reference.settings, address, reference)
        except OutcomeUnknown, TimeoutError, EngineUnavailable:
            hosts.failed(address)
            raise

    async def _close(self, hosts: ZooKeeperHosts) -> None:
        """No connection is kept open."""

    def _attempts_per_round(self, hosts: ZooKeeperHosts) -> int:
        return len(hosts)
