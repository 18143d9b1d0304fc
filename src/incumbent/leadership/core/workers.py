"""The one record of who is still working under a term.

Any thread can add or finish a worker. Nothing here takes a lock, because a signal handler can raise at any line of
the application's thread.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

LOOK_S: Final = 1.0
"""How often to look for a worker that has ended without `Workers.finish`."""


class Worker(Protocol):
    """A campaign, a block or a thread that does a term's work."""

    def is_running(self) -> bool:
        """Return False only if it can never run again. This is called from any thread."""
        ...


class Workers:
    """The workers of one term. Once `has_ended` is true, none runs and none can be added."""

    __slots__ = ("_all", "_is_closed", "_waiters", "has_ended")

    def __init__(self) -> None:
        self._all: dict[Worker, None] = {}
        self._waiters: list[Callable[[], object]] = []
        self._is_closed = self.has_ended = False

    def add(self, worker: Worker) -> bool:
        """Return False if it is too late. The worker must then not start."""
        self._all[worker] = None  # before the check, so that `close_if_idle` sees every accepted worker
        if self._is_closed:
            self.finish(worker)
            return False
        return True

    def finish(self, worker: Worker) -> None:
        self._all.pop(worker, None)
        for wake in self._waiters.copy():
            with suppress(RuntimeError):  # the event loop is closed
                wake()

    def unfinished[W](self, kind: type[W]) -> list[W]:
        """Return the workers of this class, oldest first."""
        return [worker for worker in self._all.copy() if isinstance(worker, kind)] if self._all else []

    def is_idle(self) -> bool:
        return not (self._all and any(worker.is_running() for worker in self._all.copy()))

    def close_if_idle(self) -> bool:
        """If no worker runs, reject further ones. Returns `has_ended`."""
        if not self.has_ended and self.is_idle():
            self._is_closed = True
            self.has_ended = self.is_idle()  # another thread may have added one just before
        return self.has_ended

    async def close(self, timeout_s: float | None = None) -> bool:
        """Wait until `close_if_idle` succeeds. Returns False after the timeout."""
        changed = asyncio.Event()
        self._waiters.append(wake := partial(asyncio.get_running_loop().call_soon_threadsafe, changed.set))
        try:
            async with asyncio.timeout(timeout_s):
                while not self.close_if_idle():
                    with suppress(TimeoutError):
                        async with asyncio.timeout(LOOK_S):
                            await changed.wait()
                    changed.clear()
        except TimeoutError:
            return False
        finally:
            self._waiters.remove(wake)
        return True
