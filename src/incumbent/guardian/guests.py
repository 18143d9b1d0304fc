"""Lets a helper also guard siblings of the process that started it, which saves most of the helpers' memory.

The first `HELPERS_MAX` of a group of identical workers each start a helper. The others become guests of one of
those. Each guest has its own connection, proof of death and sessions.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine
from functools import cache
from typing import Any, Final

from incumbent.system.siblings import own_users_peer

HELPERS_MAX: Final = 4
GUESTS_MAX: Final = 64
"""For each helper. A process that finds no place starts a helper of its own."""

GuardGuest = Callable[[socket.socket, int, Callable[[], None]], Coroutine[Any, Any, None]]
"""Gets the connection, the guest's pid, and a function to call when the guest has died or quit."""


class Guests:
    """Accepts guests as long as one of the guarded processes is running."""

    def __init__(
        self, listener_fd: int, guard: GuardGuest, report: Callable[[socket.socket, str], None]
    ) -> None:
        """`report` gets a guest's connection and a message if `guard` fails."""
        self.tasks = set[asyncio.Task[None]]()
        self._guard = guard
        self._report = report
        self._running = 1  # the process that started this helper
        self._listener = None if listener_fd < 0 else socket.socket(fileno=listener_fd)
        if self._listener is not None:
            self._listener.setblocking(False)
            asyncio.get_running_loop().add_reader(self._listener, self._accept, self._listener)

    def on_process_over(self) -> None:
        self._running -= 1
        if not self._running:
            self._stop_listening()

    async def wait(self) -> None:
        while self.tasks:
            await asyncio.wait(self.tasks)

    def _stop_listening(self) -> None:
        listener, self._listener = self._listener, None
        if listener is not None:
            asyncio.get_running_loop().remove_reader(listener)
            listener.close()

    def _accept(self, listener: socket.socket) -> None:
        try:
            link, _ = listener.accept()
        except (BlockingIOError, ConnectionError):
            return
        except OSError:  # no descriptor is free
            self._stop_listening()
            return
        pid = own_users_peer(link)
        if pid is None or len(self.tasks) >= GUESTS_MAX:
            link.close()
            return
        link.setblocking(False)
        self._running += 1
        task = asyncio.create_task(self._serve(link, pid))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def _serve(self, link: socket.socket, pid: int) -> None:
        on_over = cache(self.on_process_over)  # counts once
        with link:
            try:
                await self._guard(link, pid, on_over)
            except Exception as error:  # the other processes are still guarded
                self._report(link, f"stopped guarding process {pid}: {type(error).__name__}: {error}")
            finally:
                on_over()
