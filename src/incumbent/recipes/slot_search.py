"""Finds a free slot of a semaphore with few requests, and takes it. `semaphore` decides whose turn that is.

A search tries these in order:

1. A slot that this cluster object has taken before. Workers thereby settle on different slots, so it isn't even read.
2. The lowest slot that this cluster object isn't using. A caller that is alone therefore gets slot 0.
3. The others in random order, so that simultaneous callers choose different ones.

Only a slot's election decides who holds it, so a wrong guess costs time and never safety.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from functools import cache, partial
from itertools import filterfalse, islice
from typing import Final, NamedTuple

from incumbent.engines.api import Roster
from incumbent.errors import EngineUnavailable
from incumbent.leadership.campaign.contest import BRIEFLY_S, no_answer
from incumbent.leadership.campaign.giving_up import is_taken
from incumbent.leadership.campaign.wait_limit import DeadWait, TimeIsUp, extend_waits, wait_for_dead, within
from incumbent.leadership.context import ClientContext
from incumbent.leadership.election import Contender, contest_of
from incumbent.leadership.state.dead_members import all_expire_in, poll_interval
from incumbent.leadership.support.queue_lock import QueueLock
from incumbent.leadership.term import Term
from incumbent.leadership.watch import GroupWatch
from incumbent.system.backoff import Backoff
from incumbent.system.tasks import gather

SINGLE_READS: Final = 3
"""A caller that expects a free slot reads this many one by one."""
BATCH_GROWTH: Final = 8
"""Each further batch multiplies the number of slots that were read by this."""
GUESSES_MAX: Final = SINGLE_READS * BATCH_GROWTH
"""A caller that can wait reads this many slots before it joins the queue, because it has no place until then."""


class TakenSlot(NamedTuple):
    number: int
    term: Term


class SlotSearch:
    """Each `take` method leaves the release to `held`. `contender` creates a slot's election when it is first needed."""

    def __init__(
        self, context: ClientContext, name: str, slots: int, contender: Callable[[int], Contender]
    ) -> None:
        self.numbers = range(slots)
        self.contender = cache(contender)
        self._context = context
        self._name = name

    # --- without waiting ------------------------------------------------------------------------------------------

    async def take_free(self, held: AsyncExitStack, familiar: set[int]) -> TakenSlot | None:
        """Take a slot if one is easy to find. `familiar` has those of step 1, and is updated. Raises EngineUnavailable."""
        return await self._take_familiar(held, familiar) or await self._take_first(
            held, familiar, self._empty(islice(self._unused(), GUESSES_MAX), {})
        )

    async def take_spare(self, held: AsyncExitStack, familiar: set[int], *, waiting: int) -> TakenSlot | None:
        """Like `take_free`, but consider every slot, and leave one for each of `waiting` other callers."""
        if not waiting and (taken := await self._take_familiar(held, familiar)) is not None:
            return taken
        return await self._take_first(held, familiar, self._spare(), skip=waiting)

    async def _take_familiar(self, held: AsyncExitStack, familiar: set[int]) -> TakenSlot | None:
        for number in sorted(familiar):
            if number in self.numbers and not self._is_in_use(number):
                familiar.remove(number)
                if (taken := await self._try_briefly(held, number)) is not None:
                    familiar.add(number)
                return taken
        return None

    async def _take_first(
        self,
        held: AsyncExitStack,
        familiar: set[int],
        found: AsyncGenerator[tuple[int, Roster]],
        *,
        skip: int = 0,
    ) -> TakenSlot | None:
        async with aclosing(found):
            async for number, roster in found:
                if skip:
                    skip -= 1
                    continue
                attempt = self._try if roster.members else self._try_briefly
                if (taken := await attempt(held, number)) is not None:
                    familiar.add(number)
                    return taken
        return None

    async def _spare(self) -> AsyncGenerator[tuple[int, Roster]]:
        """Yield the slots that are free, and then those that may be about to be."""
        rosters = dict[int, Roster]()
        async for found in self._empty(self._unused(), rosters):
            yield found
        unread = [number for number in self.numbers if number not in rosters]
        async for found in self._empty(iter(await self.in_time(self._once_left(unread))), rosters):
            yield found
        for number, roster in rosters.items():
            if roster.members and not is_taken(roster.members):
                yield number, roster

    async def _once_left(self, numbers: Sequence[int]) -> list[int]:
        """Let our own former members leave these slots, and return those that we don't hold."""
        return [number for number in numbers if not await self._queue_lock(number).is_busy()]

    async def _try(self, held: AsyncExitStack, number: int) -> TakenSlot | None:
        contest = contest_of(self.contender(number))
        self._context.taken_s.pop(contest.queue, None)  # the search decides what is read first
        term = await contest.try_once(held)
        return None if term is None else TakenSlot(number, term)

    async def _try_briefly(self, held: AsyncExitStack, number: int) -> TakenSlot | None:
        """Like `_try`, but don't wait for a dead holder or a pause, because another slot may be free."""
        queue_lock = self._queue_lock(number)
        limit = asyncio.timeout(None)
        taken: TakenSlot | None = None

        async def end_if_held_back() -> None:
            if await queue_lock.is_busy():
                limit.reschedule(0)

        try:
            async with limit:
                ending = self._context.tasks.spawn(end_if_held_back(), "incumbent-try-slot")
                try:
                    with DeadWait():  # hides this wait from the caller's timeout
                        taken = await self._try(held, number)
                finally:
                    ending.cancel()
        except TimeoutError:
            if not limit.expired():
                raise
            extend_waits(None)
        finally:
            if taken is None and self._context.engine_status.last_error is None:
                # Let the member leave first, because the process may be frozen once its caller has responded.
                with suppress(TimeoutError):
                    async with asyncio.timeout(BRIEFLY_S):
                        await queue_lock.is_busy()
        return taken

    # --- as a member of the queue ---------------------------------------------------------------------------------

    async def take_next(self, held: AsyncExitStack) -> TakenSlot:
        """Wait for a free slot, and take it."""
        order = list(self._order())
        while True:
            number = await self.wait_for_free(order)
            # It may be paused, or go to a caller that found the queue empty or has not noticed that it lost its place.
            with suppress(EngineUnavailable):
                if (taken := await self._try(held, number)) is not None:
                    return taken
            self._context.check_open()
            order.remove(number)
            order.append(number)

    async def wait_for_free(self, order: Sequence[int]) -> int:
        """Return the first slot in `order` that has no members, as soon as there is one.

        Only a member of the semaphore's queue may wait here, because an engine need not notify anybody else.
        """
        backoff = Backoff(self._context.environment.rng)
        while True:
            rosters = dict[int, Roster]()
            async with aclosing(self._empty(iter(order), rosters, is_queued=True)) as found:
                async for number, _ in found:
                    if not self._is_in_use(number):
                        return number
            await self._wait_for_change(rosters, backoff)

    async def _wait_for_change(self, rosters: dict[int, Roster], backoff: Backoff) -> None:
        context = self._context
        expiries = (all_expire_in(roster.members) for roster in rosters.values())
        expires_in = min((left for left in expiries if left is not None), default=None)
        wait_for_dead(expires_in)
        news = asyncio.Event()
        watches = [
            GroupWatch(context.engine, self.contender(number).name, roster.cursor, context.tasks, news)
            for number, roster in rosters.items()
        ]
        # The release of a slot that we have lost changes nothing in the engine.
        releases = [
            context.tasks.spawn(_set_when_released(self._queue_lock(number), news), "incumbent-lost-slot")
            for number, roster in rosters.items()
            if not roster.members
        ]
        try:
            if expires_in is None:
                # With a timeout, because engines differ in what they announce.
                await watches[0].wait(context.outage_s)
            else:
                await watches[0].wait(poll_interval(expires_in))
        finally:
            for watch in watches:
                watch.close()
            for release in releases:
                release.cancel()
        if any(watch.lost for watch in watches):
            await backoff.pause()

    async def has_free(self) -> bool:
        """Whether another process could take a slot."""
        async with aclosing(self._empty(self._order(), {}, is_queued=True)) as found:
            return await anext(found, None) is not None

    # --- the order, and reads -------------------------------------------------------------------------------------

    def _order(self) -> Iterator[int]:
        """Yield every slot, in the order of steps 2 and 3."""
        lowest = next(filterfalse(self._is_in_use, self.numbers), 0)
        yield lowest
        others = [number for number in self.numbers if number != lowest]
        self._context.environment.rng.shuffle(others)
        yield from others

    def _unused(self) -> Iterator[int]:
        return filterfalse(self._is_in_use, self._order())

    def _is_in_use(self, number: int) -> bool:
        """Whether this cluster object is trying the slot, or has not released it. It may have lost it nevertheless."""
        return self._queue_lock(number).users > 0

    def _queue_lock(self, number: int) -> QueueLock:
        return self._context.queue_lock(self.contender(number).name)

    async def _empty(
        self, numbers: Iterator[int], rosters: dict[int, Roster], *, is_queued: bool = False
    ) -> AsyncGenerator[tuple[int, Roster]]:
        """Read slots into `rosters`, and yield those without members. A caller that `is_queued` expects few, and outlasts an outage."""
        singly = 1 if is_queued else SINGLE_READS
        while batch := list(islice(numbers, _batch_size(len(rosters), singly=singly))):
            reading = self._read(batch)
            rosters |= await (reading if is_queued else self.in_time(reading))
            for number in batch:
                if not rosters[number].members:
                    yield number, rosters[number]

    async def _read(self, numbers: Sequence[int]) -> dict[int, Roster]:
        context = self._context
        groups = [self.contender(number).name for number in numbers]

        async def read() -> list[Roster]:
            return await gather(*map(context.engine.roster, groups))

        rosters = await self.ask(read)
        for group, roster in zip(groups, rosters, strict=True):
            context.saw_holder(group, roster)
        return dict(zip(numbers, rosters, strict=True))

    async def ask[T](self, act: Callable[[], Awaitable[T]], *, continues: bool = True) -> T:
        """Make an engine call until it is answered."""
        context = self._context
        lane = context.lock_turns.claims
        return await context.after_known_wait(partial(context.ask_in, lane, act, continues=continues))

    async def in_time[T](self, step: Awaitable[T]) -> T:
        """Raises EngineUnavailable if `step` takes as long as an outage."""
        context = self._context

        def more_s() -> float:
            return max(context.lock_turns.patience_s(), context.engine_status.known_wait_s())

        with suppress(TimeIsUp):
            return await within(step, context.outage_s, more_s)
        raise no_answer(context.engine_status, self._name)


def _batch_size(read: int, *, singly: int) -> int:
    """How many slots to read next, after `read` of them."""
    return 1 if read < singly else (BATCH_GROWTH - 1) * read


async def _set_when_released(queue_lock: QueueLock, news: asyncio.Event) -> None:
    await queue_lock.acquire()
    queue_lock.release()
    news.set()
