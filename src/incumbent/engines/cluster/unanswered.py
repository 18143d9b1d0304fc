"""Track the joins and leaves that the cluster has not answered, and that may therefore still be applied. PURE.

A member that leaves can put a mark that voids delayed joins. Marks last as long as the session, so one for every
lock name would fill the cluster. A mark is only needed if a join of that session and group is unanswered.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, Overloaded
from incumbent.ids import LeaseId
from incumbent.system.recent import Recent

SESSIONS_MAX: Final = 20_000
"""Beyond this, the oldest session is no longer tracked, and always puts marks."""


@dataclass(frozen=True, slots=True, eq=False)
class SentRequest:
    leaves: int | None
    """The revision of the member that leaves without a mark. None for a join."""


class UnansweredRequests:
    """The unanswered requests of the sessions that one engine opened."""

    def __init__(self) -> None:
        self._sessions = Recent[LeaseId, dict[str, list[SentRequest]]](SESSIONS_MAX)

    def opened(self, lease: LeaseId) -> None:
        self._sessions.setdefault(lease, {})

    def ended(self, lease: LeaseId) -> None:
        self._sessions.pop(lease, None)

    def of(self, lease: LeaseId, group: str) -> list[SentRequest]:
        return list(self._sessions.get(lease, {}).get(group, ()))

    def needs_mark(self, lease: LeaseId, group: str) -> bool:
        """Whether a join may be on its way. That cannot be ruled out for the session of another engine."""
        return lease not in self._sessions or any(sent.leaves is None for sent in self.of(lease, group))

    @contextmanager
    def sending(self, lease: LeaseId, group: str, *, leaves: int | None = None) -> Iterator[None]:
        """Wrap one attempt. It stays unanswered if its outcome is unknown or the caller is cancelled."""
        sent = SentRequest(leaves)
        self._sessions.get(lease, {}).setdefault(group, []).append(sent)
        try:
            yield
        except EngineUnavailable, InvalidInput, NotAllowed, Overloaded:
            self.forget(lease, group, (sent,))
            raise
        self.forget(lease, group, (sent,))

    def forget(self, lease: LeaseId, group: str, harmless: Collection[SentRequest]) -> None:
        groups = self._sessions.get(lease, {})
        if rest := [sent for sent in groups.pop(group, ()) if sent not in harmless]:
            groups[group] = rest
