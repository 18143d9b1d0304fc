"""End sessions on Kubernetes for the guardian, by the reference alone."""

import asyncio
from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.client import ApiServer, Conflict, NotThere
from incumbent.engines.kubernetes.ending import end_session
from incumbent.engines.kubernetes.reference import KubernetesReference
from incumbent.errors import EngineUnavailable, NotAllowed, Overloaded

ATTEMPT_TIMEOUT_S: Final = 3.0


def make_ender() -> KubernetesEnder:
    return KubernetesEnder()


class KubernetesEnder(BaseEnder[KubernetesReference, ApiServer]):
    # NotAllowed too: the session was opened with the same rights, so they may come back.
    retried = (EngineUnavailable, Overloaded, NotAllowed, Conflict, NotThere)

    def _parse(self, ref: Ref) -> KubernetesReference:
        return KubernetesReference.from_bytes(ref)

    def _server_of(self, reference: KubernetesReference) -> object:
        return reference.settings

    def _open(self, reference: KubernetesReference) -> ApiServer:
        return ApiServer(open_access(reference.settings))

    async def _warm_up(self, server: ApiServer, _: KubernetesReference) -> None:
        await server.warm_up()

    async def _end_once(self, server: ApiServer, reference: KubernetesReference) -> bool:
        leases = server.until(asyncio.get_running_loop().time() + ATTEMPT_TIMEOUT_S)
        return await end_session(leases, reference.name, reference.uid)

    async def _close(self, server: ApiServer) -> None:
        await server.close()
