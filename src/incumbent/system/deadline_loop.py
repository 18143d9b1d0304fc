"""The wait that both watchdogs share: for an order, a deadline or the death of a process. It needs no thread or event loop."""

import os
from collections.abc import Callable
from contextlib import suppress

from incumbent.system.clock import TimerFd
from incumbent.system.linux import select


class DeadlineLoop:
    """Call `wait` in a loop, and compare deadlines only with the time that it returns.

    `obey` reads all orders that have arrived on `orders_fd` without blocking, and returns False when no more can come.
    """

    def __init__(self, now_ns: Callable[[], int], orders_fd: int, obey: Callable[[], bool]) -> None:
        self.is_listening = True
        self._now_ns = now_ns
        self._orders_fd = orders_fd
        self._obey = obey
        self._on_death: dict[int, Callable[[], None]] = {}
        self._wakeup_fd: int | None = None
        self._timer = TimerFd()
        self._poller = select.poll()
        for fd in (orders_fd, self._timer.fd):
            self._poller.register(fd, select.POLLIN)

    def watch_process(self, pidfd: int, on_death: Callable[[], None]) -> None:
        """Call `on_death` once when the process has ended, before its last orders are read."""
        self._on_death[pidfd] = on_death
        self._poller.register(pidfd, select.POLLIN)

    def wake_on(self, fd: int) -> None:
        """Also end a wait when this non-blocking pipe has data, which is discarded."""
        self._wakeup_fd = fd
        self._poller.register(fd, select.POLLIN)

    def wait(self, due_ns: int | None) -> int:
        """Sleep until something happens or `due_ns` has come. Return a time up to which all orders have been obeyed."""
        self._timer.arm(None if due_ns is None else max(1, due_ns - self._now_ns()))
        for fd, _ in self._poller.poll():
            if fd == self._wakeup_fd:
                with suppress(BlockingIOError):
                    os.read(fd, 4096)
            elif fd in self._on_death:
                self._poller.unregister(fd)
                self._on_death.pop(fd)()
        # The clock is read before the orders, so an order that came in time counts wherever this process stalls.
        now_ns = self._now_ns()
        if self.is_listening and not self._obey():
            self.is_listening = False
            self._poller.unregister(self._orders_fd)  # a closed pipe would end every wait at once
        return now_ns
