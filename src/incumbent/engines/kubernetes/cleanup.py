"""List the groups of a namespace, and delete the Leases of unused ones.

Tokens and cell versions are revisions of the whole cluster, so they keep rising when an election's Lease is created again.
A deletion compares the Lease's version, and therefore loses against any claim or write.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from incumbent.engines.api import GROUPS_PER_PAGE_MAX, StoredGroup
from incumbent.engines.kubernetes import cells
from incumbent.engines.kubernetes.calls import Calls
from incumbent.engines.kubernetes.client import Conflict, Gone, Leases, NotThere
from incumbent.engines.kubernetes.ending import for_each, probe_if_expired
from incumbent.engines.kubernetes.group_reader import GroupReader
from incumbent.engines.kubernetes.informer import LISTS_MAX, Informer, UnusedLease
from incumbent.engines.kubernetes.leases import (
    EVERYTHING_BUT_BLOBS,
    IN,
    KIND,
    Lease,
    election_name,
    hashed,
    holder_of,
    is_only_ours,
    labels,
    name_of,
    spec,
    stored_group_of,
    uid_of,
    version_of,
)
from incumbent.engines.kubernetes.observed import Observed
from incumbent.errors import EngineUnavailable, IncumbentError, OutcomeUnknown
from incumbent.system.tasks import gather
from incumbent.text import get_logger

DELETIONS_AT_ONCE: Final = 8
PAUSE_AFTER_FAILURE_S: Final = 60.0

logger = get_logger(__name__)


async def list_groups(calls: Calls, prefix: str) -> AsyncGenerator[Sequence[StoredGroup]]:
    """Groups that only have members come last, when it is certain that they have no election's Lease."""
    listed, joined = set[str](), set[str]()
    cursor, restarts = "", 0
    while True:
        try:
            page, cursor = await calls.ask(partial(Leases.page, selector=EVERYTHING_BUT_BLOBS, cursor=cursor))
        except Gone:  # the caller took so long that the revision was compacted
            cursor, restarts = "", restarts + 1
            if restarts == LISTS_MAX:
                raise EngineUnavailable("the revision was compacted before all pages were read") from None
            continue
        groups: list[StoredGroup] = []
        for lease in page.leases:
            group = stored_group_of(lease)
            if group is None or not group.startswith(prefix) or group in listed:
                continue
            if labels(lease).get(KIND) == "member":
                joined.add(group)
            elif name_of(lease) == election_name(group):
                listed.add(group)
                groups.append(StoredGroup(group, cells.cell_names(lease)))
        if groups:
            restarts = 0
        for part in _pages(groups):
            yield part
        if not cursor:
            break
    for part in _pages([StoredGroup(group, ()) for group in joined - listed]):
        yield part


def _pages(groups: Sequence[StoredGroup]) -> list[Sequence[StoredGroup]]:
    return [
        groups[start : start + GROUPS_PER_PAGE_MAX] for start in range(0, len(groups), GROUPS_PER_PAGE_MAX)
    ]


class Pruning:
    """One call of `prune_group`, over all its attempts."""

    def __init__(
        self, groups: GroupReader, observed: Observed, group: str, versions: Mapping[str, int]
    ) -> None:
        self._groups = groups
        self._observed = observed
        self._group = group
        self._versions = versions
        self._sent = False  # an attempt may have removed the cells
        self._garbage: list[Lease] = []

    async def act(self, leases: Leases) -> bool:
        snapshot = await self._groups.settled(leases, self._group)
        election = snapshot.election or await leases.find(election_name(self._group))
        table = cells.read_table(election)
        entries = {name: table.get(cells.key_of(name), cells.ABSENT) for name in self._versions}
        if not (self._sent and entries and all(entry is cells.ABSENT for entry in entries.values())):
            if snapshot.members or any(entries[name].version != self._versions[name] for name in entries):
                return False
            if election is None:
                return True
            if holder_of(election) and snapshot.election is None:
                raise Conflict  # it was claimed after the snapshot
            is_foreign = spec(election, "holderIdentity") and not holder_of(election)
            if is_foreign:
                election = await probe_if_expired(leases, self._observed, election)
                if self._observed.left_ns(election) > 0:
                    return False
            await self._remove(leases, election)
        await for_each(self._garbage, leases.delete)
        return True

    async def _remove(self, leases: Leases, election: Lease) -> None:
        rest = cells.without_cells(election, self._versions)
        pieces = _pieces(election) - _pieces(rest)
        if pieces:
            found = await leases.list(f"{IN}={hashed(self._group)},{KIND}=blob", page=DELETIONS_AT_ONCE)
            self._garbage = [piece for piece in found.leases if name_of(piece) in pieces]
        try:
            if not cells.read_table(rest) and is_only_ours(election) and KIND in labels(election):
                await leases.delete_unchanged(name_of(election), uid_of(election), version_of(election))
            else:
                await leases.update(rest)
        except OutcomeUnknown:
            self._sent = True
            raise
        self._sent = True


def _pieces(election: Lease) -> set[str]:
    return {piece for entry in cells.read_table(election).values() for piece in entry.pieces}


class LeaseSweeper:
    """Deletes elections without cells or members in the background, whichever process used them. Belongs to one engine."""

    def __init__(self, calls: Calls, informer: Informer) -> None:
        self._calls = calls
        self._informer = informer
        self._task: asyncio.Task[None] | None = None
        self._paused_until_s = float("-inf")

    def start_if_due(self) -> None:
        idle = self._task is None or self._task.done()
        if idle and self._informer.has_unused and time.monotonic() >= self._paused_until_s:
            self._task = self._calls.spawn(self._sweep)

    async def _sweep(self) -> None:
        while batch := self._informer.take_unused(DELETIONS_AT_ONCE):
            for error in await gather(*map(self._delete, batch)):
                if error is not None:
                    logger.warning("could not delete the Leases of unused names: %s", error)
                    self._paused_until_s = time.monotonic() + PAUSE_AFTER_FAILURE_S
                    return

    async def _delete(self, unused: UnusedLease) -> IncumbentError | None:
        try:
            with suppress(Conflict, NotThere):  # in use again, or another process was faster
                await self._calls.leases().delete_unchanged(unused.name, unused.uid, unused.version)
        except IncumbentError as error:
            self._informer.give_back(unused)
            return error
        return None
