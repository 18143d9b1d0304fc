"""Virtual time for asyncio: when nothing can run, the clock jumps to the next timer.

A test of leases that last seconds runs in milliseconds, and always the same way. The `Simulation` also provides the clock and
the deadlines for the code under test:

    def test_something() -> None:
        async def story(sim: Simulation) -> None:
            await asyncio.sleep(3600)                 # returns at once
            sim.stop_process(10)                      # time passes, and nothing in this process runs: SIGSTOP, suspend
            sim.block_loop(10)                        # time passes, the loop does not run, other threads do
        simulate(story, seed=7)

Only time is simulated, so do not use threads or sockets in such a test.
"""

import asyncio
import math
import selectors
from collections.abc import Callable, Coroutine, Hashable, Mapping
from random import Random
from typing import Any, Final
from weakref import WeakSet

NS_PER_S: Final = 1_000_000_000
START_NS: Final = 1_000 * NS_PER_S
"""Not 0, to find code that takes 0 for "never"."""
VIRTUAL_S_MAX: Final = 24 * 3600.0
"""A test that needs more virtual time never ends."""


class Stuck(RuntimeError):
    """Nothing can run and no timer is set, or the test needs too much virtual time."""


class SimClock:
    """A clock that moves only when it is told to."""

    def __init__(self, now_ns: int = START_NS) -> None:
        self._now_ns = now_ns

    def now_ns(self) -> int:
        return self._now_ns

    def move_to(self, now_ns: int) -> None:
        self._now_ns = max(self._now_ns, now_ns)

    def advance(self, seconds: float) -> None:
        self._now_ns += math.ceil(seconds * NS_PER_S)


class DriftingClock:
    """The clock of another host: it differs by a constant, and runs `ppm` parts per million too fast (too slow if negative)."""

    def __init__(self, base: SimClock, *, ppm: int, offset_ns: int = 0) -> None:
        self._base = base
        self._ppm = ppm
        self._offset_ns = offset_ns

    def now_ns(self) -> int:
        return self._base.now_ns() * (1_000_000 + self._ppm) // 1_000_000 + self._offset_ns

    def base_ns(self, now_ns: int) -> int:
        """What the base clock shows when this one shows `now_ns`, rounded up."""
        return -(-(now_ns - self._offset_ns) * 1_000_000 // (1_000_000 + self._ppm))


class SimDeadlines:
    """Deadlines in simulated time. `clock` may drift from the clock of the loop.

    The real deadlines have a thread. These are called from the loop, and from `Simulation.block_loop`.
    """

    def __init__(self, loop: VirtualLoop, base: SimClock, clock: DriftingClock | None = None) -> None:
        self._loop = loop
        self._base = base
        self._clock = clock
        self._timers: dict[Hashable, tuple[int, Callable[[], None], asyncio.TimerHandle]] = {}

    def set(self, key: Hashable, deadline_ns: int, callback: Callable[[], None]) -> None:
        self.clear(key)
        due_ns = deadline_ns if self._clock is None else self._clock.base_ns(deadline_ns)
        timer = self._loop.call_at(due_ns / NS_PER_S, self._ring, key)
        self._timers[key] = (due_ns, callback, timer)

    def clear(self, key: Hashable) -> None:
        if key in self._timers:
            self._timers.pop(key)[2].cancel()

    def close(self) -> None:
        for key in list(self._timers):
            self.clear(key)

    def ring_due(self) -> None:
        """Call the deadlines that have passed, as the real thread does while the loop is blocked."""
        for key, (due_ns, _, _) in sorted(self._timers.items(), key=lambda item: item[1][0]):
            # an earlier callback may have cleared it
            if key in self._timers and due_ns <= self._base.now_ns():
                self._ring(key)

    def _ring(self, key: Hashable) -> None:
        due_ns, callback, timer = self._timers.pop(key)
        timer.cancel()
        self._base.move_to(due_ns)  # the loop counts in floating point, and may be a nanosecond early
        callback()


class PolledSelector(selectors.BaseSelector):
    """Looks for ready files without waiting. The subclass decides what happens instead of waiting."""

    def __init__(self) -> None:
        self._real = selectors.DefaultSelector()

    def poll(self) -> list[tuple[selectors.SelectorKey, int]]:
        return self._real.select(0)

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        return self._real.register(fileobj, events, data)

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        return self._real.unregister(fileobj)

    def close(self) -> None:
        self._real.close()

    def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
        return self._real.get_map()


class _JumpingSelector(PolledSelector):
    """Moves the clock to the next timer instead of waiting for it."""

    def __init__(self, clock: SimClock) -> None:
        super().__init__()
        self._clock = clock
        self._end_ns = clock.now_ns() + round(VIRTUAL_S_MAX * NS_PER_S)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        ready = self.poll()
        if ready or (timeout is not None and timeout <= 0):
            return ready
        if timeout is None:
            raise Stuck("nothing can run, and no timer is set")
        if self._clock.now_ns() > self._end_ns:
            raise Stuck(f"the test is not over after {VIRTUAL_S_MAX} s of virtual time")
        self._clock.advance(timeout)
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """asyncio's own event loop on a `SimClock`."""

    def __init__(self, clock: SimClock) -> None:
        super().__init__(_JumpingSelector(clock))
        self._sim_clock = clock
        self._tasks: WeakSet[asyncio.Task[Any]] = WeakSet()

    def create_task(self, *arguments: Any, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = super().create_task(*arguments, **options)
        self._tasks.add(task)
        return task

    def hush(self) -> None:
        """The test has failed already. Do not let the garbage collector report other errors of it."""
        for task in self._tasks:
            if task.done() and not task.cancelled():
                task.exception()

    def time(self) -> float:
        return self._sim_clock.now_ns() / NS_PER_S


class Simulation:
    """The clock, deadlines and random numbers of one test."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.rng = Random(seed)
        self.clock = SimClock()
        self.loop = VirtualLoop(self.clock)
        self.deadlines = SimDeadlines(self.loop, self.clock)
        self._alarms = [self.deadlines]

    def host(self, *, ppm: int, offset_ns: int = 0) -> tuple[DriftingClock, SimDeadlines]:
        """The clock and the deadlines of another host."""
        clock = DriftingClock(self.clock, ppm=ppm, offset_ns=offset_ns)
        deadlines = SimDeadlines(self.loop, self.clock, clock)
        self._alarms.append(deadlines)
        return clock, deadlines

    def stop_process(self, seconds: float) -> None:
        """Let time pass while nothing in this process runs. Call it from a task, which then runs first."""
        self.clock.advance(seconds)

    def block_loop(self, seconds: float) -> None:
        """Let time pass while the loop is blocked. Deadlines are still called in time, as by another thread."""
        end_ns = self.clock.now_ns() + math.ceil(seconds * NS_PER_S)
        while True:
            due = [t[0] for alarm in self._alarms for t in alarm._timers.values() if t[0] <= end_ns]
            if not due:
                break
            self.clock.move_to(min(due))
            for alarm in self._alarms:
                alarm.ring_due()
        self.clock.move_to(end_ns)


def simulate[T](story: Callable[[Simulation], Coroutine[Any, Any, T]], *, seed: int = 0) -> T:
    """Run `story` in virtual time and return its result. An error gets a note with the seed."""
    sim = Simulation(seed)
    try:
        with asyncio.Runner(loop_factory=lambda: sim.loop) as runner:
            return runner.run(story(sim))
    except BaseException as error:
        error.add_note(f"simulated with seed={seed}")
        sim.loop.hush()
        raise
