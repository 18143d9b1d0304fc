"""Watches on key ranges of one machine. A watch can merge changes into one wake-up, and misses none."""

import asyncio
from collections.abc import AsyncGenerator, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, count
from operator import attrgetter
from typing import Final, Protocol

from incumbent.errors import Compacted, Overloaded, WatchLost
from incumbent.ids import Revision
from incumbent.kv.api import GROUP_PREFIX, Change
from incumbent.voter.transport.changed_keys import KEYS_MAX, ChangedKeys

WATCHES_MAX: Final = 10_000
META_PREFIX: Final = b"meta/"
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
    number: int  # watches are woken in the order in which they began
    changed: ChangedKeys | None
    woken: asyncio.Event = field(default_factory=asyncio.Event)
    lost: bool = False

    def overlaps(self, key: bytes, end: bytes | None) -> bool:
        if self.end is None:
            return key == self.key if end is None else key <= self.key < end
        return self.key <= key < self.end if end is None else key < self.end and self.key < end


class Watches:
    """All watches of one driver. Each has one flag, so a slow client delays only itself."""

    def __init__(self, history: ChangeHistory, watches_max: int = WATCHES_MAX) -> None:
        self._max = watches_max
        self._history = history
        self._watches: dict[_Watch, None] = {}
        # By `_group_of`, so that a change does not visit the watches of other groups.
        self._by_group: dict[bytes | None, set[_Watch]] = {}
        self._numbers = count()
        self._ended = False

    @property
    def count(self) -> int:
        return len(self._watches)

    async def watch(
        self,
        key: bytes,
        end: bytes | None,
        after: Revision,
        *,
        holds_session: bool = True,
        changed: ChangedKeys | None = None,
    ) -> AsyncGenerator[None]:
        """Yields once for all changes so far, and again after new ones. Half of the watches are reserved for clients with a session, because a
        waiting candidate needs one. `changed` collects the keys."""
        most = self._max if holds_session else self._max // 2
        if len(self._watches) >= most:
            raise Overloaded(
                f"this voter has {len(self._watches)} watches, which is its limit; raise watches_max"
            )
        watch = _Watch(key, end, after, next(self._numbers), changed)
        # Read the history first, then wait. No change can be applied between the two, so none is missed.
        try:
            if changed is not None and len(self._history.changes(b"", b"\xff", after)) > KEYS_MAX:
                changed.add(None)  # whatever the range, so that this reveals nothing about hidden keys
                watch.woken.set()
            elif missed := self._history.changes(key, end, after):
                watch.woken.set()
                if changed is not None:
                    changed.add(change.key for change in missed)
        except Compacted as error:
            raise WatchLost(f"the history after revision {after} is no longer kept") from error
        self._watches[watch] = None
        group = _group_of(key, end)
        self._by_group.setdefault(group, set()).add(watch)
        try:
            while True:
                if self._ended:
                    raise WatchLost("this voter has stopped")
                await watch.woken.wait()
                watch.woken.clear()
                if watch.lost:
                    raise WatchLost("this voter has no contact with a leader, so it receives no changes")
                if not self._ended:
                    yield None
        finally:
            del self._watches[watch]
            self._by_group[group].remove(watch)
            if not self._by_group[group]:
                del self._by_group[group]

    def wake(self, changes: Sequence[Change]) -> None:
        """Wake the watches on these changes, which were applied."""
        if not self._watches:
            return
        woken = set[_Watch]()
        for change in changes:
            if change.key.startswith(META_PREFIX):  # a new incarnation ends the term of every group
                self.wake_all()
                return
            for watch in self._overlapping(change.key, None):
                if change.revision > watch.after:
                    woken.add(watch)
                    if watch.changed is not None:
                        watch.changed.add((change.key,))
        for watch in sorted(woken, key=attrgetter("number")):
            watch.woken.set()

    def wake_early(self, ranges: Sequence[tuple[bytes, bytes | None]]) -> bool:
        """Wake the watches on keys that a proposed command will probably delete, so that their clients can ask already. They are woken again
        after the deletion. Does nothing if there are many such watches: their clients would ask twice, and delay the next leader. Returns
        whether a watch was woken."""
        if len(ranges) > EARLY_RANGES_MAX:
            return False
        early = {
            watch for key, end in ranges for watch in self._overlapping(key, end) if watch.changed is None
        }
        if len(early) > EARLY_WATCHES_MAX:
            return False
        for watch in sorted(early, key=attrgetter("number")):
            watch.woken.set()
        return bool(early)

    def _overlapping(self, key: bytes, end: bytes | None) -> Iterator[_Watch]:
        group = _group_of(key, end)
        near = self._watches if group is None else chain(*(self._by_group.get(g, ()) for g in (group, None)))
        return (watch for watch in near if watch.overlaps(key, end))

    def wake_all(self) -> None:
        """Anything may have changed, as when the machine was replaced by a snapshot."""
        for watch in self._watches:
            if watch.changed is not None:
                watch.changed.add(None)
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


def _group_of(key: bytes, end: bytes | None) -> bytes | None:
    """The start that all keys of a group share, if the whole range lies in one group."""
    name, ends, _ = key[len(GROUP_PREFIX) :].partition(b"\0")
    start = GROUP_PREFIX + name
    is_inside = ends and key.startswith(GROUP_PREFIX) and (end is None or end <= start + b"\1")
    return start if is_inside else None
