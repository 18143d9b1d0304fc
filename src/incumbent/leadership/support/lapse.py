"""Explains why a lease was not renewed in time: the engine failed, this process didn't run, or both."""

import asyncio
from contextvars import Context
from typing import Final

from incumbent.leadership.support.engine_status import in_words
from incumbent.ports import Clock
from incumbent.system.portal import Portal

TICK_PARTS: Final = 48
"""While a renewal is late, the event loop's delay is measured every TTL/48."""
STALLED_PARTS: Final = 4
"""Delays are named as a cause if they add up to TTL/4."""


class LapseCause:
    """What has happened since a session's last confirmed renewal. It is only used for messages."""

    def __init__(self, clock: Clock, ttl_ns: int) -> None:
        self.error: BaseException | None = None  # of the last renewal
        self._clock, self._ttl_ns = clock, ttl_ns
        self._loop, self._is_our_loop = asyncio.get_running_loop(), Portal.current() is not None
        self._timer: asyncio.TimerHandle | None = None
        self._due_ns = self._until_ns = self._total_ns = self._longest_ns = 0

    def restart(self, next_renewal_ns: int) -> None:
        self.stop()
        self.error, self._total_ns, self._longest_ns = None, 0, 0
        self._until_ns = next_renewal_ns + 2 * self._ttl_ns
        self._tick_after(max(next_renewal_ns, self._clock.now_ns()))

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def explain(self, *, whole_process: bool) -> str:
        """Return the cause and the remedy. `whole_process`: the alarm's thread was late too. This is thread-safe."""
        late_ns = max(0, self._clock.now_ns() - self._due_ns)
        total_ns, longest_ns = self._total_ns + late_ns, max(self._longest_ns, late_ns)
        error, longer = self.error, f"use a ttl above {self._ttl_ns / 1e9:g} s"
        failure = f"the engine did not renew the lease (last error: {in_words(error or TimeoutError())})"
        if total_ns < self._ttl_ns // STALLED_PARTS:
            return f"{failure}; check the server and the network, or {longer}"
        lasted = f"for at least {total_ns / 1e9:.1f} s"
        if longest_ns < total_ns * 0.9:
            lasted += f", in stalls of up to {longest_ns / 1e9:.1f} s"
        if error is not None and not isinstance(error, TimeoutError):
            lasted += f", and {failure}"
        if whole_process or self._is_our_loop:
            return f"this process did not run {lasted}; look for a call that holds the GIL, a pause or a CPU limit, or {longer}"
        return f"the event loop did not run {lasted}; look for a call that blocks it or holds the GIL, or {longer}"

    def _tick_after(self, time_ns: int) -> None:
        self._due_ns = time_ns + self._ttl_ns // TICK_PARTS
        if time_ns < self._until_ns:
            delay_s = (self._due_ns - self._clock.now_ns()) / 1e9
            self._timer = self._loop.call_later(delay_s, self._tick, context=Context())

    def _tick(self) -> None:
        now_ns = self._clock.now_ns()
        late_ns = max(0, now_ns - self._due_ns)
        self._due_ns, self._total_ns = now_ns, self._total_ns + late_ns
        self._longest_ns = max(self._longest_ns, late_ns)
        self._tick_after(now_ns)
