"""Ends sessions of a cluster for the guardian, which knows only their references.

This process has no voter, so it asks any voter that the reference names, and follows its hints to the leader.
"""

from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.cluster.layout import INCARNATION_KEY
from incumbent.engines.cluster.reference import ClusterReference
from incumbent.kv.api import KvResultCode, LeaseRevoke, Range
from incumbent.net.tls import Tls, TlsFiles
from incumbent.voter.client.client import ClusterClient

ATTEMPT_TIMEOUT_S: Final = 2.0
"""The limit for one attempt. The cluster may be electing, because the process that died may have been its leader."""
PREPARE_TIMEOUT_S: Final = 5.0


def make_ender() -> ClusterEnder:
    return ClusterEnder()


class ClusterEnder(BaseEnder[ClusterReference, ClusterClient]):
    def _parse(self, ref: Ref) -> ClusterReference:
        return ClusterReference.from_bytes(ref)

    def _server_of(self, reference: ClusterReference) -> object:
        return reference.cluster, reference.voters, reference.tls

    def _open(self, reference: ClusterReference) -> ClusterClient:
        files = None if reference.tls is None else TlsFiles.of(*reference.tls)
        tls = None if files is None else Tls(files)
        return ClusterClient(reference.voters, reference.cluster, tls=tls)

    async def _warm_up(self, client: ClusterClient, _: ClusterReference) -> None:
        await client.read(Range(INCARNATION_KEY), timeout=PREPARE_TIMEOUT_S)

    async def _end_once(self, client: ClusterClient, reference: ClusterReference) -> bool:
        result = await client.submit(LeaseRevoke(reference.lease), timeout=ATTEMPT_TIMEOUT_S)
        return result.code is KvResultCode.OK

    async def _close(self, client: ClusterClient) -> None:
        await client.close()
