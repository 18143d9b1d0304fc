"""End sessions on an etcd for the guardian, by the reference alone."""

from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.etcd.gateway import Gateway
from incumbent.engines.etcd.history import EtcdHistory
from incumbent.engines.etcd.leases import revoke_session
from incumbent.engines.etcd.reference import EtcdReference
from incumbent.engines.etcd.store import EtcdStore
from incumbent.errors import IncarnationChanged, OutcomeUnknown

CALL_S_MAX: Final = 5.0


def make_ender() -> EtcdEnder:
    return EtcdEnder()


class EtcdEnder(BaseEnder[EtcdReference, Gateway]):
    may_have_ended = (OutcomeUnknown, IncarnationChanged)  # a restored etcd may have the session too

    def _parse(self, ref: Ref) -> EtcdReference:
        return EtcdReference.from_bytes(ref)

    def _server_of(self, reference: EtcdReference) -> object:
        return reference.settings

    def _open(self, reference: EtcdReference) -> Gateway:
        return Gateway(reference.settings, EtcdHistory())

    async def _warm_up(self, gateway: Gateway, reference: EtcdReference) -> None:
        await EtcdStore(gateway).granted(reference.lease, timeout=CALL_S_MAX)

    async def _end_once(self, gateway: Gateway, reference: EtcdReference) -> bool:
        return await revoke_session(EtcdStore(gateway), reference, timeout=CALL_S_MAX)

    async def _close(self, gateway: Gateway) -> None:
        await gateway.close()
