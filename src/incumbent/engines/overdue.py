"""Stores the marks of `expiry`, and looks in the background for sessions that need one."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextvars import Context
from random import Random
from typing import Any, Final, NamedTuple

from incumbent.engines.expiry import Sightings, Silence, WallTimes
from incumbent.errors import IncumbentError, NotAllowed
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger(__name__)

LOOK_EVERY_S: Final = 8.0
"""At most. With the recommended TTL, a later caller's wait then fits into gunicorn's default limit of 30 s."""
LOOKERS_MAX: Final = 8
"""With more live sessions than this, their clients look less often, so that together they send no more requests."""
DENIED_SLOWDOWN: Final = 100.0
"""Rejected logins can lock an account."""


class NewMark(NamedTuple):
    """What becomes a session's `Silence.mark` and `Silence.first_mark`."""

    counted_from: WallTimes
    first: WallTimes


class OverdueMarks[K]:
    """Belongs to one engine."""

    def __init__(
        self,
        sightings: Sightings[K, Any, Any],
        now_ns: Callable[[], int],
        wall_ms: Callable[[], int],
    ) -> None:
        self.is_enabled = True
        """False if the application requires `survives_clock_step`. Its sessions then allow no marks, and it uses none."""
        self.now_ns, self.wall_ms = now_ns, wall_ms
        self._sightings = sightings
        self._due_s: float | None = None  # of the next look; an idle period doesn't postpone it
        self._task: asyncio.Task[None] | None = None

    async def review(
        self,
        silences: Mapping[K, Silence],
        server_ms: int,
        asked_ns: int,
        store: Callable[[Mapping[K, NewMark], bool], Awaitable[object]],
        *,
        is_wanted: bool,
    ) -> bool:
        """Mark the overdue sessions of one response. Returns whether any other is about to become overdue.

        Only a caller that wants their places continues from their marks, so a holder can return until then. A mark only
        saves time, so a failure to store it is logged.

        `store` is first called with False, to write marks that are void and leave the first marks alone. A commit that
        hangs would otherwise appear after the outage, with a time from its beginning.
        """
        sightings, now, now_ns = self._sightings, WallTimes(server_ms, self.wall_ms()), self.now_ns()
        quiet = {key: each for key, each in silences.items() if each.is_quiet and self.is_enabled}
        for key, silence in quiet.items() if is_wanted else ():
            sightings.continue_from_mark(key, silence, now, now_ns)
        marks = {
            key: NewMark(new, each.first_mark_to_store(now))
            for key, each in quiet.items()
            if (new := sightings.mark(key, each, now, asked_ns, now_ns))
        }
        try:
            if marks:
                await store(marks, False)
            if marks := {
                key: new
                for key, new in marks.items()
                if sightings.may_store(key, new.counted_from, self.now_ns())
            }:
                await store(marks, True)
        except IncumbentError as error:
            logger.info("could not mark overdue sessions: %s", error)
        return not all(each.is_overdue for each in quiet.values())

    def start_looking(self, look: Callable[[], Awaitable[tuple[int, bool]]]) -> None:
        """Run `look_forever` until `stop_looking`, unless it already runs."""
        if self._task is None:
            self._task = start_task(
                self.look_forever(look, Random()), name="incumbent-overdue", context=Context()
            )

    def stop_looking(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            task.cancel()

    async def look_forever(self, look: Callable[[], Awaitable[tuple[int, bool]]], rng: Random) -> None:
        """`look` reviews all sessions, or a page of them. It returns how many are alive, and the result of `review`."""
        now_s, slowdown = asyncio.get_running_loop().time, 1.0
        while self.is_enabled:
            if self._due_s is None:
                self._due_s = now_s() + rng.uniform(LOOK_EVERY_S / 2, LOOK_EVERY_S) * slowdown
            await sleep(self._due_s - now_s())
            self._due_s = None
            try:
                sessions, is_watching = await look()
                slowdown = 1.0 if is_watching else max(1.0, sessions / LOOKERS_MAX)
            except IncumbentError as error:
                level = logging.WARNING if isinstance(error, NotAllowed) else logging.INFO
                logger.log(level, "could not look for overdue sessions: %s", error)
                slowdown = DENIED_SLOWDOWN if isinstance(error, NotAllowed) else slowdown
