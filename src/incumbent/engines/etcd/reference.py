"""The reference to a session on an etcd: endpoints, login and lease. It is enough to end the session, so it is a secret.

It ends with the key prefix, which is needed to find the session's current lease. Releases before 0.3.0 ignore that field, so
after a rollback, `resume=` can have to wait for the TTL once.
"""

from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.engines.reference import PackedReference
from incumbent.ids import LeaseId


class EtcdReference(PackedReference, frozen=True, array_like=True):
    scheme = "etcd"

    cluster: int  # etcd's id of the cluster
    lease: LeaseId
    settings: EtcdSettings
    root: str | None = None  # where the session's key is; None before 0.3.0, whose sessions keep their lease

    def is_valid(self) -> bool:
        return 0 < self.lease < 1 << 63 and bool(self.settings.endpoints)

    def __repr__(self) -> str:
        return f"EtcdReference({self.settings!r})"
