"""What leadership needs from its environment: a clock, an alarm, random numbers, retries and background tasks."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Final, Protocol

from incumbent._public import public
from incumbent.engines.inputs import LimitExceeded
from incumbent.engines.known_wait import is_known_wait
from incumbent.errors import EngineUnavailable, IncarnationChanged, OutcomeUnknown, Overloaded
from incumbent.leadership.events import Listener, TermEvent
from incumbent.leadership.support.engine_status import EngineStatus, RetryReport
from incumbent.leadership.support.turns import LaneTurn
from incumbent.ports import Clock
from incumbent.system import callbacks
from incumbent.system.background_thread import BackgroundThread
from incumbent.system.backoff import Backoff
from incumbent.system.tasks import background_context, start_task
from incumbent.system.timers import Timeout, Timers
from incumbent.text import get_logger

log = get_logger("incumbent.leadership")

TRANSIENT: Final = (EngineUnavailable, Overloaded, OutcomeUnknown, TimeoutError)
"""After these errors the same call is made again with the same arguments."""
CALL_S_MAX: Final = 10.0
"""One engine call may take this long. Then its outcome is unknown, and it is made again."""


LOG_S_MAX: Final = 0.05
"""How long the alarm's thread waits for a line to be logged."""


class Alarm(Protocol):
    """Calls back at a time of this host's suspend-aware clock, whatever the event loop is doing."""

    def set(self, key: Hashable, deadline_ns: int, callback: Callable[[], None]) -> None:
        """Call `callback` once at the deadline, on the alarm's own thread. Replaces the one set under `key`."""
        ...

    def clear(self, key: Hashable) -> None: ...

    def close(self) -> None: ...


def log_aside(level: int, text: str, *values: object) -> None:
    """Log from the alarm's thread, waiting for LOG_S_MAX at most.

    Example: the leader's body hangs while it writes a log line to a pipe that is not read. It holds the log's lock, and the
    alarm's thread must still end the term in time.
    """
    telling = BackgroundThread("incumbent-log", partial(log.log, level, text, *values))
    telling.join(LOG_S_MAX)


def tell_here(listener: Listener, event: TermEvent) -> None:
    """Call the listener directly, on the event loop: for simulations, which have no threads."""
    try:
        callbacks.call("listener", listener, event)
    except Exception as error:
        # A listener's bug must not end a leadership. asyncio reports the error.
        asyncio.get_running_loop().call_exception_handler(
            {"message": "a listener of an election failed", "exception": error}
        )


@public("incumbent")
@dataclass(frozen=True, slots=True)
class Environment:
    """The clock, timers and randomness that elections use. Tests can pass their own as
    ``connect(world=...)``.
    """

    clock: Clock
    deadlines: Alarm
    rng: Random
    tell: Callable[[Listener, TermEvent], None] = tell_here
    wall_ms: Callable[[], int] = lambda: 0
    """Milliseconds since 1970, for people; 0 = not known. No decision depends on it."""
    process: Callable[[], str | None] = lambda: None
    """Identifies this process in histories. None: its successors cannot tell that it died."""


async def until_answered[T](
    act: Callable[[], Awaitable[T]],
    rng: Random,
    engine_status: EngineStatus | None = None,
    turn: LaneTurn | None = None,
    timeouts: Timers | None = None,
) -> T:
    """Make an engine call until it succeeds or is refused for good. Requests have ids, so repeating one is harmless.

    Errors that last are logged, once for all calls that share `engine_status`. Raises every error that is not TRANSIENT.
    Frequent callers share `timeouts`, whose delay is CALL_S_MAX.
    """
    backoff, attempts = None, RetryReport(engine_status)
    timeouts = timeouts or Timers(CALL_S_MAX)
    with attempts.request():
        while True:
            try:
                with Timeout(timeouts):
                    answer = await act()
            except LimitExceeded:
                raise
            except TRANSIENT as error:
                log.info("retrying a request to the engine: %r", error)
                attempts.failed(error)
                if turn is not None:
                    turn.failed()
            else:
                attempts.worked()
                return answer
            backoff = backoff or Backoff(rng)
            await backoff.pause()


async def after_known_wait[T](ask: Callable[[], Awaitable[T]], rng: Random, engine_status: EngineStatus) -> T:
    """Repeat a call that precedes a term while the engine rejects it for a known time. In a term, that error is final."""
    backoff = Backoff(rng)
    with RetryReport(engine_status) as attempts:
        while True:
            try:
                answer = await ask()
            except IncarnationChanged as error:
                if not is_known_wait(error):
                    raise
                attempts.failed(error, lasting_s=0.0)
                await backoff.pause()
            else:
                attempts.worked()
                return answer


class Tasks:
    """The background tasks of one cluster object: keeps references to them, and ends them.

    Not a TaskGroup, because one failed task must not cancel the others or the caller's own task.
    """

    def __init__(self) -> None:
        self._tasks: dict[asyncio.Task[Any], Callable[[], None] | None] = {}

    def spawn[T](
        self,
        work: Coroutine[Any, Any, T],
        name: str,
        *,
        on_done: Callable[[], None] | None = None,
        calls_back: bool = False,
    ) -> asyncio.Task[T]:
        """Only a task that `calls_back` into the application gets the caller's context variables."""
        context = None if calls_back else background_context()
        task = start_task(work, name=name, context=context)
        self._tasks[task] = on_done
        task.add_done_callback(self._on_done, context=context)
        return task

    def forget(self, task: asyncio.Task[Any]) -> None:
        """A frequent task calls this as its last step, which is cheaper than its done callback."""
        task.remove_done_callback(self._on_done)
        del self._tasks[task]

    def _on_done(self, task: asyncio.Task[Any]) -> None:
        if (on_done := self._tasks.pop(task)) is not None:
            on_done()
        # A caller that awaits the task gets its error. Without a caller, asyncio would report it as never retrieved.
        if not task.cancelled() and task.exception() is not None:
            log.debug("%s ended with %r", task.get_name(), task.exception())

    async def close(self) -> None:
        """Cancel all tasks that still run, and wait for them."""
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(tuple(self._tasks))
