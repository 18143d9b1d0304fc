"""Deletes what members leave behind: their marks, and the rows of groups without members or cells.

This is done in batches, so a lock cycle needs no additional round trip. A mark makes a delayed join void (see `schema`), and is
therefore kept if this client has sent a join for that group and got no answer.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from incumbent.engines.postgres import queries
from incumbent.engines.postgres.connection import CLOSE_TIMEOUT_S
from incumbent.engines.postgres.pool import PENDING_MAX, PostgresQuery
from incumbent.errors import IncumbentError, OutcomeUnknown
from incumbent.system.recent import Recent
from incumbent.text import get_logger

logger = get_logger(__name__)

SWEEP_EVERY: Final = 256
"""Leaves and ended sessions between two sweeps."""
REMEMBERED_MAX: Final = 4096
"""The limit for own sessions, and for groups with unanswered joins."""
MARKS_MAX: Final = PENDING_MAX
"""Marks that wait to be deleted. Older ones stay until their session ends."""
MARKS_PER_QUERY_MAX: Final = 2048


class PostgresSweeper:
    """Belongs to one engine. `ask` runs a query."""

    def __init__(self, ask: Callable[[PostgresQuery[Any]], Awaitable[Any]]) -> None:
        self._ask = ask
        self._sessions = Recent[bytes, None](REMEMBERED_MAX)  # for which this client has sent joins
        self._joining = dict[str, int]()
        self._unanswered: dict[str, int] = {}  # by group: the revision of the mark that is kept, or 0
        self._marks = Recent[tuple[str, int], None](MARKS_MAX)  # groups and revisions
        self._events = 0
        self._running = False

    async def join[T](self, session: bytes, group: str, request: Awaitable[T]) -> T:
        """Every join must be awaited through this method."""
        self._sessions[session] = None
        self._joining[group] = self._joining.get(group, 0) + 1
        try:
            return await request
        except OutcomeUnknown, asyncio.CancelledError:
            self._keep_mark(group, 0)
            raise
        finally:
            self._joining[group] -= 1
            if not self._joining[group]:
                del self._joining[group]

    def left(self, group: str, mark: int) -> None:
        """Record a leave whose mark has this revision."""
        self._events += 1
        if group in self._unanswered or group in self._joining:
            self._keep_mark(group, mark)
        else:
            self._marks[group, mark] = None

    def sessions_ended(self, own: bytes = b"") -> None:
        self._sessions.pop(own, None)
        self._events += 1

    async def sweep_if_due(self) -> None:
        if self._events >= SWEEP_EVERY:
            await self.sweep()

    async def sweep(self, level: int = logging.WARNING) -> None:
        """Raises no IncumbentError: the next sweep repeats what failed."""
        if self._running:
            return
        self._running = True
        try:
            for _ in range(MARKS_MAX // MARKS_PER_QUERY_MAX):
                self._events, marks = 0, list(islice(self._marks, MARKS_PER_QUERY_MAX))
                if await self._ask(queries.delete_marks(marks, list(self._sessions))):
                    await self._ask(queries.sweep([group for group, _ in marks]))
                for mark in marks:
                    self._marks.pop(mark, None)
                if len(self._marks) < SWEEP_EVERY:
                    break
            self._events = len(self._marks)
        except IncumbentError as error:
            logger.log(level, "could not delete the rows of unused names: %s", error)
        finally:
            self._running = False

    async def close(self) -> None:
        if self._events:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_TIMEOUT_S):
                    await self.sweep(logging.INFO)

    def _keep_mark(self, group: str, mark: int) -> None:
        self._unanswered[group] = max(mark, self._unanswered.pop(group, 0))
        if len(self._unanswered) > REMEMBERED_MAX:
            oldest = next(iter(self._unanswered))
            self._marks[oldest, self._unanswered.pop(oldest)] = None
