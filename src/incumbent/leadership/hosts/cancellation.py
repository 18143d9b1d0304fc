"""Interrupts the block of an ``async with`` statement, in the way that `asyncio.timeout` does."""

from __future__ import annotations

import asyncio


class Cancellation:
    """At most one cancellation of the task that creates this object. Use it on that task's event loop."""

    __slots__ = ("_cancelling_before", "sent", "task")

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self.task: asyncio.Task[object] = task
        self.sent = False
        self._cancelling_before = task.cancelling()

    def send(self) -> None:
        if not self.sent:
            self.sent = True
            self.task.cancel("the term is over, or the cluster object is closed")

    def withdraw(self, error: BaseException | None) -> bool:
        """Remove this cancellation from the task's count, and return whether it alone caused `error`.

        If the program has cancelled the task at the same moment, the CancelledError must propagate.
        """
        if not self.sent:
            return False
        ours_alone = self.task.uncancel() <= self._cancelling_before
        return ours_alone and isinstance(error, asyncio.CancelledError)
