"""Holds what is known of all elections, and answers the viewers' requests from memory."""

import asyncio
import re
import zlib
from bisect import bisect_left, insort
from collections.abc import Collection, KeysView, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from incumbent.dashboard.documents import ElectionPage
from incumbent.dashboard.hosts import host_page, host_rows
from incumbent.dashboard.lists import ViewQuery, default_order, host_order, job_order, list_page
from incumbent.dashboard.rows import JobRow, OverviewRow
from incumbent.dashboard.semaphores import semaphore_of, semaphore_row
from incumbent.leadership.reports.summary import ElectionKind, is_semaphore_queue
from incumbent.system.clock import wall_ms

_SHARD: Final = re.compile(r"(standby/.+)/\d+-of-\d+")
_VIEW_BY_KIND: Final[Mapping[str, str]] = {
    ElectionKind.SCHEDULE: "jobs",
    ElectionKind.LOCK: "locks",
    ElectionKind.SEMAPHORE: "semaphores",
}
"""The remaining kinds are in "elections"."""


class _Indexed(NamedTuple):
    row: OverviewRow
    words: str
    detail: bytes  # compressed, because 10,000 full histories would take over 100 MiB
    jobs: tuple[JobRow, ...]
    hosts: Mapping[str, bool]
    drained: tuple[str, ...]


class _Listed(NamedTuple):
    row: OverviewRow
    words: str


class ElectionIndex:
    def __init__(self) -> None:
        self._entries = dict[str, _Indexed]()  # by group
        self._parts = dict[str, set[str]]()  # the groups of each semaphore
        self._listed = dict[str, _Listed]()  # as `_entries`, but with whole semaphores
        self._order = list[OverviewRow]()
        self.changed = asyncio.Event()  # replaced after each change

    @property
    def names(self) -> KeysView[str]:
        return self._entries.keys()

    @property
    def has_problems(self) -> bool:
        return bool(self._order) and self._order[0].state == "problem"

    def groups_of(self, name: str) -> Collection[str]:
        """Return the groups that the page of this name shows."""
        return self._parts.get(name, (name,))

    def notify(self) -> None:
        changed, self.changed = self.changed, asyncio.Event()
        changed.set()

    def put(self, page: ElectionPage) -> None:
        name = page.row.name
        detail = zlib.compress(msgspec.json.encode(page.detail), 1)
        entry = _Indexed(page.row, page.words, detail, page.jobs, page.hosts, page.drained)
        if entry != self._entries.get(name):
            self._entries[name] = entry
            self.notify()
        if semaphore := semaphore_of(name):
            self._parts.setdefault(semaphore, set()).add(name)
            self._list_semaphore(semaphore)  # also without a change, because a hold becomes long
        else:
            words = "\n".join((page.words, *(job.job.casefold() for job in page.jobs)))
            self._list(name, _Listed(page.row, words))

    def discard(self, name: str) -> None:
        if self._entries.pop(name, None) is None:
            return
        self.notify()
        semaphore = semaphore_of(name)
        if semaphore is None:
            self._list(name, None)
        elif self._parts[semaphore] == {name}:
            del self._parts[semaphore]
            self._list(semaphore, None)
        else:
            self._parts[semaphore].remove(name)
            self._list_semaphore(semaphore)

    def _list_semaphore(self, name: str) -> None:
        parts = [self._entries[part] for part in self._parts[name]]
        row = semaphore_row(name, [part.row for part in parts], wall_ms())
        self._list(name, _Listed(row, "\n".join(part.words for part in parts)))

    def _list(self, name: str, listed: _Listed | None) -> None:
        before = self._listed.get(name)
        if listed == before:
            return
        if before is not None:
            del self._listed[name]
            del self._order[bisect_left(self._order, default_order(before.row), key=default_order)]
        if listed is not None:
            self._listed[name] = listed
            insort(self._order, listed.row, key=default_order)
        self.notify()

    def list_view(self, query: ViewQuery) -> dict[str, Any]:
        if query.view == "jobs":
            jobs = [job for entry in self._entries.values() for job in entry.jobs]
            return list_page(sorted(jobs, key=job_order), self._words_of_job, query)
        if query.view == "hosts":
            hosts = sorted(host_rows(self._entries.values()), key=host_order)
            return list_page(hosts, lambda row: row.name.casefold(), query)
        rows = self._order
        if query.view != "overview":
            rows = [row for row in rows if _VIEW_BY_KIND.get(row.kind, "elections") == query.view]
        if not query.search and (hidden := self._repetitive()):
            rows = [row for row in rows if row.name not in hidden]
        return list_page(rows, lambda row: self._listed[row.name].words, query)

    def _words_of_job(self, row: JobRow) -> str:
        return f"{self._entries[row.name].words}\n{row.job}\n{row.host or ''}".casefold()

    def _repetitive(self) -> set[str]:
        """The idle row of each sharded standby, and the shards that have the same trouble as an earlier one."""
        hidden = set[str]()
        first = dict[tuple[str, str], str]()
        for row in self._order:
            if row.kind == ElectionKind.STANDBY and (shard := _SHARD.fullmatch(row.name)):
                if (group := self._entries.get(shard[1])) and group.row.state == "idle":
                    hidden.add(shard[1])
                if row.reason and first.setdefault((shard[1], row.reason), row.name) != row.name:
                    hidden.add(row.name)
        return hidden

    def election(self, name: str) -> dict[str, Any]:
        if name in self._parts:
            return self._semaphore(name)
        return self._group(name) if name in self._entries else {"row": None}

    def _group(self, name: str) -> dict[str, Any]:
        entry = self._entries[name]
        detail = msgspec.json.decode(zlib.decompress(entry.detail))
        return {"row": entry.row, "jobs": sorted(entry.jobs, key=job_order), **detail}

    def _semaphore(self, name: str) -> dict[str, Any]:
        view: dict[str, Any] = {"row": self._listed[name].row, "slots": [], "waiters": [], "why": []}
        for part in sorted(self._parts[name], key=lambda part: (len(part), part)):
            group = self._group(part)
            if is_semaphore_queue(part):
                view["waiters"] = group["candidates"]
            else:
                holder = group["candidates"][0] if group["row"].held else None
                view["slots"].append({"row": group["row"], "token": group.get("token"), "holder": holder})
        return view

    def host(self, name: str) -> dict[str, Any]:
        return host_page(name, self._entries.values())
