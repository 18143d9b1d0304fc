"""Limit what one session stores. PURE.

etcd has no limit for the keys of a lease. It deletes them all in one step, during which it applies no other write, and
reports them to each watcher in one response. A move also has to list them in one response.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from incumbent.engines.inputs import LimitExceeded
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, Overloaded, SessionGone
from incumbent.ids import LeaseId
from incumbent.system.recent import Recent

SESSION_MEMBERS_MAX: Final = 20_000
SESSION_BYTES_MAX: Final = 16 << 20
"""Of the members' keys, and of the values that they joined with."""
MARKED_MEMBERS_MAX: Final = 1000
"""A session with more members gives no further ones a waiter's mark, which is a second key."""
SESSIONS_MAX: Final = 16_384
"""Sessions that are counted. The one that joined least recently is forgotten."""
NOT_DONE: Final = (EngineUnavailable, InvalidInput, NotAllowed, Overloaded, SessionGone)


@dataclass(slots=True)
class _Usage:
    sizes: dict[str, int] = field(default_factory=dict)  # by group
    total: int = 0


class SessionBudgets:
    """Counts a member from before its join is sent, so that concurrent joins can't exceed the limits together."""

    def __init__(self) -> None:
        self._usage = Recent[LeaseId, _Usage](SESSIONS_MAX)

    @contextmanager
    def joining(self, session: LeaseId, group: str, size: int) -> Iterator[None]:
        """Count a member, unless the block shows that it was not created. Raises Overloaded before the block runs."""
        is_new = self._reserve(session, group, size)
        try:
            yield
        except NOT_DONE:
            if is_new:
                self.release(session, group)
            raise

    def _reserve(self, session: LeaseId, group: str, size: int) -> bool:
        """Returns False if the session may be a member already. Raises Overloaded."""
        usage = self._usage[session] = self._usage.get(session, _Usage())
        if group in usage.sizes:
            return False
        if len(usage.sizes) >= SESSION_MEMBERS_MAX or usage.total + size > SESSION_BYTES_MAX:
            raise LimitExceeded(
                f"this session holds or waits for {len(usage.sizes)} locks and elections with {usage.total} bytes, and "
                f"the limits on etcd are {SESSION_MEMBERS_MAX} and {SESSION_BYTES_MAX} bytes; release some first"
            )
        usage.sizes[group] = size
        usage.total += size
        return True

    def may_mark(self, session: LeaseId) -> bool:
        return len(self._usage.get(session, _Usage()).sizes) <= MARKED_MEMBERS_MAX

    def release(self, session: LeaseId, group: str) -> None:
        if (usage := self._usage.get(session)) is not None:
            usage.total -= usage.sizes.pop(group, 0)

    def forget(self, session: LeaseId) -> None:
        self._usage.pop(session, None)
