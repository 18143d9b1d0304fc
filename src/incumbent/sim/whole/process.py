"""A simulated process: an asyncio event loop of its own, on the clock of its host.

The kernel lets the loop run until nothing in it can run, and the loop says when it wants to run again. A paused process is a
loop that does not get to run, a crashed one never runs again. Only one process runs at a time, so the kernel decides the
order of everything.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Mapping
from typing import Any, Final

from incumbent.net.address import Address
from incumbent.sim.kernel import Kernel

NS: Final = 1_000_000_000
DRAIN_ROUNDS_MAX: Final = 200
"""How often a crashed process is told to end its tasks."""


class _Idle:
    """Stops the loop instead of waiting. There are no files to look at: nothing real happens in a simulated process."""

    def __init__(self, on_idle: Callable[[float | None], None]) -> None:
        self._on_idle = on_idle

    def select(self, timeout: float | None = None) -> None:
        if timeout is None or timeout > 0:
            self._on_idle(timeout)


class ProcessLoop(asyncio.BaseEventLoop):
    def __init__(self, now_ns: Callable[[], int]) -> None:
        super().__init__()
        self._selector = _Idle(self._on_idle)
        self._now_ns = now_ns
        self.wake_in_s: float | None = None  # when the loop wants to run again
        self.dial: Callable[[asyncio.Protocol, Address], Awaitable[asyncio.Transport]] | None = None
        self.set_exception_handler(self._on_error)
        self.errors: list[Mapping[str, Any]] = []  # errors that no task handled

    def time(self) -> float:
        return self._now_ns() / NS

    async def create_connection(  # type: ignore[override]  # only the form that `net/dialing.py` uses
        self, make: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        assert self.dial is not None, "a simulated process must not open a real socket"
        protocol = make()
        return await self.dial(protocol, (host, port)), protocol

    def _process_events(self, _: None) -> None:
        """asyncio gives what `select` returned."""

    def _write_to_self(self) -> None:
        """asyncio would wake the loop from another thread."""

    def run_until_idle(self) -> None:
        self.run_forever()

    def _on_idle(self, timeout: float | None) -> None:
        self.wake_in_s = timeout
        self.stop()

    def _on_error(self, _: asyncio.AbstractEventLoop, context: Mapping[str, Any]) -> None:
        self.errors.append(context)


class Process:
    """One run of a process. `now_ns` is the clock of its host."""

    def __init__(
        self, kernel: Kernel, now_ns: Callable[[], int], real_delay_ns: Callable[[int], int]
    ) -> None:
        self.loop = ProcessLoop(now_ns)
        self.alive = True
        self.paused = False
        self._kernel = kernel
        self._now_ns = now_ns
        self._real_delay_ns = real_delay_ns
        self._wake_ns: int | None = None  # the earliest scheduled run, in the kernel's time
        self._backlog: list[Callable[[], None]] = []
        self._tasks: list[asyncio.Task[Any]] = []

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = self.loop.create_task(work)
        self._tasks.append(task)
        return task

    def call(self, what: Callable[[], None]) -> None:
        """Call `what` in the process: now, or when it continues after a pause, or never if it is dead."""
        if not self.alive:
            return
        if self.paused:
            self._backlog.append(what)
            return
        self.loop.call_soon(what)
        if not self.loop.is_running():
            self.run()

    def run(self) -> None:
        """Run until nothing in the process can run."""
        if not self.alive or self.paused:
            return
        self.loop.run_until_idle()
        self._raise_what_broke()
        if self.loop.wake_in_s is not None:
            self._wake_at(self.loop.wake_in_s)

    def _raise_what_broke(self) -> None:
        """An error that ended a task or escaped from a callback is a failure of the run."""
        for task in self._tasks:
            if task.done() and not task.cancelled():
                error = task.exception()
                if error is not None:
                    raise error
        if self.loop.errors:
            context = self.loop.errors[0]
            error = context.get("exception")
            raise error if error is not None else RuntimeError(str(context))

    def _wake_at(self, after_s: float) -> None:
        delay_ns = max(1, self._real_delay_ns(math.ceil(after_s * NS) + 1))
        at_ns = self._kernel.now_ns + delay_ns
        if self._wake_ns is None or at_ns < self._wake_ns:
            self._wake_ns = at_ns
            self._kernel.after(delay_ns, self._on_wake, at_ns)

    def _on_wake(self, at_ns: int) -> None:
        if at_ns != self._wake_ns:
            return  # replaced by an earlier one
        self._wake_ns = None
        if self.paused:
            self._backlog.append(lambda: None)
        else:
            self.run()

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        self.paused = False
        backlog, self._backlog = self._backlog, []
        for what in backlog:
            self.loop.call_soon(what)
        self._kernel.after(0, self.run)

    def kill(self) -> None:
        """The process is dead, and has no further effect. Its tasks are ended only to free what they hold in this interpreter."""
        if not self.alive:
            return
        self.alive = False
        for _ in range(DRAIN_ROUNDS_MAX):
            tasks = asyncio.all_tasks(self.loop)
            if not tasks:
                break
            for task in tasks:
                task.cancel()
            self.loop.run_until_idle()
        for task in self._tasks:
            if task.done() and not task.cancelled():
                task.exception()
        self.loop.close()


class ProcessDeadlines:
    """leadership's Deadlines for one process: alarms on the host's clock, whatever the loop is doing."""

    def __init__(
        self, process: Process, kernel: Kernel, now_ns: Callable[[], int], real_delay_ns: Callable[[int], int]
    ) -> None:
        self._process = process
        self._kernel = kernel
        self._now_ns = now_ns
        self._real_delay_ns = real_delay_ns
        self._set: dict[Hashable, int] = {}  # from the key to the number of its newest alarm
        self._count = 0

    def set(self, key: Hashable, deadline_ns: int, callback: Callable[[], None]) -> None:
        self._count += 1
        self._set[key] = self._count
        self._arm(key, self._count, deadline_ns, callback)

    def _arm(self, key: Hashable, number: int, deadline_ns: int, callback: Callable[[], None]) -> None:
        delay_ns = self._real_delay_ns(max(0, deadline_ns - self._now_ns()))
        self._kernel.after(delay_ns, self._ring, key, number, deadline_ns, callback)

    def _ring(self, key: Hashable, number: int, deadline_ns: int, callback: Callable[[], None]) -> None:
        if self._set.get(key) != number or not self._process.alive:
            return
        if self._process.paused:  # a pause also stops the threads of the process
            self._process.call(lambda: self._ring(key, number, deadline_ns, callback))
        elif self._now_ns() < deadline_ns:
            self._arm(key, number, deadline_ns, callback)
        else:
            del self._set[key]
            self._process.call(callback)

    def clear(self, key: Hashable) -> None:
        self._set.pop(key, None)

    def close(self) -> None:
        self._set.clear()
