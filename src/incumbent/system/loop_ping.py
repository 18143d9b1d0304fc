"""Finds out from one event loop whether another one runs."""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Final

DELAYS_MAX: Final = 32
"""How many responses are remembered. Each proves a turn of the loop, and work needs far fewer turns to begin."""


class LoopPing:
    """A callback that is pending until another event loop has run it. It doesn't keep that loop alive."""

    def __init__(self) -> None:
        self.is_pending = False
        self.longest_delay_s = 0.0  # of the remembered responses
        self._delays_s = deque[float](maxlen=DELAYS_MAX)
        self._sent_s = -math.inf

    def send(self, loop: asyncio.AbstractEventLoop) -> None:
        """This does nothing until the loop has responded to the previous one."""
        if self.is_pending:
            return
        now_s = asyncio.get_running_loop().time
        self._sent_s = now_s()
        self.is_pending = True
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(partial(self._respond, now_s), context=Context())

    def age_s(self) -> float:
        """Return how long ago the last one was sent."""
        return asyncio.get_running_loop().time() - self._sent_s

    def _respond(self, now_s: Callable[[], float]) -> None:
        """`now_s` is the sender's clock, because uvloop's has another origin."""
        self._delays_s.append(now_s() - self._sent_s)
        self.longest_delay_s = max(self._delays_s)
        self.is_pending = False
