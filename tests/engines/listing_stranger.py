"""The stranger's engine with the optional methods that list, prune and announce groups."""

from collections.abc import AsyncGenerator, Mapping, Sequence

from incumbent.engines.api import Cell, StoredGroup
from incumbent.errors import WatchLost
from tests.engines.stranger import StrangerEngine

GROUPS_PER_PAGE = 4


class ListingStranger(StrangerEngine):
    def names(self, prefix: str) -> list[str]:
        self.store.expire()
        groups = self.store.groups.items()
        return sorted(name for name, g in groups if name.startswith(prefix) and (g.members or g.cells))

    def page(self, names: Sequence[str]) -> list[StoredGroup]:
        return [StoredGroup(name, tuple(self.store.groups[name].cells)) for name in names[:GROUPS_PER_PAGE]]

    async def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        after = ""
        while page := self.page([name for name in self.names(prefix) if name > after]):
            after = page[-1].name
            yield page

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        self.store.expire()
        stored = self.store._group(group)
        if stored.members or any(stored.cells.get(n, Cell(None, 0)).version != v for n, v in cells.items()):
            return False
        for name in cells:
            stored.cells.pop(name, None)
        self.store._changed(stored)
        return True

    async def watch_groups(self, prefix: str = "") -> AsyncGenerator[str | None]:
        seen = self.store.revision
        yield None
        while not self._closed:
            changed = [name for name, group in self.store.groups.items() if group.changed_at > seen]
            seen = self.store.revision
            if not changed:
                await self.store.wait_for_change()
            for name in changed:
                if name.startswith(prefix):
                    yield name
        raise WatchLost("the client was closed")
