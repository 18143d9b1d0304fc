"""A timeout that can be extended by the code that it wraps.

A waiter extends it while only dead holders are in its way (see `dead_members`), to `SLACK_S` after their expiry. A
candidate that has won extends it while it prepares its term. Both find their caller's limits in a context variable.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context, ContextVar
from typing import Final

from incumbent.leadership.state.dead_members import SLACK_S

EXPIRIES_MAX: Final = 2
"""Consecutive expiries that one limit allows for. A semaphore may need two: in its queue and in a slot."""
POSTPONE_S_MIN: Final = 0.01

_limits: ContextVar[tuple[WaitLimit, ...]] = ContextVar("incumbent_wait_limits", default=())
_dead_wait: ContextVar[DeadWait | None] = ContextVar("incumbent_dead_wait", default=None)


class WaitLimit:
    """Calls `on_expired` once after `seconds`, unless the ``with`` block has ended.

    Campaigns in the block, or in tasks created there, can postpone the call with `extend_waits`, unless it is `strict`.
    So can `more_s`, which is called whenever the time is up, by returning a positive number of seconds.
    """

    def __init__(
        self,
        seconds: float,
        on_expired: Callable[[], object],
        more_s: Callable[[], float] | None = None,
        *,
        strict: bool = False,
    ) -> None:
        self._more_s = more_s
        self._strict = strict
        self._loop = asyncio.get_running_loop()
        self._deadline = self._loop.time() + seconds  # without an extension
        self._latest = self._deadline  # no extension goes beyond this
        self._when = self._deadline  # with the current extension
        self._on_expired = on_expired
        self._timer: asyncio.TimerHandle | None = None

    def __enter__(self) -> None:
        self._token = _limits.set(_limits.get() if self._strict else (*_limits.get(), self))
        self._set_timer(self._deadline)

    def __exit__(self, *_: object) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        with suppress(ValueError):  # an abandoned coroutine is closed in another context
            _limits.reset(self._token)

    @property
    def left_s(self) -> float:
        return math.inf if self._timer is None else self._when - self._loop.time()

    def extend(self, expires_in: float | None) -> None:
        if self._timer is None or self._loop is not asyncio.get_running_loop():
            return
        when = self._deadline
        if expires_in is not None:
            needed = expires_in + SLACK_S
            self._latest = max(self._latest, self._deadline + EXPIRIES_MAX * needed)
            when = min(max(when, self._loop.time() + needed), self._latest)
        if when != self._when:
            self._timer.cancel()
            self._set_timer(when)

    def _set_timer(self, when: float) -> None:
        self._when = when  # on uvloop, a timer that is already due has no `when()`
        self._timer = self._loop.call_at(when, self._expire, context=Context())

    def _expire(self) -> None:
        if self._more_s is not None and (more_s := self._more_s()) > 0:
            self._deadline = self._latest = self._loop.time() + max(more_s, POSTPONE_S_MIN)
            self._set_timer(self._deadline)
            return
        self._timer = None
        self._on_expired()


class DeadWait:
    """Shows whether the ``with`` block is waiting for dead members. Only the innermost one is told."""

    is_waiting = False

    def __enter__(self) -> None:
        self._token = _dead_wait.set(self)

    def __exit__(self, *_: object) -> None:
        with suppress(ValueError):  # an abandoned coroutine is closed in another context
            _dead_wait.reset(self._token)


class TimeIsUp(Exception):
    """The limit of `within` has expired. It isn't a TimeoutError, because the step itself may raise one."""


async def within[T](
    step: Awaitable[T], timeout_s: float, more_s: Callable[[], float], *, strict: bool = False
) -> T:
    """Await `step` under a `WaitLimit`. If that expires, cancel the step and raise TimeIsUp."""
    limit = asyncio.timeout(None)
    try:
        async with limit:
            with WaitLimit(timeout_s, lambda: limit.reschedule(0), more_s, strict=strict):
                return await step
    except TimeoutError:
        if not limit.expired():
            raise
    raise TimeIsUp


def time_left_s() -> float:
    """Return the time until the first of the caller's limits expires."""
    return min((limit.left_s for limit in _limits.get()), default=math.inf)


def extend_waits(expires_in: float | None) -> None:
    """Let the caller's limits outlast an expiry in that many seconds. None restores their own deadlines."""
    for limit in _limits.get():
        limit.extend(expires_in)


def wait_for_dead(expires_in: float | None) -> None:
    """Report that only members that expire in that many seconds are in the caller's way, or with None, that this is over."""
    extend_waits(expires_in)
    if (dead_wait := _dead_wait.get()) is not None:
        dead_wait.is_waiting = expires_in is not None
