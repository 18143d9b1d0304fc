"""Stay below the sizes that ZooKeeper can read with its default settings. PURE.

A server reads requests of up to `jute.maxbuffer`, and transactions of up to twice that size. It drops a client whose
request is larger. But since 3.6 the leader ends a session with one transaction that lists all of the session's ephemeral
nodes, and doesn't check its size. If that one is too large, the servers stop and can't read their own logs any more
(ZOOKEEPER-4306).
"""

from collections.abc import Iterable
from typing import Final

from incumbent.engines.api import Member
from incumbent.engines.inputs import LimitExceeded

REQUEST_BYTES_MAX: Final = 1_000_000
"""The server's limit is 1,048,575."""
SESSION_BYTES_MAX: Final = 1_900_000
"""The paths of one session's members. The server's limit is 2,097,150."""
MARKED_BYTES_MAX: Final = 100_000
"""Above this, new members get no waiter's mark. A mark's path is no longer than its member's, so the marks fit into the rest."""
LENGTH_BYTES: Final = 4
STEP_BYTES: Final = 64
"""An upper bound for what a step without data adds to a request, apart from its path."""
SEQUENCE_DIGITS: Final = 10


def listed_bytes(paths: Iterable[str]) -> int:
    """The size of these ephemeral nodes in the transaction that ends their session."""
    return sum(LENGTH_BYTES + len(path.encode()) for path in paths)


def request_bytes(paths: Iterable[str]) -> int:
    """An upper bound for the size of a transaction with one step for each path."""
    return sum(STEP_BYTES + len(path.encode()) for path in paths)


class SessionNodes:
    """The member that a session has, or may have, in each group that this process joined."""

    def __init__(self) -> None:
        self._members: dict[str, Member] = {}
        self._sizes: dict[str, int] = {}
        self._bytes = 0
        self.unmarked = set[Member]()  # they have no waiter's mark, and can't get one any more

    def __contains__(self, group: str) -> bool:
        return group in self._sizes

    @property
    def may_mark(self) -> bool:
        return self._bytes <= MARKED_BYTES_MAX

    def get(self, group: str) -> Member | None:
        """None also while the response to a join is missing."""
        return self._members.get(group)

    def reserve(self, group: str, prefix: str) -> None:
        """Count a node before it is requested, because the response may be lost. `prefix` is its path without the sequence.

        Raises LimitExceeded.
        """
        self.release(group)
        size = listed_bytes([prefix]) + SEQUENCE_DIGITS
        if self._bytes + size > SESSION_BYTES_MAX:
            raise LimitExceeded(
                f"this connection holds or waits for {len(self._sizes)} locks and elections, and ZooKeeper can't end a "
                f"session whose paths have much more than {SESSION_BYTES_MAX} bytes (jute.maxbuffer): use shorter names, "
                "hold fewer at a time, or spread them over several connect() calls"
            )
        self._count(group, size)

    def confirm(self, member: Member, path: str) -> None:
        self.release(member.group)
        self._members[member.group] = member
        self._count(member.group, listed_bytes([path]))

    def release(self, group: str) -> None:
        """Call this only when the session certainly has no node in the group."""
        if (member := self._members.pop(group, None)) is not None:
            self.unmarked.discard(member)
        self._bytes -= self._sizes.pop(group, 0)

    def forget(self, member: Member) -> None:
        """Call this once the member is gone. A later member of its group stays."""
        if self.get(member.group) == member:
            self.release(member.group)

    def _count(self, group: str, size: int) -> None:
        self._sizes[group] = size
        self._bytes += size
