"""Kill a process that did not move its deadline in time: ``python -m incumbent.guardian.watchdog``.

With `on_stuck="kill"` a leader's process must die before its lease can expire, if its body does not stop. Only another
process can do that while C code holds the interpreter lock, or while the process is stopped.

Deadlines are times of CLOCK_BOOTTIME, which both processes read, so a late message does no harm. All orders that have arrived
are read before a deadline is acted on. `watchdog_client.WatchdogClient` starts this program. It has one thread and no event
loop, so little can go wrong in it.
"""

import struct
import sys
from typing import Final

from incumbent.system.clock import BoottimeClock
from incumbent.system.deadline_loop import DeadlineLoop
from incumbent.system.linux import os, signal
from incumbent.system.process import open_pidfd
from incumbent.system.syscalls import pidfd_send_signal

ORDER: Final = struct.Struct("<QQ")
"""A key and its deadline in nanoseconds; RELEASED deletes the key. Shorter than PIPE_BUF, so each order is written as a whole."""
RELEASED: Final = 0
READY: Final = b"+"
READ_BYTES: Final = ORDER.size * 256

_now_ns = BoottimeClock().now_ns


class Watchdog:
    """Watches the process behind `pidfd`, and takes orders from `orders_fd`."""

    def __init__(self, pidfd: int, orders_fd: int) -> None:
        self._pidfd = pidfd
        self._orders_fd = orders_fd
        self._deadlines: dict[int, int] = {}
        self._rest = b""
        self._has_died = False
        os.set_blocking(orders_fd, False)

    def run(self) -> None:
        """Return when the process is dead, or when no deadline is left and no more orders can come."""
        loop = DeadlineLoop(_now_ns, self._orders_fd, self._obey)
        loop.watch_process(self._pidfd, self._on_death)
        earliest_ns = None
        while not self._has_died:
            now_ns = loop.wait(earliest_ns)
            earliest_ns = min(self._deadlines.values(), default=None)
            if earliest_ns is not None and now_ns >= earliest_ns:
                self._kill()
                return
            if not loop.is_listening:  # noqa: SIM102  - deadlines outlive the orders
                if not self._deadlines:
                    return

    def _on_death(self) -> None:
        self._has_died = True

    def _obey(self) -> bool:
        """Apply the orders that have arrived. Returns False when no more can come."""
        while True:
            try:
                data = os.read(self._orders_fd, READ_BYTES)
            except BlockingIOError:
                return True
            if not data:
                return False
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
