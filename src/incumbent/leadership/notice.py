"""Tells a term's work that it should finish: for a handover, a drain, SIGTERM or the end of a lifespan.

Work that has asked for the notice at least once then gets a grace period. Any other work loses its term immediately.
"""

import asyncio
import weakref
from contextlib import suppress
from contextvars import ContextVar
from typing import Final

from incumbent.leadership.hosts.body import Body
from incumbent.leadership.reasons import Reason

STOP_GRACE_S: Final = 8.0
"""How long work has to finish once it has been told. Docker kills the process after 10 s."""


class StopNotice:
    """Reports the end of the process or of a lifespan to the event loop on which it was created."""

    is_final = False  # it is never taken back, unlike that of a handover

    def __init__(self) -> None:
        self.given = asyncio.Event()
        self.loop = asyncio.events._get_running_loop()  # noqa: SLF001  - get_running_loop() raises without one

    @property
    def is_given(self) -> bool:
        return self.is_final or self.given.is_set()

    @property
    def is_awaited(self) -> bool:
        return True

    async def wait(self) -> None:
        await self.given.wait()

    def follow_stops(self) -> None:
        """Be given when the process stops, or the lifespan in which the caller runs."""
        process_stop.include(self)
        if (stop := enclosing_stop.get()) is not None:
            stop.include(self)

    def give_finally(self) -> None:
        """Any thread or a signal handler can call this."""
        self.is_final = True
        if self.loop is not None:
            with suppress(RuntimeError):  # the event loop is closed
                self.loop.call_soon_threadsafe(self.given.set)


class Notice(StopNotice):
    """The notice of one term. Create it on the cluster's event loop."""

    heard = False  # the work has asked at least once, so a stop waits for it
    was_seen = False  # the work has been told to finish
    checks_term = False  # whether `Term.handover_requested` raises once the term has ended
    reason = Reason.HANDED_OVER  # why the term ends if the work finishes after the notice

    def __init__(self, election: str, body: Body) -> None:
        super().__init__()
        self.election = election
        self.body = body

    @property
    def is_awaited(self) -> bool:
        return self.heard and self.body.expects_progress

    def ask(self) -> bool:
        """Return whether the work should finish. It is called by that work, on any thread."""
        if not self.heard:
            self.heard = True
            self.follow_stops()
        if not self.is_given:
            return False
        self.was_seen = True
        return True

    async def wait(self) -> None:
        if self.ask():
            return
        if self.loop is None or self.loop is asyncio.get_running_loop():
            await self.given.wait()
        else:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self.given.wait(), self.loop))
        self.was_seen = True

    def keeps_term_without_work(self) -> bool:
        """Call this when work has returned whose term should continue. Returns False if it has made way for a stop."""
        if self.was_seen or self.is_given:
            return False
        self.heard = False  # a later stop has nothing to wait for
        return True


class Stop:
    """The end of a process or a lifespan, which concerns many terms. A signal handler uses it, so it takes no lock."""

    def __init__(self) -> None:
        self.is_requested = False
        self.grace_s = STOP_GRACE_S
        self._notices = set[
            weakref.ref[StopNotice]
        ]()  # another thread can change a `WeakSet` while it is copied

    def include(self, notice: StopNotice) -> None:
        self._notices.add(weakref.ref(notice, self._notices.discard))
        if self.is_requested:  # after adding it, so that a request in between finds it
            notice.give_finally()

    def request(self) -> None:
        self.is_requested = True
        for notice in self._live_notices():
            notice.give_finally()

    def announce(self) -> None:
        """Tell the present work that a request is likely to follow. Later terms aren't affected."""
        for notice in self._live_notices():
            if notice.is_awaited:
                notice.give_finally()

    def awaited_notices(self) -> list[Notice]:
        """Return those whose work has asked for them, apart from schedules that are between two runs."""
        of_terms = (notice for notice in self._live_notices() if isinstance(notice, Notice))
        return [notice for notice in of_terms if notice.is_awaited]

    def _live_notices(self) -> list[StopNotice]:
        notices = (reference() for reference in tuple(self._notices))
        return [notice for notice in notices if notice is not None]


process_stop: Final = Stop()
"""Requested by SIGTERM. Its grace period also applies to a drain."""
enclosing_stop: Final = ContextVar[Stop | None]("incumbent_enclosing_stop", default=None)
"""A lifespan's own stop, which also reaches the locks that its work holds."""
