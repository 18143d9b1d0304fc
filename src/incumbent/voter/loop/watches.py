"""Watches on key ranges of one machine. A watch can merge changes into one wake-up, and misses none."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from incumbent.errors import Compacted, Overloaded, WatchLost
from incumbent.ids import Revision
from incumbent.kv.api import Change

WATCHES_MAX: Final = 10_000
EARLY_WATCHES_MAX: Final = 16
EARLY_RANGES_MAX: Final = 64


class ChangeHistory(Protocol):
    """The part of the machine that a watch needs."""

    def changes(self, key: bytes, end: bytes | None, after: Revision) -> Sequence[Change]:
        """The changes in the range that are newer than `after`. Raises Compacted."""
        ...


@dataclass(slots=True, eq=False)
class _Watch:
    key: bytes
    end: bytes | None
    after: Revision
    woken: asyncio.Event = field(default_factory=asyncio.Event)
    lost: bool = False

    def covers(self, change: Change) -> bool:
        return change.revision > self.after and self.overlaps(change.key, None)

    def overlaps(self, key: bytes, end: bytes | None) -> bool:
        if self.end is None:
            return key == self.key if end is None else key <= self.key < end
        return self.key <= key < self.end if end is None else key < self.end and self.key < end


class Watches:
    """All watches of one driver. Each has one flag, so a slow client delays only itself."""

    def __init__(self, history: ChangeHistory, watches_max: int = WATCHES_MAX) -> None:
        self._max = watches_max
        self._history = history
        self._watches: dict[_Watch, None] = {}  # woken in the order in which they began
        self._ended = False

    @property
    def count(self) -> int:
        return len(self._watches)

    async def watch(
        self, key: bytes, end: bytes | None, after: Revision, *, holds_session: bool = True
    ) -> AsyncIterator[None]:
        """Yields once for all changes so far, and again after new ones. Half of the watches are reserved for clients with a session, because a
        waiting candidate needs one."""
        most = self._max if holds_session else self._max // 2
        if len(self._watches) >= most:
            raise Overloaded(f"this voter has {len(self._watches)} watches, and watches_max allows no more")
        watch = _Watch(key, end, after)
        # Read the history first, then wait. No change can be applied between the two, so none is missed.
        try:
            if self._history.changes(key, end, after):
                watch.woken.set()
        except Compacted as error:
            raise WatchLost(f"the history after revision {after} is no longer kept") from error
        self._watches[watch] = None
        try:
            while True:
                if self._ended:
                    raise WatchLost("this voter has stopped")
                await watch.woken.wait()
                watch.woken.clear()
                if watch.lost:
                    raise WatchLost("this voter hears no leader, so it does not learn what changes")
                if not self._ended:
                    yield None
        finally:
            self._watches.pop(watch, None)

    def wake(self, changes: Sequence[Change]) -> None:
        """Wake the watches on these changes, which were applied."""
        if not changes:
            return
        for watch in self._watches:
            if not watch.woken.is_set() and any(map(watch.covers, changes)):
                watch.woken.set()

    def wake_early(self, ranges: Sequence[tuple[bytes, bytes | None]]) -> bool:
        """Wake the watches on keys that a proposed command will probably delete, so that their clients can ask already. They are woken again
        after the deletion. Does nothing if there are many such watches: their clients would ask twice, and delay the next leader. Returns
        whether a watch was woken."""
        if len(ranges) > EARLY_RANGES_MAX:
            return False
        early = [watch for watch in self._watches if any(watch.overlaps(key, end) for key, end in ranges)]
        if len(early) > EARLY_WATCHES_MAX:
            return False
        for watch in early:
            watch.woken.set()
        return bool(early)

    def wake_all(self) -> None:
        """The machine was replaced by a snapshot, so any key may have changed."""
        for watch in self._watches:
            watch.woken.set()

    def lose(self) -> None:
        """End every watch with WatchLost, because this voter learns of no changes. New watches are accepted."""
        for watch in self._watches:
            watch.lost = True
            watch.woken.set()

    def end(self) -> None:
        """End every watch with WatchLost, and every later one too."""
        self._ended = True
        for watch in self._watches:
            watch.woken.set()
