"""Limit the calls that an engine has in flight, without counting the wait into their timeouts."""

# ruff: noqa: SLF001  - a turn is part of its queue

import asyncio
from collections import deque
from typing import Final

from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded

WAITING_MAX: Final = 100_000


class CallQueue:
    """Calls wait in order for as long as the server responds to others. Calls in flight need their own timeout.

    When one fails and no other was answered in the meantime, the waiting calls fail with EngineUnavailable.
    """

    def __init__(self, size: int) -> None:
        self.in_flight = 0
        self._size = size
        self._answers = 0
        self._waiting: deque[asyncio.Future[str | None]] = deque()  # None grants a turn; text is a failure

    def turn(self) -> CallTurn:
        """Entering it raises EngineUnavailable or Overloaded. Must not be nested."""
        return CallTurn(self)

    async def _wait(self) -> None:
        if len(self._waiting) >= WAITING_MAX:
            raise Overloaded(f"{WAITING_MAX} calls are already waiting for the engine; retry later")
        waiter: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        try:
            failure = await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled() and waiter.result() is None:
                self._pass_on()
            raise
        if failure is not None:
            raise EngineUnavailable(f"not sent, because an earlier request failed: {failure}")

    def _pass_on(self) -> None:
        if not self._waiting or not self._wake(None):
            self.in_flight -= 1

    def _wake(self, failure: str | None) -> bool:
        while self._waiting:
            waiter = self._waiting.popleft()
            if not waiter.done():
                waiter.set_result(failure)
                return True
        return False


class CallTurn:
    """A class, because every call enters one, and `asynccontextmanager` costs several times as much."""

    def __init__(self, queue: CallQueue) -> None:
        self._queue = queue

    async def __aenter__(self) -> None:
        queue = self._queue
        if queue.in_flight < queue._size:
            queue.in_flight += 1
        else:
            await queue._wait()
        self._answers = queue._answers

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        queue = self._queue
        if isinstance(error, (EngineUnavailable, OutcomeUnknown, TimeoutError)):
            while self._answers == queue._answers and queue._wake(str(error)):
                pass
        elif error is None or isinstance(error, Exception):
            queue._answers += 1  # a rejection also shows that the server responds
        queue._pass_on()
