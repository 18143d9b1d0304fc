"""Keeps a client off its database while another server in its URL also accepts writes.

That happens when an old primary boots again after a promotion. Each server would grant the same lock, and nothing in either
one's data shows which is current. A client compares the servers for its first connection, and for the first one after a
failure, an idle time, a restart or a change of hosts. Open connections are never checked, so a leader pays nothing.
"""

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from contextvars import Context
from typing import Any, Final

from incumbent.errors import EngineUnavailable
from incumbent.system.tasks import start_task

SILENT_S: Final = 1.0
"""A listed host that takes longer to accept a login counts as down."""

type Refusal = Callable[[], Coroutine[Any, Any, None]]
"""Raises EngineUnavailable if two servers accept writes."""


class SingleWriter:
    """Shared by all connections of one engine."""

    def __init__(self) -> None:
        self._checked: Hashable = None  # the server that was last found to be the only writable one
        self._running: dict[Hashable, asyncio.Task[None]] = {}

    async def check(self, server: Hashable, refuse: Refusal) -> None:
        """Call this before a new connection is used. `server` must differ between servers, and change with a restart."""
        if server == self._checked:
            return
        # It outlives its caller, because a renewal may have less time than a silent host takes.
        if (task := self._running.get(server)) is None:
            task = start_task(self._run(server, refuse), name="incumbent-compare", context=Context())
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
            self._running[server] = task
        await asyncio.wait([task])
        if task.cancelled():
            raise EngineUnavailable("this engine is closed")
        task.result()

    def forget(self) -> None:
        """Compare again for the next connection, because this client may have missed a promotion."""
        self._checked = None

    async def close(self) -> None:
        if tasks := list(self._running.values()):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _run(self, server: Hashable, refuse: Refusal) -> None:
        try:
            await refuse()
        finally:
            del self._running[server]
        self._checked = server
