"""Interrupts the block of an ``async with`` statement, as `asyncio.timeout` does, in whichever task runs it."""

import asyncio
import weakref
from contextvars import Context
from typing import Any, Final

from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.core.term_state import TermState
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts.block import holding_blocks
from incumbent.leadership.hosts.frames import awaited_generators
from incumbent.leadership.support.environment import log

SEARCH_S_MIN: Final = 0.005
SEARCH_S_MAX: Final = 0.5
"""The pause between searches for a task that has resumed a generator. It doubles each time."""

_runners: Final = weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, dict[int, asyncio.Task[Any]]]()


class Cancellation:
    """Create it in the task that enters, and use it on that event loop. It keeps no task alive."""

    workers: Workers | None = None  # if the application's blocks run on this event loop
    sent = is_withdrawn = False
    _timer: asyncio.TimerHandle | None = None

    def __init__(self, name: str) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._name, self.loop = name, task.get_loop()
        self.entering_task = self.task = weakref.ref(task)  # `task` is the one last known to run the block
        self._cancelling_before = task.cancelling()

    def send_at_deadline(self, term: TermState) -> None:
        """After a pause, this loop's timers fire before its tasks resume. A call from another thread comes too late."""
        left_s = term.remaining_ns() / NS_PER_S
        self._timer = self.loop.call_later(left_s, self._on_deadline, term, context=Context())

    def _on_deadline(self, term: TermState) -> None:
        if term.over:
            self.send()
        else:
            self.send_at_deadline(term)

    def send(self) -> None:
        """Cancel each task once."""
        if self.sent or self.is_withdrawn:
            return
        self.sent, self._cancelled = True, weakref.WeakSet[asyncio.Task[Any]]()
        blocks = None if self.workers is None else holding_blocks(self.workers)
        for generator in (
            {None} if blocks is None else {block.generator for block in blocks if block.is_async}
        ):
            if generator and self._cancel_runner(generator):
                continue
            if not (is_sent := self._cancel(self.entering_task())) or generator:
                log.warning(
                    "%s: the term has ended, but its block can't be cancelled, because %s. Use `async with` in the "
                    "task that does the work or consumes the stream, or call term.check() before each step",
                    self._name,
                    "its generator is suspended; the task that entered it is cancelled instead"
                    if is_sent
                    else "the task that entered it has finished",
                )

    def withdraw(self, error: BaseException | None) -> bool:
        """Remove this cancellation from the tasks' counts, and return whether it alone caused `error`.

        If the program has cancelled the task at the same moment, the CancelledError must propagate.
        """
        self.is_withdrawn = True
        if self._timer is not None:
            self._timer.cancel()
        if not self.sent:
            return False
        before = {self.entering_task(): self._cancelling_before}
        ours_alone = [task.uncancel() <= before.get(task, 0) for task in self._cancelled]
        return bool(ours_alone) and all(ours_alone) and isinstance(error, asyncio.CancelledError)

    def _cancel_runner(self, generator: int, pause_s: float = SEARCH_S_MIN) -> bool:
        """Cancel the task that runs the generator. If it is suspended, return False and keep looking."""
        if self.workers is None or all(each.generator != generator for each in holding_blocks(self.workers)):
            return False
        if self.loop not in _runners:  # one search for all the locks that were lost together
            _runners[self.loop] = {
                each: task for task in asyncio.all_tasks() for each in awaited_generators(task)
            }
            self.loop.call_soon(_runners.pop, self.loop)
        task = _runners[self.loop].get(generator)
        if task is not None and generator in awaited_generators(task):
            return self._cancel(task)
        longer_s = min(2 * pause_s, SEARCH_S_MAX)
        self.loop.call_later(pause_s, self._cancel_runner, generator, longer_s, context=Context())
        return False

    def _cancel(self, task: asyncio.Task[Any] | None) -> bool:
        if task is None or task.done():
            return False
        if task not in self._cancelled:
            self._cancelled.add(task)
            self.task = weakref.ref(task)
            task.cancel("the term is over, or the cluster object is closed")
        return True
