"""Watches an application's event loop from the client's, which renews the lease whatever the other does.

After a TTL of silence, a term without running work is given up. Running work keeps its term, because it may be what
blocks the loop.

Work needs several turns of its loop to begin. So a loop that has lately returned from a long silence gets more time, or it
would lose each new term to its next blocking call.
"""

import asyncio
from typing import Final
from weakref import WeakKeyDictionary

from incumbent.leadership.hosts.block import Block
from incumbent.leadership.hosts.body import Body, LoopBlocked
from incumbent.leadership.support.environment import log
from incumbent.system.loop_ping import LoopPing
from incumbent.system.portal import LOOK_S

SLOW_FACTOR: Final = 2
"""A slow loop counts as hung after this many times its longest recent silence."""

_pings: Final = WeakKeyDictionary[asyncio.AbstractEventLoop, LoopPing]()
"""Shared, so that the waiters of a blocked loop don't keep a lock for a TTL each."""


class BlockWatch:
    """Watches the event loop of one async block, from when its term has begun. Call `check` every LOOK_S."""

    def __init__(self, name: str, block: Block, loop: asyncio.AbstractEventLoop, body: Body) -> None:
        self.given_up: LoopBlocked | None = None
        self._name = name
        self._block = block
        self._loop = loop
        self._body = body
        self._ping = _pings.get(loop) or _pings.setdefault(loop, LoopPing())
        self._reported_s = 0.0  # how long the loop had been silent at the last error

    def check(self) -> None:
        if self.given_up is not None or not self._block.is_async:  # after `acquire_async`, it has no loop
            return
        ping = self._ping
        age_s = ping.age_s()
        if ping.is_pending and age_s >= self._body.ttl:
            self._on_blocked(age_s)
            return
        self._reported_s = 0.0
        if age_s >= LOOK_S:
            ping.send(self._loop)

    def _on_blocked(self, silent_s: float) -> None:
        body = self._body
        idle = body.idle
        is_hung = silent_s >= SLOW_FACTOR * self._ping.longest_delay_s
        if (
            is_hung
            and idle is not None
            and not self._has_other_work()
            and idle.dismiss(body.workers, self._block)
        ):
            cause = f"{self._describe(silent_s)}, and the term had no running work; look for a call that blocks it"
            self.given_up = LoopBlocked(cause, idle.undo)
        elif self._loop.is_running() and silent_s - self._reported_s >= body.ttl:
            self._reported_s = silent_s
            log.error(
                "%s: the holder's event loop is blocked, and its work keeps all others out: %s",
                self._name,
                self._describe(silent_s),
            )

    def _has_other_work(self) -> bool:
        """An earlier run of a schedule may have left a thread working."""
        blocks = self._body.workers.unfinished(Block)
        return any(block.is_running() for block in blocks if block is not self._block)

    def _describe(self, silent_s: float) -> str:
        thread = self._block.thread
        where = "" if thread is None else f" of thread {thread.name!r}"
        text = f"the event loop{where} has not run for {silent_s:.1f} s"
        if (task := asyncio.current_task(self._loop)) is not None:
            function = getattr(task.get_coro(), "__qualname__", "?")
            text += f" (it is in task {task.get_name()!r}, {function})"
        return text
