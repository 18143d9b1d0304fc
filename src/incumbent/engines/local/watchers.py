"""The open watches of one engine, and the processes whose death they wait for."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from incumbent.engines.local.holder import HolderProcess
from incumbent.system.process_watch import ProcessWatch


@dataclass(slots=True, eq=False)
class LocalWatch:
    woken: asyncio.Event = field(default_factory=asyncio.Event)
    changed_at: int = 0
    """The newest revision at which a wake-up named the group."""


@dataclass(slots=True, eq=False)
class _SharedDeath:
    process: ProcessWatch
    users: int = 0


class LocalWatchers:
    """Used only in the event loop `loop`."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.count = 0
        self._loop = loop
        self._watches: dict[int | None, set[LocalWatch]] = {}
        self._pidfds: dict[HolderProcess, _SharedDeath] = {}

    @contextmanager
    def watching(self, mark: int | None) -> Iterator[LocalWatch]:
        """Watch the group with this mark, or all groups."""
        watch = LocalWatch()
        watches = self._watches.setdefault(mark, set())
        watches.add(watch)
        self.count += 1
        try:
            yield watch
        finally:
            self.count -= 1
            watches.remove(watch)
            if not watches:
                del self._watches[mark]

    def wake(self, changed: Mapping[int, int]) -> None:
        """Wake the watches of these groups, given as revisions by mark, and the watches of all groups."""
        for mark, revision in (*changed.items(), (None, 0)):
            for watch in self._watches.get(mark, ()):
                watch.changed_at = max(watch.changed_at, revision)
                watch.woken.set()

    def wake_all(self) -> None:
        for watches in self._watches.values():
            for watch in watches:
                watch.woken.set()

    @contextmanager
    def noticing_death(self, holder: HolderProcess, namespace: str) -> Iterator[None]:
        """Wake all watches if `holder` dies during the block. Raises ProcessLookupError if it is dead.

        Watches share one descriptor for each process, because there can be more watches than descriptors.
        """
        shared = self._pidfds.get(holder)
        if shared is None and (process := holder.watch(namespace)) is not None:
            shared = self._pidfds[holder] = _SharedDeath(process)
            process.call_on_death(partial(self._on_death, holder))
        if shared is None:
            yield
            return
        shared.users += 1
        try:
            yield
        finally:
            shared.users -= 1
            if not shared.users and self._pidfds.get(holder) is shared:
                self._close(holder)

    def _on_death(self, holder: HolderProcess) -> None:
        self._close(holder)
        self.wake_all()

    def _close(self, holder: HolderProcess) -> None:
        self._pidfds.pop(holder).process.close()
