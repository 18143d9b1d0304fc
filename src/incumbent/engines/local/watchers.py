"""The open watches of one engine, and the processes whose death they wait for."""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.wakeups import LATER
from incumbent.engines.wakeups import SECOND_S
from incumbent.system.process_watch import ProcessWatch


@dataclass(slots=True, eq=False)
class LocalWatch:
    mark: int | None
    woken: asyncio.Event = field(default_factory=asyncio.Event)
    changed_at: int = 0
    """The newest revision at which a wake-up named its mark."""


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
    def watching(self, mark: int | None, *others: int) -> Iterator[LocalWatch]:
        """Watch this mark, or all groups. The other marks only set `woken`."""
        watch, marks = LocalWatch(mark), {mark, *others}
        for each in marks:
            self._watches.setdefault(each, set()).add(watch)
        self.count += 1
        try:
            yield watch
        finally:
            self.count -= 1
            for each in marks:
                self._watches[each].remove(watch)
                if not self._watches[each]:
                    del self._watches[each]

    def wake(self, changed: Mapping[int, int]) -> None:
        """Wake the watches of these marks, which come with their revisions, and the watches of all groups."""
        for mark, revision in (*changed.items(), (None, 0)):
            for watch in self._watches.get(mark, ()):
                if mark is not None and revision == LATER:
                    self._loop.call_later(SECOND_S, watch.woken.set)
                    continue
                if mark == watch.mark:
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
