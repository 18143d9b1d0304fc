"""The reference of a session: the cluster, its voters, and the lease. A process that has it can end the session."""

from incumbent.engines.reference import PackedReference
from incumbent.ids import LeaseId

Address = tuple[str, int]
"""Host and port."""


class ClusterReference(PackedReference, frozen=True, array_like=True):
    scheme = "cluster"
    too_long = ("peers", "use shorter host names")

    cluster: str
    lease: LeaseId
    ttl_ns: int  # the TTL that the holder counts
    release_delay_ns: int  # the lease lasts for ttl_ns + release_delay_ns
    voters: dict[str, Address]  # by node name
    tls: tuple[str, str, str] | None = None  # files on this host: the certificate, its key, the authorities

    @property
    def lease_ttl_ns(self) -> int:
        return self.ttl_ns + self.release_delay_ns

    def is_valid(self) -> bool:
        return 0 < self.lease < 1 << 63 and bool(self.voters)

    def __repr__(self) -> str:
        return f"Reference(cluster={self.cluster!r}, voters={sorted(self.voters)})"
