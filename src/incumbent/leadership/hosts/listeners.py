"""Calls the program's listeners on threads of their own, so that a listener that hangs blocks only itself.

Each listener gets its events in order, one at a time. If it is too slow, events are merged or whole terms left out. It never
hears of an end without the beginning.
"""

import asyncio
from collections import deque
from collections.abc import Hashable
from contextlib import suppress
from typing import Final

from incumbent.leadership.events import EventKind, Listener, TermEvent
from incumbent.leadership.support.environment import log
from incumbent.system import callbacks, native
from incumbent.system.background_thread import BackgroundThread

EVENTS_MAX: Final = 1024
"""Events that may wait for one listener."""
IDLE_MAX: Final = 64
"""Listeners that are remembered while there are no events for them."""
DRAIN_S_MAX: Final = 2.0
"""How long closing waits until the listeners have heard everything."""
ENDS: Final = (EventKind.LOST, EventKind.RELEASED)


class ListenerDispatcher:
    """Delivers events to the listeners of one cluster object. Call `close` on the event loop."""

    def __init__(self) -> None:
        self._queues: dict[Hashable, ListenerQueue] = {}

    def tell(self, listener: Listener, event: TermEvent) -> None:
        """Have `listener` called with `event`, soon. Never waits. Always call this from the same thread."""
        try:
            hash(listener)
            key: Hashable = listener
        except TypeError:
            key = id(listener)
        listener_queue = self._queues.get(key)
        if listener_queue is None:
            if len(self._queues) >= IDLE_MAX:
                self._queues = {k: m for k, m in self._queues.items() if not m.idle}
            listener_queue = self._queues[key] = ListenerQueue(listener)
        listener_queue.put(event)

    async def close(self) -> None:
        """Wait until all events are delivered, for DRAIN_S_MAX at most."""
        loop = asyncio.get_running_loop()
        told: list[asyncio.Future[None]] = []
        for listener_queue in self._queues.values():
            told.append(loop.create_future())
            listener_queue.close(loop, told[-1])
        if told and (await asyncio.wait(told, timeout=DRAIN_S_MAX))[1]:
            log.error("a listener is blocked, so the remaining events are dropped")


class ListenerQueue:
    """The events that wait for one listener, and the daemon thread that calls it while there are any."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._waiting: deque[TermEvent] = deque()
        self._lock = native.new_lock()
        self._telling = False
        self._closing: tuple[asyncio.AbstractEventLoop, asyncio.Future[None]] | None = None

    @property
    def idle(self) -> bool:
        """Whether all events are delivered."""
        with self._lock:
            return not self._telling

    def put(self, event: TermEvent) -> None:
        with self._lock:
            last = self._waiting[-1] if self._waiting else None
            if (
                event.kind is EventKind.EXTENDED
                and last is not None
                and (last.kind, _term(last)) == (event.kind, _term(event))
            ):
                self._waiting[-1] = event  # only the latest deadline matters
            else:
                self._waiting.append(event)
                if len(self._waiting) > EVENTS_MAX:
                    self._forget()
            if not self._telling:
                self._telling = True
                BackgroundThread("incumbent-teller", self._tell)

    def close(self, loop: asyncio.AbstractEventLoop, told: asyncio.Future[None]) -> None:
        """Set the result of `told`, on the loop, when all events are delivered."""
        with self._lock:
            if self._telling:
                self._closing = loop, told
            else:
                told.set_result(None)

    def _forget(self) -> None:
        """Drop the oldest term that has ended and of which no event was delivered. If there is none, drop the oldest renewal."""
        ended = {_term(event) for event in self._waiting if event.kind in ENDS}
        term = next(
            (_term(e) for e in self._waiting if e.kind is EventKind.ELECTED and _term(e) in ended), None
        )
        log.error(
            "a listener is %d events behind, so some events are dropped; make it return faster", EVENTS_MAX
        )
        if term is not None:
            self._waiting = deque(event for event in self._waiting if _term(event) != term)
            return
        changes = (EventKind.EXTENDED, EventKind.JEOPARDY)
        self._waiting.remove(next(event for event in self._waiting if event.kind in changes))

    def _tell(self) -> None:
        while (event := self._next()) is not None:
            try:
                callbacks.call("listener", self._listener, event)
            except BaseException:  # SystemExit too: the remaining events are still delivered
                log.exception("a listener raised an exception; the election continues")

    def _next(self) -> TermEvent | None:
        with self._lock:
            if self._waiting:
                return self._waiting.popleft()
            self._telling = False
            if self._closing is not None:
                loop, told = self._closing
                with suppress(RuntimeError):  # the loop is closed, so no caller waits
                    loop.call_soon_threadsafe(_set, told)
            return None


def _term(event: TermEvent) -> tuple[str, str, int]:
    return event.election, event.candidate, event.token


def _set(told: asyncio.Future[None]) -> None:
    if not told.done():
        told.set_result(None)
