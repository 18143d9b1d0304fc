"""Lets a helper also guard siblings of the process that started it, which saves most of the helpers' memory.

The first `HELPERS_MAX` of a group of identical workers each start a helper. The others become guests of one of
those. Each guest has its own connection, proof of death and sessions.

The helper of a forked process stays as a spare after its last process has gone, because the parent may fork for each
job. Later children become its guests.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Coroutine
from contextlib import closing, suppress
from functools import cache
from typing import Any, Final

from incumbent.errors import Unsupported
from incumbent.guardian.wire import GuardianHello
from incumbent.system.process_watch import watch_process
from incumbent.system.siblings import has_zombie_sibling, listen_as, own_users_peer

HELPERS_MAX: Final = 4
GUESTS_MAX: Final = 64
"""For each helper. A process that finds no place starts a helper of its own."""
SPARE_NAMES: Final = tuple(f"spare-{number}" for number in range(HELPERS_MAX))
IDLE_S_MAX: Final = 60.0
"""How long a spare waits for a guest."""
IDLE_AS_CHILD_S_MAX: Final = 2.0
"""The same for a child of the application, which may be waiting for all its children."""

GuardGuest = Callable[[socket.socket, int, Callable[[], None]], Coroutine[Any, Any, None]]
"""Gets the connection, the guest's pid, and a function to call when the guest has died or quit."""


class Guests:
    """Accepts guests as long as one of the guarded processes is running, and then as a spare."""

    def __init__(
        self, hello: GuardianHello, guard: GuardGuest, report: Callable[[socket.socket, str], None]
    ) -> None:
        """`report` gets a guest's connection and a message if `guard` fails."""
        self.tasks = set[asyncio.Task[None]]()
        self._guard = guard
        self._report = report
        self._running = 1  # the process that started this helper
        self._host, self._parent = hello.pid, hello.parent
        self._changed = asyncio.Event()  # a guest has come, or the parent has died
        self.is_spare = False
        self._listen(None if hello.listener_fd < 0 else socket.socket(fileno=hello.listener_fd))

    def on_process_over(self) -> None:
        self._running -= 1
        if not self._running and not self.is_spare:
            self._stop_listening()
            if self._parent is not None:
                self._listen(
                    next(filter(None, (listen_as(name, self._parent) for name in SPARE_NAMES)), None)
                )
                self.is_spare = self._listener is not None

    async def wait(self) -> None:
        while self.tasks or await self._next_guest():
            await asyncio.wait(self.tasks)

    async def _next_guest(self) -> bool:
        """As a spare, wait for a guest. Returns False if it is time to exit."""
        if not self.is_spare or self._parent is None:
            return False
        with suppress(ProcessLookupError, Unsupported), closing(watch_process(*self._parent)) as parent:
            parent.call_on_death(self._changed.set)
            idle_s = 0.0
            while not self.tasks and not parent.is_dead():
                is_child = os.getppid() in (self._host, self._parent[0])
                limit_s = IDLE_AS_CHILD_S_MAX if is_child else IDLE_S_MAX
                # Under a process that doesn't reap its children, exiting would add a zombie.
                if idle_s >= limit_s and not has_zombie_sibling():
                    break
                self._changed.clear()
                try:
                    async with asyncio.timeout(limit_s):
                        await self._changed.wait()
                except TimeoutError:
                    idle_s += limit_s
        return bool(self.tasks)

    def _listen(self, listener: socket.socket | None) -> None:
        self._listener = listener
        if listener is not None:
            listener.setblocking(False)
            asyncio.get_running_loop().add_reader(listener, self._accept, listener)

    def _stop_listening(self) -> None:
        listener, self._listener = self._listener, None
        if listener is not None:
            asyncio.get_running_loop().remove_reader(listener)
            listener.close()

    def _accept(self, listener: socket.socket) -> None:
        try:
            link, _ = listener.accept()
        except BlockingIOError, ConnectionError:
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
        self._changed.set()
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
