"""Finds out from one event loop whether another one runs."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from contextvars import Context


class LoopPing:
    """A callback that is pending until another event loop has run it. It doesn't keep that loop alive."""

    def __init__(self) -> None:
        self.is_pending = False
        self._sent_s = -math.inf

    def send(self, loop: asyncio.AbstractEventLoop) -> None:
        """This does nothing until the loop has responded to the previous one."""
        if self.is_pending:
            return
        self._sent_s = asyncio.get_running_loop().time()
        self.is_pending = True
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(self._respond, context=Context())

    def age_s(self) -> float:
        """Return how long ago the last one was sent."""
        return asyncio.get_running_loop().time() - self._sent_s

    def _respond(self) -> None:
        self.is_pending = False
