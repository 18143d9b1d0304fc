"""Removes a waiter that has become first and doesn't begin, because its process is dead or frozen.

The engine only agrees if the member has never had a successful claim. So `skip_times` decides who loses a place, and
never whether two holders overlap. The timer belongs to the cluster object, and outlasts a caller with a short timeout.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from incumbent.engines.api import Entry, Roster, SkippingEngine
from incumbent.errors import IncumbentError
from incumbent.leadership.core.context import CoreContext
from incumbent.leadership.core.release import OtherMember, ReleaseReason, release
from incumbent.leadership.core.skip_times import ABSENT_S, FOLLOWING_S, NEW_S, RETURN_S_MAX, STALL_S
from incumbent.leadership.state.member_value import candidate_of, read_member
from incumbent.leadership.support.environment import log
from incumbent.system.unmocked import sleep

GUARDS_NOTHING: Final = b"incumbent: waits for a slot"
"""The value of a member of a semaphore's queue. Its term is only the turn to take a slot, so ending it is always safe."""
type HasFreeSlot = Callable[[], Awaitable[bool]]


@dataclass(slots=True)
class Stall:
    """A time in which no first member of a queue was seen to begin."""

    since_s: float
    skips: int = 0


class AbsentWaiters:
    """At most one timer for each election."""

    def __init__(self, context: CoreContext) -> None:
        self.can_skip = isinstance(context.engine, SkippingEngine)
        self._context = context
        self._timers: dict[str, tuple[OtherMember | None, asyncio.Task[None]]] = {}
        self._stalls: dict[str, Stall] = {}  # only while there is a timer
        self._new_until_s = context.engine_status.now_s() + NEW_S

    def saw(
        self, election: str, roster: Roster, has_free_slot: HasFreeSlot | None = None, own: str = ""
    ) -> None:
        """Start the timer for the first member, unless it is already running. `own` is the ID of the caller's member."""
        if not roster.members or roster.members[0].id == own:
            self.forget(election)
            return
        first = roster.members[0]
        target = OtherMember(election, first.id, first.order)
        if self.may_be_absent(first):
            wait_s = self._wait_s(self._stall(election))
            self._start(
                election, target, partial(self._remove, target, first, ReleaseReason.ABSENT, wait_s), own
            )
        elif has_free_slot is not None and self.can_skip and read_member(first)[2] == GUARDS_NOTHING:
            self._start(election, target, partial(self._end_turn, target, first, has_free_slot), own)
        else:
            self.forget(election)

    def _stall(self, election: str) -> Stall:
        return self._stalls.setdefault(election, Stall(self._context.engine_status.now_s()))

    def _wait_s(self, stall: Stall) -> float:
        """How long the member that has become first may take to begin."""
        now_s = self._context.engine_status.now_s()
        if now_s >= self._new_until_s:
            return ABSENT_S
        if stall.skips:
            return FOLLOWING_S[min(stall.skips, len(FOLLOWING_S)) - 1]
        # The wait for a member that expired before its skip counts too.
        return max(FOLLOWING_S[0], stall.since_s + ABSENT_S - now_s)

    def may_be_absent(self, first: Entry) -> bool:
        """One that has come back after a skip keeps its place, so that even a slow process gets its turn."""
        if not (first.is_skippable and self.can_skip):
            return False
        _, info, _ = read_member(first)
        return info is None or not info.was_skipped

    @property
    def grace_s(self) -> float:
        """How much longer waiters may take to return from an outage."""
        status = self._context.engine_status
        return max(0.0, status.disturbed_s + RETURN_S_MAX - status.now_s())

    def released(self, election: str) -> None:
        """A release only wakes the next two waiters, and they may have died together."""
        if self.can_skip and election not in self._timers:
            self._start(election, None, lambda: sleep(STALL_S, result=True))

    def forget(self, election: str) -> None:
        self._stalls.pop(election, None)
        self._cancel(election)

    def _cancel(self, election: str) -> None:
        if (timer := self._timers.pop(election, None)) is not None:
            timer[1].cancel()

    def _start(
        self, election: str, target: OtherMember | None, step: Callable[[], Awaitable[bool]], own: str = ""
    ) -> None:
        if election not in self._timers or self._timers[election][0] != target:
            self._cancel(election)
            self._timers[election] = (
                target,
                self._context.tasks.spawn(self._run(election, step, own), "incumbent-skip"),
            )

    async def _run(self, election: str, step: Callable[[], Awaitable[bool]], own: str) -> None:
        """If `step` returns True, continue with the member that is first then."""
        roster = None
        try:
            roster = await self._read(election) if await step() else None
        except IncumbentError as error:
            log.warning("%s: cannot check for an absent waiter: %s", election, error)
        target, _ = self._timers.pop(election)
        if roster is None or _is_first(target, roster):  # the engine would refuse to skip it again
            self.forget(election)
        else:
            self.saw(election, roster, own=own)

    async def _read(self, election: str) -> Roster:
        return await self._context.ask(lambda: self._context.engine.roster(election))

    async def _end_turn(self, target: OtherMember, first: Entry, has_free_slot: HasFreeSlot) -> bool:
        self._stalls[target.group] = Stall(self._context.engine_status.now_s())
        await sleep(STALL_S)  # a busy semaphore has another first member by then
        roster = await self._read(target.group)
        if not _is_first(target, roster):
            return bool(roster.members) and self.may_be_absent(roster.members[0])
        if not await has_free_slot():
            return False
        return await self._remove(target, first, ReleaseReason.GUARDS_NOTHING, ABSENT_S)

    async def _remove(self, target: OtherMember, first: Entry, reason: ReleaseReason, wait_s: float) -> bool:
        await sleep(wait_s)
        await sleep(self.grace_s)
        if await self._context.ask(lambda: release(self._context.engine, target, reason)):
            self._stall(target.group).skips += 1
            log.warning("%s: skipped %s, which did not take its turn", target.group, candidate_of(first))
        return True  # it may have expired instead, which wakes only the next two waiters


def _is_first(target: OtherMember | None, roster: Roster) -> bool:
    if target is None or not roster.members:
        return False
    first = roster.members[0]
    return target == OtherMember(target.group, first.id, first.order)
