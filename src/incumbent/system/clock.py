"""The clock for leases, and a thread that calls functions at their deadlines.

CLOCK_BOOTTIME counts the time in suspend, and nobody can set it. CLOCK_MONOTONIC stops during suspend, so a lease that it measures could
be valid for an hour too long. asyncio's loop.time() uses CLOCK_MONOTONIC.

On macOS the clock that counts sleep is CLOCK_MONOTONIC_RAW, and on Windows it is the performance counter.
"""

import errno
import os
import queue
import sys
import time
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from heapq import heappop, heappush
from itertools import count
from pathlib import Path
from typing import Final

from incumbent.errors import Unsupported
from incumbent.ports import Clock
from incumbent.system import linux, native
from incumbent.system.background_thread import BackgroundThread
from incumbent.text import get_logger

logger = get_logger(__name__)

if sys.platform == "win32":
    _CLOCK_NAME: Final[str] = "QueryPerformanceCounter"
elif sys.platform == "darwin":
    _CLOCK_NAME: Final[str] = "CLOCK_MONOTONIC_RAW"
    _CLOCK_ID: Final[int] = time.CLOCK_MONOTONIC_RAW
else:
    _CLOCK_NAME: Final[str] = "CLOCK_BOOTTIME" if hasattr(time, "CLOCK_BOOTTIME") else ""
    _CLOCK_ID: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
COARSE_SLEEP_S: Final = 0.01
"""How often to look at the deadlines when the file descriptors are closed."""
SHORT_WAIT_S: Final = 0.1
"""The longest wait for a deadline without a kernel timer: timeouts do not count the time in suspend."""


class BoottimeClock:
    """Nanoseconds since boot. They include the time in suspend, where the platform can count it."""

    counts_suspend: Final[bool] = bool(_CLOCK_NAME)

    def __init__(self) -> None:
        # Bound directly, without a Python function in between: a leader asks for the time before every action.
        self.now_ns: Final = _clock_reader()

    def describe(self) -> str:
        """Describes the clock in one sentence, for an operator."""
        if self.counts_suspend:
            return f"clock: {_CLOCK_NAME}, counts suspend"
        return (
            "clock: CLOCK_MONOTONIC; it may stop during suspend, so only fencing tokens protect you after one"
        )


def _clock_reader() -> Callable[[], int]:
    if sys.platform == "win32":
        return native.time.perf_counter_ns
    else:
        return partial(time.clock_gettime_ns, _CLOCK_ID)


def thread_cpu_s() -> float:
    """The CPU time that this thread has used."""
    return time.thread_time()


def wall_ms() -> int:
    """Milliseconds since 1970 by the wall clock. It can be wrong and can be set, so it is only for people, and decides nothing."""
    return time.time_ns() // 1_000_000


def boot_id() -> str:
    """The id of this host's present boot. Times of the clock can be compared only within one boot.

    Raises Unsupported on a platform without such an id, and OSError if it can't be read at the moment.
    """
    try:
        return BOOT_ID.read_text().strip()
    except (FileNotFoundError, PermissionError) as error:
        raise Unsupported("this platform cannot detect a reboot (no boot_id in /proc)") from error


class TimerFd:
    """A kernel timer on CLOCK_BOOTTIME as a file descriptor."""

    def __init__(self) -> None:
        self.fd: int = linux.os.timerfd_create(linux.time.CLOCK_BOOTTIME)

    def arm(self, wait_ns: int | None) -> None:
        """Become readable after that time, with suspend included. None: never."""
        at_ns = 0 if wait_ns is None else linux.time.clock_gettime_ns(linux.time.CLOCK_BOOTTIME) + wait_ns
        linux.os.timerfd_settime_ns(self.fd, flags=linux.os.TFD_TIMER_ABSTIME, initial=at_ns)

    def close(self) -> None:
        native.close(self.fd)


class Deadlines:
    """Calls functions at their deadlines, from its own daemon thread, the earliest first.

    The thread does not need the event loop: code that blocks the loop cannot keep its own deadline from being noticed. In a forked child all
    methods do nothing. A callback must be short. If one raises, the error is logged, and the others are still called.
    """

    def __init__(self, clock: Clock | None = None) -> None:
        self._clock = clock or BoottimeClock()
        self._lock = native.new_lock()
        self._set: dict[Hashable, tuple[int, int, Callable[[], None]]] = {}  # the valid deadline of each key
        self._heap: list[tuple[int, int, Hashable]] = []  # outdated entries are skipped when they are due
        self._order = count()
        self._closed = False
        self._pid = os.getpid()
        self._timer = _timer_or_none()
        self._changed = native.new_queue()  # wakes the thread where there is no timer
        if self._timer is not None:
            self._wake_read, self._wake_write = os.pipe()
            linux.os.set_blocking(self._wake_write, False)
            linux.os.set_blocking(self._wake_read, False)
        self._without_descriptors = False
        self._thread = BackgroundThread("incumbent-deadlines", self._run, keeps_leases=True)

    def set(self, key: Hashable, deadline_ns: int, callback: Callable[[], None]) -> None:
        """Call `callback` at `deadline_ns` or right after it. Replaces an earlier deadline of `key`. Can be called from any thread.

        Does nothing after `close`.
        """
        if self._forked():
            return
        with self._lock:
            if self._closed:
                return
            number = next(self._order)
            earliest = self._heap[0][0] if self._heap else None
            self._set[key] = (deadline_ns, number, callback)
            heappush(self._heap, (deadline_ns, number, key))
            self._drop_outdated()
            if earliest is None or deadline_ns < earliest:
                self._wake()

    def clear(self, key: Hashable) -> None:
        """Remove the deadline of `key`. A callback that runs at this moment is not interrupted."""
        if self._forked():
            return
        with self._lock:
            self._set.pop(key, None)

    def close(self) -> None:
        """Remove every deadline, and end the thread."""
        if self._forked():
            return
        with self._lock:
            if self._closed:
                return
            self._closed = True
            self._set.clear()
            self._wake()
        if not self._thread.is_current:
            self._thread.join()

    def _forked(self) -> bool:
        """Whether this process was forked from the one that made this object. The thread is missing here, and it may have held the lock at
        the fork, so nothing can take it."""
        return os.getpid() != self._pid

    def _wake(self) -> None:
        """Call it with the lock held: the thread closes the descriptor under the lock, and another file could get its number."""
        if self._timer is None:
            if self._changed.empty():
                self._changed.put(None)
            return
        try:
            os.write(self._wake_write, b"\0")
        except OSError:
            return  # a full pipe wakes the thread too; after a closed one it looks regularly, see _sleep

    def _drop_outdated(self) -> None:
        """Remove outdated entries from the heap: `set` moves deadlines far more often than they are due."""
        if len(self._heap) > 2 * len(self._set) + 16:
            self._heap = [(at, number, key) for key, (at, number, _) in self._set.items()]
            self._heap.sort()

    def _due(self) -> tuple[list[tuple[Hashable, Callable[[], None]]], int | None]:
        """The callbacks that are due, and the next deadline."""
        due: list[tuple[Hashable, Callable[[], None]]] = []
        with self._lock:
            now_ns = self._clock.now_ns()
            while self._heap:
                at_ns, number, key = self._heap[0]
                current = self._set.get(key)
                if current is None or current[1] != number:
                    heappop(self._heap)
                elif at_ns <= now_ns:
                    heappop(self._heap)
                    del self._set[key]
                    due.append((key, current[2]))
                else:
                    return due, at_ns
        return due, None

    def _run(self) -> None:
        while not self._closed:
            due, next_ns = self._due()
            for key, callback in due:
                try:
                    callback()
                except BaseException:  # SystemExit too: every lease of the process needs this thread
                    logger.exception("the deadline callback of %r failed", key)
            if not due and not self._closed:
                self._sleep(next_ns)
        with self._lock:
            if self._timer is not None and not self._without_descriptors:
                native.close(self._wake_read)
                native.close(self._wake_write)
                self._timer.close()

    def _sleep(self, until_ns: int | None) -> None:
        """Wait until the deadline or a change. It may return too early."""
        if self._timer is None:
            wait_s = None if until_ns is None else min(SHORT_WAIT_S, (until_ns - self._clock.now_ns()) / 1e9)
            with suppress(queue.Empty):
                self._changed.get(timeout=None if wait_s is None else max(0.0, wait_s))
            return
        if self._without_descriptors:
            native.sleep(COARSE_SLEEP_S)
            return
        try:
            self._poll(self._timer, until_ns)
        except OSError as error:
            # Code of this process closed all descriptors, as daemons do. Leadership must end in time all the same.
            self._without_descriptors = True
            logger.error("deadlines will be noticed up to %s s late from now on: %s", COARSE_SLEEP_S, error)

    def _poll(self, timer: TimerFd, until_ns: int | None) -> None:
        select = linux.select
        poller = native.original("select", "poll")()  # unlike select() it accepts every descriptor number
        poller.register(self._wake_read, select.POLLIN)
        # Use the distance by the given clock, which can differ from the kernel's.
        timer.arm(None if until_ns is None else max(1, until_ns - self._clock.now_ns()))
        poller.register(timer.fd, select.POLLIN)
        for fd, events in poller.poll():
            if events & (select.POLLNVAL | select.POLLHUP | select.POLLERR):
                raise OSError(errno.EBADF, os.strerror(errno.EBADF))
            if fd == self._wake_read:
                os.read(self._wake_read, 4096)


def _timer_or_none() -> TimerFd | None:
    if _CLOCK_NAME != "CLOCK_BOOTTIME":
        return None
    try:
        return TimerFd()
    except (OSError, AttributeError) as error:
        logger.warning(
            "no timer on CLOCK_BOOTTIME (%s): deadlines are checked every %s s", error, SHORT_WAIT_S
        )
        return None
