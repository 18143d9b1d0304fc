"""Ends sessions of a cluster for the guardian, which knows only their references.

This process has no voter, so it asks any voter that the reference names, and follows its hints to the leader.
"""

from __future__ import annotations

import asyncio
from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.cluster.layout import INCARNATION_KEY
from incumbent.engines.cluster.reference import ClusterReference
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded
from incumbent.kv.api import KvResultCode, LeaseRevoke, Range
from incumbent.net.tls import Tls, TlsFiles
from incumbent.voter.client.client import ClusterClient

ATTEMPT_TIMEOUT_S: Final = 2.0
"""The limit for one attempt. The cluster may be electing, because the process that died may have been its leader."""
RETRY_PAUSE_S: Final = 0.05
PREPARE_TIMEOUT_S: Final = 5.0


def make_ender() -> ClusterEnder:
    return ClusterEnder()


class ClusterEnder:
    """Keeps a client for the cluster of the last reference."""

    def __init__(self) -> None:
        self._client: ClusterClient | None = None
        self._place: object = None

    async def prepare(self, ref: Ref) -> None:
        """Connect to the leader, so that a later `end` is fast. Raises EngineUnavailable if there is no leader yet."""
        client = await self._client_of(ClusterReference.from_bytes(ref))
        await client.read(Range(INCARNATION_KEY), timeout=PREPARE_TIMEOUT_S)

    async def end(self, ref: Ref) -> bool:
        """Repeats until there is an answer. The caller must set a time limit. Returns True also if an answer was lost and the next attempt found
        the session ended."""
        reference = ClusterReference.from_bytes(ref)
        client = await self._client_of(reference)
        asked_before = False
        while True:
            try:
                result = await client.submit(LeaseRevoke(reference.lease), timeout=ATTEMPT_TIMEOUT_S)
                return result.code is KvResultCode.OK or asked_before
            except OutcomeUnknown:
                asked_before = True
            except (EngineUnavailable, Overloaded):
                pass
            await asyncio.sleep(RETRY_PAUSE_S)

    async def close(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    async def _client_of(self, reference: ClusterReference) -> ClusterClient:
        place = (reference.cluster, reference.voters, reference.tls)
        if self._client is None or self._place != place:
            await self.close()
            files = None if reference.tls is None else TlsFiles.of(*reference.tls)
            tls = None if files is None else Tls(files)
            self._client = ClusterClient(reference.voters, reference.cluster, tls=tls)
            self._place = place
        return self._client
