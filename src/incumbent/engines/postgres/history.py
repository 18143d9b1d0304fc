"""Remembers how far a PostgreSQL server had come, to detect that it lost data or an older copy replaced it."""

from dataclasses import dataclass
from typing import Final

from incumbent.engines.history import History, Position
from incumbent.engines.postgres.pool import PostgresHeader
from incumbent.errors import IncarnationChanged
from incumbent.system.recent import Recent

GROUPS_MAX: Final = 4096
"""Groups that are remembered. With more, the oldest is forgotten."""


@dataclass(frozen=True, slots=True)
class HistoryNeed:
    """The least that a server must have to execute a query: see `functions`."""

    uuid: str  # empty = any
    position: Position

    @property
    def values(self) -> tuple[str, int, int, int]:
        timeline, flushed = self.position.rest or (0, 0)
        return self.uuid, self.position.incarnation, timeline, flushed


class PostgresHistory:
    """For the server: its timeline, and how much of its log is on disk. For each group: its number of changes."""

    def __init__(self) -> None:
        self._history = History()
        self._current_run = self._former_run = ""  # the start times of those servers
        self._changes = Recent[str, int](GROUPS_MAX)

    @property
    def position(self) -> Position:
        return self._history.position

    @property
    def epoch(self) -> tuple[int, int]:
        """The highest incarnation and timeline seen. One of them rises when another server takes over."""
        incarnation, rest = self._history.position
        return incarnation, rest[0] if rest else 0

    @property
    def need(self) -> HistoryNeed:
        """What `check` requires now."""
        if self._history.refused:
            return HistoryNeed("", Position(self.position.incarnation + 1, ()))
        return HistoryNeed(self._history.identity, self.position)

    def check(self, floor: Position, head: PostgresHeader) -> None:
        """Raises IncarnationChanged from a loss of data until the incarnation is raised."""
        self._history.check(floor, head.uuid, head.position)

    def look(self, floor: Position, head: PostgresHeader) -> None:
        # A former primary that still responds looks like a restored copy, until another server turns out to be current.
        is_former = head.started != self._current_run and (head.incarnation, head.timeline) < self.epoch
        if is_former and not self._history.refused:
            self._former_run = head.started
        elif not is_former and self._former_run not in ("", head.started):
            self._former_run = ""
            self._history.forgive()
        self._history.look(floor, head.uuid, head.position)

    def learn(self, head: PostgresHeader) -> None:
        self._history.learn(head.uuid, head.position)
        if not self._history.refused and head.position == self._history.position:
            self._current_run = head.started

    def changes(self, group: str) -> int:
        """The number of changes in that group that this client knows."""
        return self._changes.get(group, 0)

    def check_group(self, group: str, floor: int, changes: int) -> None:
        """Raises IncarnationChanged, once, if the group has fewer changes than before: a promoted standby lacks some."""
        if changes < floor:
            self._changes[group] = changes
            raise IncarnationChanged(f"{group}: the server lost acknowledged changes")

    def learn_group(self, group: str, changes: int) -> None:
        self._changes[group] = max(changes, self._changes.get(group, 0))
