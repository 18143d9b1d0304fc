"""Decide when the node of a lock is created and removed. PURE.

Applications use many lock names, so these nodes are containers, which the server removes once they are empty. By
default it removes only 10,000 a minute, so a session also deletes those that it no longer uses.

The nodes of elections stay: kazoo's recipes fail if the node disappears between two of their attempts.
"""

from typing import Final

REMOVABLE: Final = ("lock/", "semaphore/", "membership/")
IDLE_MAX: Final = 64
"""Nodes that a session keeps after leaving them, so that a frequently used lock costs no extra writes."""


def is_removable(group: str) -> bool:
    return group.startswith(REMOVABLE)


class IdleGroups:
    """The removable groups that one session left most recently."""

    def __init__(self) -> None:
        self._groups: dict[str, None] = {}

    def joining(self, group: str) -> bool:
        """Returns whether to create the group's node along with the member."""
        known = group in self._groups
        self._groups.pop(group, None)
        return is_removable(group) and not known

    def leaving(self, group: str) -> str | None:
        """Returns another group, whose node is to be deleted now."""
        if is_removable(group):
            self._groups[group] = None
        if len(self._groups) <= IDLE_MAX:
            return None
        oldest = next(iter(self._groups))
        del self._groups[oldest]
        return oldest
