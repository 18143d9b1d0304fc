"""Waits for changes of an election's queue, with a bound on silence."""

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import nullcontext

from incumbent.engines.api import Engine
from incumbent.engines.quiet import OBSERVE_EVERY_S, may_be_quiet
from incumbent.errors import EngineError
from incumbent.leadership.context import ClientContext
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.state.queue import named
from incumbent.leadership.support.engine_status import RetryReport
from incumbent.leadership.support.environment import TRANSIENT, Tasks, log
from incumbent.leadership.support.turns import Lane
from incumbent.system.backoff import Backoff


class GroupWatch:
    """Wakes its waiters when the group may have changed since `after`, or when the watch is lost. Call `close` at the end.

    A task reads the engine's wake-ups, because a timeout around the engine's own iterator would end that iterator. Watches with
    the same `news` event wake together.
    """

    def __init__(
        self, engine: Engine, group: str, after: object, tasks: Tasks, news: asyncio.Event | None = None
    ) -> None:
        self.lost = False  # it has ended: read the group again, and watch from there
        self.woken = False  # it has woken a waiter at least once
        self._news = asyncio.Event() if news is None else news
        self._pump = tasks.spawn(self._run(engine, group, after), f"incumbent-watch-{group}")

    async def wait(self, timeout_s: float | None = None) -> bool:
        """Wait until the group may have changed, the watch is lost, or `wake` was called. Returns False if the time is up first."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._news.wait()
        except TimeoutError:
            return False
        self._news.clear()
        return True

    def wake(self) -> None:
        self._news.set()

    def close(self) -> None:
        self._pump.cancel()

    async def _run(self, engine: Engine, group: str, after: object) -> None:
        try:
            async for _ in engine.watch(group, after):
                self.woken = True
                self._news.set()
            log.warning("a watch ended without an error")
        except EngineError as error:
            log.info("a watch was lost: %r", error)
        except Exception:
            log.exception("a watch failed")
        finally:
            self.lost = True
            self._news.set()


async def wait_until[T](
    context: ClientContext, election: str, result: Callable[[ElectionState], T | None], timeout_s: float
) -> T | None:
    """Read the election, with its history, after each change until `result` returns something. Returns None after `timeout_s`.

    In a long queue, candidates yield one by one. So the time starts again for each place that a named successor advances.
    """
    backoff, best_place = Backoff(context.environment.rng), 0
    watch: GroupWatch | None = None
    try:
        while True:
            async with asyncio.timeout(timeout_s):
                while True:
                    context.check_open()
                    state = await context.ask(lambda: context.read_election(election, history=True))
                    found = result(state)
                    if found is not None:
                        return found
                    successor = named(state.queue, state.control.successor, state.control)
                    if successor is not None and (place := state.queue.index(successor)):
                        advanced, best_place = place < best_place, min(place, best_place or place)
                        if advanced:
                            break
                    former = watch
                    watch = await renewed_watch(former, context, election, state.roster.cursor, backoff)
                    # A new watch: read again first, since the cells may have changed before it began.
                    if watch is former:
                        await watch.wait(_poll_s(context, election))
    except TimeoutError:
        context.engine_status.gave_up(election)
        return None
    finally:
        if watch is not None:
            watch.close()


async def renewed_watch(
    watch: GroupWatch | None, context: ClientContext, group: str, cursor: object, backoff: Backoff
) -> GroupWatch:
    """Return `watch` if it works, else a new one from `cursor`. Pauses first if the last one never worked."""
    if watch is not None and not watch.lost:
        return watch
    if watch is not None:
        if watch.woken:
            backoff.reset()
        await backoff.pause()
    return GroupWatch(context.engine, group, cursor, context.tasks)


async def read_or_give_up[T](
    context: ClientContext, group: str, look: Callable[[], Awaitable[T]]
) -> T | None:
    """Call `look` until it succeeds, for at most `outage_s`. Returns None if the engine did not respond."""
    context.check_open()
    backoff = Backoff(context.environment.rng, max_s=context.outage_s / 4)
    attempts = RetryReport(context.engine_status)
    with attempts.request():
        try:
            async with asyncio.timeout(context.outage_s):
                while True:
                    try:
                        found = await look()
                    except TRANSIENT as error:
                        log.info("%s: cannot be read: %r", group, error)
                        attempts.note(error)
                    else:
                        attempts.worked()
                        return found
                    await backoff.pause()
        except TimeoutError as error:
            attempts.note(error)
            context.engine_status.gave_up(group)
        except EngineError as error:
            attempts.note(error)
            log.warning("%s: cannot be read: %r", group, error)
    return None


async def follow_group[T](
    context: ClientContext,
    group: str,
    look: Callable[[], Awaitable[T]],
    cursor: Callable[[T], object],
    poll_s: Callable[[T], float] = lambda _: math.inf,
    lane: Lane | None = None,
) -> AsyncGenerator[T | None]:
    """Yield what `look` finds: first as of now, then after each change, the latest only. None: the engine did not respond for
    `outage_s`. The same value may come again. `cursor` returns the cursor of the roster that was read, and `poll_s` can
    shorten the time until the next read.

    Callers that follow many groups pass a `lane`. Otherwise their reads could all time out together, again and again.
    """
    backoff = Backoff(context.environment.rng)
    watch: GroupWatch | None = None
    try:
        while True:
            with nullcontext() if lane is None else await lane.turn():
                found = await read_or_give_up(context, group, look)
            yield found
            if found is None:
                await backoff.pause()
                continue
            watch = await renewed_watch(watch, context, group, cursor(found), backoff)
            # With a timeout, because engines differ in what they announce, and because silence does not prove contact.
            await watch.wait(min(_poll_s(context, group), poll_s(found)))
    finally:
        if watch is not None:
            watch.close()


def _poll_s(context: ClientContext, group: str) -> float:
    """How long a process that isn't a member of the group relies on its watch."""
    return min(context.outage_s, OBSERVE_EVERY_S) if may_be_quiet(group) else context.outage_s
