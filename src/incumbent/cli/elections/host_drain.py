"""Stores or removes the drain of one host in many elections, and finds out what the host still does there."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from incumbent.engines.api import Roster, StoredGroup
from incumbent.engines.inputs import LimitExceeded
from incumbent.errors import IncumbentError, InvalidInput
from incumbent.leadership.context import ClientContext
from incumbent.leadership.reports.host_roles import (
    DRAINED_WITH_HOST,
    has_running_jobs,
    may_run_on,
    working_candidates,
)
from incumbent.leadership.reports.listing import enclosing_share, for_each_group, stored_groups
from incumbent.leadership.reports.shares import share_status
from incumbent.leadership.reports.summary import LOCKS, ElectionKind, kind_of
from incumbent.leadership.state import control as controls
from incumbent.leadership.state import history as histories
from incumbent.leadership.state.cells import change_control
from incumbent.leadership.state.control import (
    CONTROL_CELL,
    NOTHING_SAID,
    Control,
    drained_names,
    is_drained,
    with_drain,
)
from incumbent.leadership.state.history import HISTORY_CELL
from incumbent.leadership.state.names import host_of, is_called
from incumbent.leadership.state.queue import QueueEntry, queue_of
from incumbent.leadership.state.shares import is_key
from incumbent.leadership.support.engine_status import in_words
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.system.unmocked import sleep
lazy from incumbent.recipes.standby.known_replicas import read_replicas

POLL_S: Final = 0.2
"""The pause between two reads of the groups in which the host still works."""


class HostActivity(StrEnum):
    """Why a host can't be switched off yet. `--json` prints the values."""

    WORKING = "working"
    PAUSED = "paused"
    STUCK = "stuck"
    FOREIGN = "foreign"
    HOLDS_LOCK = "holds_lock"
    AWAITS_LOCK = "awaits_lock"
    DATA_NODE = "data_node"
    SIMILAR_NAME = "similar_name"
    ENGINE_WAITS = "engine_waits"


class RemainingWork(NamedTuple):
    election: str
    candidate: str  # empty for ENGINE_WAITS
    reason: HostActivity


class HostDrain:
    """One command's progress, which stays readable after an outage. The coroutines raise TRANSIENT errors for one."""

    def __init__(self, context: ClientContext, host: str, prefix: str) -> None:
        self.host = host
        self.prefix = prefix
        self.changed = set[str]()
        """The groups in which this command has stored or removed the drain. For a drain, also those that had it."""
        self.failed = dict[str, str]()
        """The error for each group that could not be read or changed."""
        self.remaining = dict[str, list[RemainingWork]]()
        self.still_drained = set[str]()
        """After `undrain`, the groups with a drain that it doesn't remove."""
        self.others_drained = set[str]()
        """After `undrain`, the other hosts and candidates that are drained somewhere."""
        self.absent_replica = set[str]()
        """The standbys that know the host as a replica, but don't have it in their queue. It is down or catching up."""
        self.seen = set[str]()
        """The names of current and former candidates, on any host."""
        self.unplaced = dict[str, list[str]]()
        """For each group, the working candidates whose names don't reveal their hosts."""
        self._context = context
        self._engine = context.engine
        self._groups = dict[str, StoredGroup]()

    @property
    def is_known(self) -> bool:
        return any(is_called(name, self.host) for name in self.seen)

    async def drain(self, timeout_s: float) -> None:
        """Store the drain everywhere, however long that takes. Then wait up to `timeout_s` for the work to stop."""
        await self._sweep()
        if not self.is_known:
            await self._visit_all(self._groups.values(), self._read_history)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        while True:
            while (busy := self._busy_groups()) and loop.time() < deadline:
                await sleep(POLL_S)
                await self._visit_all(busy, self._drain_group)
            # Only a sweep that begins after the work has stopped finds what has moved to a new name meanwhile.
            was_idle = not busy
            await self._sweep()
            if was_idle and not self._busy_groups():
                return
            if loop.time() >= deadline and self._busy_groups():
                return

    async def undrain(self) -> None:
        await self._list()
        with_settings = [group for group in self._groups.values() if CONTROL_CELL in group.cells]
        await self._visit_all(with_settings, self._undrain_group)
        if self.others_drained and not self.changed:  # the operator may have meant one of those
            await self._visit_all(self._groups.values(), self._read_candidates)

    def _busy_groups(self) -> list[StoredGroup]:
        """Without its drain, the work in a group has no reason to stop, so nobody waits for it."""
        return [self._groups[name] for name in self.remaining if name not in self.failed]

    async def _sweep(self) -> None:
        await self._list()
        await self._visit_all(self._groups.values(), self._drain_group)

    async def _list(self) -> None:
        """Add to the known groups. One that is no longer listed is still read, so that its work is seen to be gone."""
        for group in await self._groups_under(self.prefix):
            self._groups[group.name] = group
            share = enclosing_share(group.name, self.prefix)
            if share is not None and group.cells and _is_key(group):
                # A share whose workers are all down may only have its keys' checkpoints.
                known = self._groups.get(share)
                if known is None or not known.cells:
                    self._groups[share] = StoredGroup(share, (CONTROL_CELL,))
        if self.prefix:
            for group in await self._groups_under(f"semaphore/{self.prefix}"):
                if has_running_jobs(group.name):
                    self._groups[group.name] = group

    async def _groups_under(self, prefix: str) -> list[StoredGroup]:
        found = list[StoredGroup]()
        async with stored_groups(self._engine, prefix) as pages:
            while True:
                async with asyncio.timeout(self._context.outage_s):
                    page = await anext(pages, None)
                if page is None:
                    return found
                found += page

    async def _visit_all(
        self, groups: Iterable[StoredGroup], visit: Callable[[StoredGroup], Awaitable[None]]
    ) -> None:
        """An outage ends all visits, because each group would wait for it again. Other errors only affect one."""

        async def visit_one(group: StoredGroup) -> None:
            try:
                async with asyncio.timeout(self._context.outage_s):
                    await self._context.ask(partial(visit, group))
            except IncumbentError as error:
                if isinstance(error, TRANSIENT) and not isinstance(error, LimitExceeded):
                    raise
                self.failed[group.name] = in_words(error)

        await for_each_group([group for group in groups if group.name not in self.failed], visit_one)

    async def _drain_group(self, group: StoredGroup) -> None:
        name = group.name
        kind = kind_of(name, group.cells)
        roster = await self._engine.roster(name)
        queue = queue_of(roster)
        self.seen.update(one.candidate for one in queue)
        own = [one.candidate for one in queue if is_called(one.candidate, self.host)]
        control = NOTHING_SAID
        if name in self.changed:
            control = await self._read_control(name)
            if self.host not in control.drained:  # storing it again would overrule another operator
                self.changed.remove(name)
                self.failed[name] = "the drain was removed while this command waited"
        elif kind in DRAINED_WITH_HOST and (queue or group.cells):  # some engines list unused groups
            self._note_work(group, roster, control)  # in case the drain is rejected
            control = await self._change(name, partial(with_drain, "host", self.host, own))
            self.changed.add(name)
            roster = await self._engine.roster(name)  # a term may have begun just before the drain
        elif own:
            control = await self._read_control(name)
        self.seen.update(one for one in control.drained if one != self.host and host_of(one) != one)
        self._note_work(group, roster, control)
        if not own:
            await self._find_absent_node(name, kind)

    async def _find_absent_node(self, name: str, kind: ElectionKind) -> None:
        """A data system's node can be running while it isn't in the queue."""
        if kind in (ElectionKind.PARTITIONS, ElectionKind.CACHE):
            for one in queue_of(await self._engine.roster(f"membership/{name}")):
                if is_called(one.candidate, self.host):
                    work = RemainingWork(name, one.candidate, HostActivity.DATA_NODE)
                    self.remaining.setdefault(name, []).append(work)
        elif kind is ElectionKind.STANDBY:
            replicas = await read_replicas(self._engine, name)
            self.seen.update(replicas)
            if any(is_called(one, self.host) for one in replicas):
                self.absent_replica.add(name)

    async def _undrain_group(self, group: StoredGroup) -> None:
        had_drain = False

        def without_drain(control: Control) -> Control:
            nonlocal had_drain
            kept = tuple(one for one in control.drained if not is_called(one, self.host))
            if host_of(self.host) in kept:
                raise InvalidInput(
                    "host", "is one process of a drained host", f"undrain {host_of(self.host)}"
                )
            had_drain = had_drain or kept != control.drained
            return replace(control, drained=kept)

        if kind_of(group.name, group.cells) in DRAINED_WITH_HOST:
            control = await self._change(group.name, without_drain)
        else:
            control = await self._read_control(group.name)
        if had_drain:
            self.changed.add(group.name)
        for name in drained_names(control):
            if is_called(name, self.host):
                self.still_drained.add(group.name)
            else:
                self.others_drained.add(name)

    async def _read_candidates(self, group: StoredGroup) -> None:
        self.seen.update(one.candidate for one in queue_of(await self._engine.roster(group.name)))
        await self._read_history(group)

    async def _read_history(self, group: StoredGroup) -> None:
        """A host that is down, or between two runs of a cron job, only appears there."""
        if HISTORY_CELL in group.cells:
            cell = await self._engine.read_cell(group.name, HISTORY_CELL)
            with suppress(IncumbentError):  # a damaged history doesn't affect the drain
                self.seen.update(record.candidate for record in histories.read(cell))

    async def _read_control(self, name: str) -> Control:
        return controls.read(await self._engine.read_cell(name, CONTROL_CELL))

    async def _change(self, name: str, alter: Callable[[Control], Control]) -> Control:
        return await change_control(self._engine, name, self._context.environment.rng, alter)

    def _note_work(self, group: StoredGroup, roster: Roster, control: Control) -> None:
        name = group.name
        working = working_candidates(name, kind_of(name, group.cells), roster)
        others = [one for one in working if host_of(one) == one and one != self.host]
        similar = [one for one in others if may_run_on(one, self.host)]
        self.unplaced[name] = others
        found = list(self._own_work(group, roster, control, working))
        found += [RemainingWork(name, one, HostActivity.SIMILAR_NAME) for one in similar]
        if roster.wait_s > 0:
            found.append(RemainingWork(name, "", HostActivity.ENGINE_WAITS))
        if found:
            self.remaining[name] = found
        else:
            self.remaining.pop(name, None)

    def _own_work(
        self, group: StoredGroup, roster: Roster, control: Control, working: Sequence[str]
    ) -> Iterator[RemainingWork]:
        for one in queue_of(roster):
            if not is_called(one.candidate, self.host):
                continue
            if one.candidate in working:
                yield RemainingWork(group.name, one.candidate, _activity(group, roster, control, one))
            elif one.info is None:  # it leads as soon as it is first
                yield RemainingWork(group.name, one.candidate, HostActivity.FOREIGN)
            elif _is_lock(group) and not is_drained(one.candidate, control):
                yield RemainingWork(group.name, one.candidate, HostActivity.AWAITS_LOCK)


def _activity(group: StoredGroup, roster: Roster, control: Control, one: QueueEntry) -> HostActivity:
    """Return why a working candidate hasn't stopped."""
    kind = kind_of(group.name, group.cells)
    if has_running_jobs(group.name):
        return HostActivity.STUCK
    if _is_lock(group):
        return HostActivity.HOLDS_LOCK
    if kind not in DRAINED_WITH_HOST and not _is_key(group):
        return HostActivity.DATA_NODE
    if one.info is None:
        return HostActivity.FOREIGN
    if kind is ElectionKind.SHARE:  # its workers give up their keys even during a pause
        workers = share_status(group.name, roster, control).workers
        is_stuck = any(worker.report.stuck for worker in workers if worker.name == one.candidate)
        return HostActivity.STUCK if is_stuck else HostActivity.WORKING
    if one.ended:
        return HostActivity.STUCK
    return HostActivity.WORKING if control.paused is None else HostActivity.PAUSED


def _is_key(group: StoredGroup) -> bool:
    return is_key(group.name, has_history=HISTORY_CELL in group.cells)


def _is_lock(group: StoredGroup) -> bool:
    """A share's keys are locks too, but the drain of the share frees them."""
    return kind_of(group.name, group.cells) in LOCKS and not _is_key(group)
