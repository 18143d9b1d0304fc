"""Lets an engine close its connections while nobody uses it, so that a serverless database can suspend."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from contextvars import Context
from functools import wraps
from typing import Any, Final

from incumbent.engines.api import Ref, Session
from incumbent.system.fork import OwningProcess

IDLE_S: Final = 15.0
"""How long an engine stays connected after its last call, watch and session."""
_CALLS: Final = (
    *("open_session", "renew", "end_session", "join", "claim", "stand", "update", "leave", "remove"),
    *("roster", "read_cell", "write_cells", "prune_group", "retain", "leave_others", "skip"),
)
_STREAMS: Final = ("watch", "watch_groups", "list_groups")


class IdleTimer:
    """Calls `on_idle` after IDLE_S without a use, and `on_use` before the next one. A `with` block is a use."""

    def __init__(self, on_idle: Callable[[], None], on_use: Callable[[], None] = lambda: None) -> None:
        self._on_idle, self._on_use = on_idle, on_use
        self._users, self._used_s, self._is_idle, self._closed = 0, 0.0, False, False
        self._sessions: dict[Ref, float] = {}  # until when each may be renewed
        self._timer: asyncio.TimerHandle | None = None
        self._owner = OwningProcess()

    def __enter__(self) -> None:
        self._users += 1
        if self._is_idle and not self._closed and self._owner.is_current:
            self._is_idle = False
            self._on_use()

    def __exit__(self, *_: object) -> None:
        self._users -= 1
        self.start()

    def start(self) -> None:
        """Count the time from now."""
        with suppress(RuntimeError):  # an abandoned coroutine is closed after its event loop
            loop = asyncio.get_running_loop()
            self._used_s = loop.time()
            if self._timer is None and not self._closed:
                self._timer = loop.call_later(IDLE_S, self._check, context=Context())

    def keep(self, session: Session) -> None:
        """A full server may not accept a new connection for the next renewal."""
        self._sessions[session.ref] = asyncio.get_running_loop().time() + session.ttl

    def forget(self, ref: Ref) -> None:
        self._sessions.pop(ref, None)

    def close(self) -> None:
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        loop, self._timer = asyncio.get_running_loop(), None
        self._sessions = {ref: until_s for ref, until_s in self._sessions.items() if until_s > loop.time()}
        if self._users or not self._owner.is_current:
            return
        left_s = self._used_s + IDLE_S - loop.time()
        if left_s > 0 or self._sessions:
            self._timer = loop.call_later(left_s if left_s > 0 else IDLE_S, self._check, context=Context())
        else:
            self._is_idle = True
            self._on_idle()


def timing_idleness[EngineClass: type](engine: EngineClass) -> EngineClass:
    """Class decorator that reports every call, watch and session to the engine's `idle`, which is an IdleTimer."""
    for name in filter(vars(engine).__contains__, (*_CALLS, *_STREAMS)):
        setattr(engine, name, (_call if name in _CALLS else _stream)(getattr(engine, name)))
    return engine


def _call(method: Callable[..., Any]) -> Callable[..., Any]:
    name = method.__name__

    @wraps(method)
    async def call(self: Any, *arguments: Any, **named: Any) -> Any:
        with self.idle:
            if name in ("renew", "retain"):
                self.idle.keep(*arguments, **named)
            elif name == "end_session":
                self.idle.forget(*arguments, **named)
            result = await method(self, *arguments, **named)
            if name == "open_session":
                self.idle.keep(result)
            return result

    return call


def _stream(method: Callable[..., Any]) -> Callable[..., Any]:
    async def items(idle: IdleTimer, source: AsyncGenerator[Any]) -> AsyncGenerator[Any]:
        with idle:
            async with aclosing(source):
                async for item in source:
                    yield item

    return wraps(method)(
        lambda self, *arguments, **named: items(self.idle, method(self, *arguments, **named))
    )
