"""Holds what is known of all elections, and answers the viewers' searches from memory."""

from __future__ import annotations

import asyncio
import re
import zlib
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import KeysView
from typing import Any, Final, NamedTuple

import msgspec

from incumbent.dashboard.documents import STATES, ElectionPage, OverviewRow

PAGE_ROWS: Final = 50
_SHARD: Final = re.compile(r"(standby/.+)/\d+-of-\d+")


class _Indexed(NamedTuple):
    row: OverviewRow
    words: str
    detail: bytes  # compressed, because 10,000 full histories would take over 100 MiB


class ElectionIndex:
    def __init__(self) -> None:
        self._entries: dict[str, _Indexed] = {}
        self._order: list[tuple[int, str]] = []
        self._counts = Counter(dict.fromkeys(STATES, 0))
        self.changed = asyncio.Event()  # replaced after each change

    @property
    def names(self) -> KeysView[str]:
        return self._entries.keys()

    @property
    def has_problems(self) -> bool:
        return self._counts["problem"] > 0

    def notify(self) -> None:
        changed, self.changed = self.changed, asyncio.Event()
        changed.set()

    def put(self, page: ElectionPage) -> None:
        entry = _Indexed(page.row, page.words, zlib.compress(msgspec.json.encode(page.detail), 1))
        if entry != self._entries.get(page.row.name):
            self.discard(page.row.name)
            self._entries[page.row.name] = entry
            insort(self._order, _sort_key(page.row))
            self._counts[page.row.state] += 1
            self.notify()

    def discard(self, name: str) -> None:
        if (entry := self._entries.pop(name, None)) is not None:
            del self._order[bisect_left(self._order, _sort_key(entry.row))]
            self._counts[entry.row.state] -= 1
            self.notify()

    def overview(self, search: str, state: str, offset: int) -> dict[str, Any]:
        """One page of the elections that are in `state` and contain every word of `search`."""
        found, counts, hidden = self._order, self._counts.copy(), set() if search else self._repetitive()
        if hidden:
            found = [key for key in found if key[1] not in hidden]
            counts.subtract(self._entries[name].row.state for name in hidden)
        if state in STATES:
            rank = STATES.index(state)
            found = found[bisect_left(found, (rank, "")) : bisect_left(found, (rank + 1, ""))]
        for word in search.casefold().split():
            found = [key for key in found if word in self._entries[key[1]].words]
        offset = max(0, min(offset, (len(found) - 1) // PAGE_ROWS * PAGE_ROWS))
        rows = [self._entries[name].row for _, name in found[offset : offset + PAGE_ROWS]]
        return {"rows": rows, "offset": offset, "matches": len(found), "counts": dict(counts)}

    def _repetitive(self) -> set[str]:
        """The idle row of each sharded standby, and the shards that have the same trouble as an earlier one."""
        hidden, first = set[str](), dict[tuple[str, str], str]()
        for _, name in self._order:
            if shard := _SHARD.fullmatch(name):
                if (group := self._entries.get(shard[1])) and group.row.state == "idle":
                    hidden.add(shard[1])
                if (reason := self._entries[name].row.reason) and first.setdefault(
                    (shard[1], reason), name
                ) != name:
                    hidden.add(name)
        return hidden

    def election(self, name: str) -> dict[str, Any]:
        if (entry := self._entries.get(name)) is None:
            return {"row": None}
        return {"row": entry.row, **msgspec.json.decode(zlib.decompress(entry.detail))}


def _sort_key(row: OverviewRow) -> tuple[int, str]:
    return STATES.index(row.state), row.name
