"""Calls a function when a socket is ready, on any event loop.

The default event loop of Windows has no `add_reader` or `add_writer`. There, one thread waits for the sockets.
"""

import asyncio
import errno
import select
import socket
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from typing import Any, Final

from incumbent.system.unmocked import daemon_thread

SOCKETS_MAX: Final = 500
"""Python's select() takes 512 sockets on Windows."""


def add_reader(fd: int, callback: Callable[[], object]) -> None:
    """Like the method of the running loop. The callback must tolerate a call when nothing is ready."""
    try:
        asyncio.get_running_loop().add_reader(fd, callback)
    except NotImplementedError:
        _selector().add(fd, callback, writing=False)


def remove_reader(fd: int) -> None:
    try:
        asyncio.get_running_loop().remove_reader(fd)
    except NotImplementedError:
        _selector().remove(fd, writing=False)


def add_writer(fd: int, callback: Callable[[], object]) -> None:
    try:
        asyncio.get_running_loop().add_writer(fd, callback)
    except NotImplementedError:
        _selector().add(fd, callback, writing=True)


def remove_writer(fd: int) -> None:
    try:
        asyncio.get_running_loop().remove_writer(fd)
    except NotImplementedError:
        _selector().remove(fd, writing=True)


async def on_selector_loop[T](work: Coroutine[Any, Any, T]) -> T:
    """Await a library's coroutine that needs `add_reader`. If the running loop lacks it, another loop runs `work`."""
    if sys.platform == "win32" and isinstance(asyncio.get_running_loop(), asyncio.ProactorEventLoop):
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, _selector_loop()))
    return await work


@cache
def _selector_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.SelectorEventLoop()
    daemon_thread("incumbent-selector-loop", loop.run_forever).start()
    return loop


@dataclass(slots=True, eq=False)
class _SocketWait:
    loop: asyncio.AbstractEventLoop
    callback: Callable[[], object]
    is_armed: bool = True  # False while the callback is on its way


class SelectorThread:
    """Waits for sockets, and schedules each callback on the loop that added it. The thread lasts as long as the process."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waits: dict[tuple[int, bool], _SocketWait] = {}
        self._woken, self._waking = socket.socketpair()
        self._waking.setblocking(False)
        daemon_thread("incumbent-selector", self._run).start()

    def add(self, fd: int, callback: Callable[[], object], *, writing: bool) -> None:
        with self._lock:
            if len(self._waits) >= SOCKETS_MAX and (fd, writing) not in self._waits:
                raise OSError(
                    errno.EMFILE, f"this event loop cannot wait for more than {SOCKETS_MAX} sockets"
                )
            self._waits[fd, writing] = _SocketWait(asyncio.get_running_loop(), callback)
        self._wake()

    def remove(self, fd: int, *, writing: bool) -> None:
        with self._lock:
            self._waits.pop((fd, writing), None)
        self._wake()

    def _wake(self) -> None:
        with suppress(BlockingIOError):
            self._waking.send(b"\0")

    def _run(self) -> None:
        while True:
            with self._lock:
                armed = {key: wait for key, wait in self._waits.items() if wait.is_armed}
            for key in self._select(list(armed)):
                wait = armed[key]
                wait.is_armed = False
                try:
                    wait.loop.call_soon_threadsafe(self._call, key, wait)
                except RuntimeError:  # the loop is closed
                    with self._lock:
                        if self._waits.get(key) is wait:
                            del self._waits[key]

    def _select(self, keys: list[tuple[int, bool]]) -> list[tuple[int, bool]]:
        reading = [self._woken.fileno(), *(fd for fd, writing in keys if not writing)]
        sending = [fd for fd, writing in keys if writing]
        try:
            readable, writable, failed = select.select(reading, sending, sending)
        except OSError:  # one was closed in the meantime
            return [key for key in keys if _is_closed(key[0])]
        if self._woken.fileno() in readable:
            self._woken.recv(4096)
        return [(fd, writing) for fd, writing in keys if fd in (writable + failed if writing else readable)]

    def _call(self, key: tuple[int, bool], wait: _SocketWait) -> None:
        if self._waits.get(key) is not wait:
            return
        try:
            wait.callback()
        finally:
            wait.is_armed = True
            self._wake()


def _is_closed(fd: int) -> bool:
    try:
        select.select([fd], [], [], 0)
    except OSError:
        return True
    return False


_selectors: Final[list[SelectorThread]] = []
_starting: Final = threading.Lock()


def _selector() -> SelectorThread:
    with _starting:
        if not _selectors:
            _selectors.append(SelectorThread())
    return _selectors[0]
