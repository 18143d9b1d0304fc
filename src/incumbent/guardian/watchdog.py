"""Kill a process that did not move its deadline in time: ``python -m incumbent.guardian.watchdog``.

With `on_stuck="kill"` a leader's process must die before its lease can expire, if its body does not stop. Only another
process can do that while C code holds the interpreter lock, or while the process is stopped.

Deadlines are times of CLOCK_BOOTTIME, which both processes read, so a late message does no harm. All orders that have arrived
are read before a deadline is acted on. `watchdog_client.WatchdogClient` starts this program. It has one thread and no event
loop, so little can go wrong in it.
"""

from __future__ import annotations

import os
import select
import signal
import struct
import sys
import time
from contextlib import suppress
from typing import Final

from incumbent.system.clock import TimerFd
from incumbent.system.process import open_pidfd
from incumbent.system.syscalls import pidfd_send_signal

ORDER: Final = struct.Struct("<QQ")
"""A key and its deadline in nanoseconds; RELEASED deletes the key. Shorter than PIPE_BUF, so each order is written as a whole."""
RELEASED: Final = 0
READY: Final = b"+"
READ_BYTES: Final = ORDER.size * 256


class Watchdog:
    """Watches the process behind `pidfd`, and takes orders from `orders_fd`."""

    def __init__(self, pidfd: int, orders_fd: int) -> None:
        self._pidfd = pidfd
        self._orders_fd = orders_fd
        self._deadlines: dict[int, int] = {}
        self._rest = b""
        self._orders_ended = False
        os.set_blocking(orders_fd, False)

    def run(self) -> None:
        """Return when the process is dead, or when no deadline is left and no more orders can come."""
        timer = TimerFd()
        poller = select.poll()
        for fd in (self._pidfd, self._orders_fd, timer.fd):
            poller.register(fd, select.POLLIN)
        while True:
            # The clock is read before the orders, so an order that came in time counts wherever this process stalls.
            now_ns = _now_ns()
            self._obey()
            if self._orders_ended:
                if not self._deadlines:
                    return
                with suppress(KeyError):  # done in an earlier round
                    poller.unregister(self._orders_fd)  # a closed pipe ends every wait at once
            earliest_ns = min(self._deadlines.values(), default=None)
            if earliest_ns is not None and now_ns >= earliest_ns:
                self._kill()
                return
            wait_ns = None if earliest_ns is None else max(1, earliest_ns - _now_ns())
            timer.arm(wait_ns)
            ready = dict(poller.poll())
            if self._pidfd in ready:
                return

    def _obey(self) -> None:
        while not self._orders_ended:
            try:
                data = os.read(self._orders_fd, READ_BYTES)
            except BlockingIOError:
                return
            self._orders_ended = not data
            self._rest += data
            whole = len(self._rest) // ORDER.size * ORDER.size
            for key, deadline_ns in ORDER.iter_unpack(self._rest[:whole]):
                if deadline_ns == RELEASED:
                    self._deadlines.pop(key, None)
                else:
                    self._deadlines[key] = deadline_ns
            self._rest = self._rest[whole:]

    def _kill(self) -> None:
        try:
            pidfd_send_signal(self._pidfd, signal.SIGKILL)
        except ProcessLookupError:
            return  # it has ended by itself


def _now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def main(arguments: list[str]) -> int:
    # Signals to the whole process group or terminal are not for the watchdog. It ends after the process that it watches.
    for ignored in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP):
        signal.signal(ignored, signal.SIG_IGN)
    pid, start_ticks = map(int, arguments)
    pidfd = open_pidfd(pid, start_ticks)
    if pidfd is None:
        return 1
    watchdog = Watchdog(pidfd, sys.stdin.fileno())
    os.write(sys.stdout.fileno(), READY)
    watchdog.run()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
