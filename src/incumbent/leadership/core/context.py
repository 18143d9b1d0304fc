"""What the core needs of a cluster object: its engine, sessions and clock."""

import asyncio
from asyncio import events
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from incumbent.engines.api import Engine
from incumbent.errors import Unsupported
from incumbent.leadership.core.pool import SessionPool
from incumbent.leadership.core.seen_tokens import SeenTokens
from incumbent.leadership.support.engine_status import EngineStatus
from incumbent.leadership.support.environment import (
    CALL_S_MAX,
    Environment,
    Tasks,
    until_answered,
)
from incumbent.leadership.support.turns import LaneTurn
from incumbent.system.timers import Timers


@dataclass
class CoreContext:
    engine: Engine
    environment: Environment
    sessions: SessionPool
    tasks: Tasks
    outage_s: float
    """How long a call waits for an unresponsive engine, and how often a quiet watch is checked. It is never a lease."""
    engine_status: EngineStatus
    tokens: SeenTokens

    def __post_init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._call_timeouts = Timers(CALL_S_MAX)

    def ask[T](self, act: Callable[[], Awaitable[T]], turn: LaneTurn | None = None) -> Coroutine[Any, Any, T]:
        """Make an engine call until it is answered; see `until_answered`. Pass the turn that the call occupies."""
        self.check_loop()
        return until_answered(act, self.environment.rng, self.engine_status, turn, self._call_timeouts)

    def check_loop(self) -> None:
        """Raise Unsupported on another event loop, where a call would hang."""
        if events._get_running_loop() not in (self.loop, None):  # noqa: SLF001
            raise Unsupported(
                "this cluster object belongs to another event loop or process; connect again here, or use "
                "incumbent.blocking.connect(), whose locks work on every event loop and after a fork"
            )
