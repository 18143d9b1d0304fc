"""The reference to a session on ZooKeeper: servers, session and password. It is enough to end the session, so it is a secret."""

import msgspec

from incumbent.engines.reference import PackedReference
from incumbent.engines.tls import ClientTls
from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.net.address import Address


class ZooKeeperReference(PackedReference, frozen=True, array_like=True):
    scheme = "zookeeper"

    root: str
    node: str  # the session's own ephemeral node
    session: int  # 64 bits, unsigned
    password: bytes
    ttl: float  # seconds; for how long a renewal counts
    release_delay: float
    timeout_ms: int  # of the session at ZooKeeper: ttl + release_delay
    hosts: tuple[Address, ...]
    tls: tuple[str, str | None, str | None] | None = None  # files on this host: authorities, certificate, key
    login: str | None = None  # user:password. Servers may demand it for ending a session

    def is_valid(self) -> bool:
        return 0 < self.session < 1 << 64 and bool(self.hosts) and self.timeout_ms > 0

    def to_store(self) -> bytes:
        """The bytes for the session's own node, without the login: ZooKeeper keeps passwords only as digests."""
        return msgspec.structs.replace(self, login=None).to_bytes()

    @property
    def settings(self) -> ZooKeeperSettings:
        """The settings with which the session can be ended."""
        tls = None if self.tls is None else ClientTls(*self.tls)
        return ZooKeeperSettings(self.hosts, self.root, login=self.login, tls=tls)

    def __repr__(self) -> str:
        return f"Reference(session={self.session:#x}, hosts={self.hosts})"
