"""A ``with`` block of the application, as a worker of its term."""

import asyncio
from types import FrameType
from typing import Any

from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts.frames import Presence, has_returned
from incumbent.system.native import ThreadOrGreenlet


class Block:
    """It runs for as long as it can still be left, whichever thread or task does that.

    It refers to nothing that could keep a dropped block alive: not to its context manager or frame, and to its task
    or thread only until that has ended.
    """

    has_left = is_async = in_generator = is_detached = False
    has_closed = False  # its thread has closed the cluster, so it only delays the release
    is_marked = False  # whether ``on_stuck="raise"`` applies to its thread
    thread: ThreadOrGreenlet | None = None
    task: asyncio.Task[Any] | None = None  # only of an async block
    loop: asyncio.AbstractEventLoop | None = None
    generator: int | None = None  # the `id` of its frame, if that is an async generator's

    def __init__(self, manager: Presence | None, statement: Presence | None = None) -> None:
        self._manager, self.statement = manager, statement

    def is_running(self) -> bool:
        if self.has_left:
            return False
        if self.is_detached:
            return True
        if (statement := self.statement) is not None:
            return bool(statement)
        # Programs call `hold().__enter__()` to hold a lock for the rest of a thread or task, so that counts too.
        task, thread = self.task, self.thread
        if task is not None and not task.done():
            return not task.get_loop().is_closed()
        return bool(self._manager) or (not self.is_async and thread is not None and thread.is_alive)

    def detach(self) -> None:
        """For `acquire`: the work can be anywhere, so only a release ends it, and no task is cancelled."""
        self.is_detached, self.is_async = True, False

    def on_closed_here(self, *, at_exit: bool) -> None:
        """Its own thread closes the cluster. That is its release only if there is no block left to finish."""
        is_dropped = self.statement is None and self._manager is not None and not self._manager
        self.has_left |= at_exit or self.is_detached or is_dropped
        self.has_closed = True

    @property
    def is_in_this_thread(self) -> bool:
        return (thread := self.thread) is not None and thread.is_current

    def forget_ended_host(self) -> None:
        """A task that has failed keeps its traceback, and with it any generator that it was iterating."""
        if (task := self.task) is not None and task.done():
            self.task = None
        if (thread := self.thread) is not None and not thread.is_alive:
            self.thread = None


class HoldingBlock(Block):
    """The block of a `Hold`. The term ends with the last of them, whereas other blocks only delay the release."""


class ClosingGenerator:
    """A dropped stream that holds its lock through an `asynccontextmanager` function.

    asyncio closes the two generators in separate tasks, so the lock's block ends before the stream has cleaned up.
    """

    def __init__(self, frame: FrameType, loop: asyncio.AbstractEventLoop) -> None:
        self._frame, self._loop = frame, loop

    def is_running(self) -> bool:
        return not (has_returned(self._frame) or self._loop.is_closed())


def holding_blocks(workers: Workers) -> list[HoldingBlock]:
    return [each for each in workers.unfinished(HoldingBlock) if each.is_running() and not each.has_closed]
