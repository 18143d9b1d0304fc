"""A worker's list of keys, which it reads from the application's function again and again."""

import asyncio
import inspect
import math
from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import Any, Final

from incumbent.errors import InvalidInput
from incumbent.leadership.context import ClientContext
from incumbent.leadership.hosts.body import ERROR_CHARS_MAX
from incumbent.leadership.hosts.thread_connections import closing_connections
from incumbent.recipes.share.assignment import digest
from incumbent.recipes.share.names import checked_keys, keys_max
from incumbent.system import callbacks
from incumbent.text import get_logger

type Keys = Collection[str] | Callable[[], Iterable[str]] | Callable[[], Awaitable[Iterable[str]]]

logger = get_logger(__name__)

CALL_S_MAX: Final = 60.0
"""A longer call of the function counts as a failure."""
CALLS_MAX: Final = 4
"""A thread can't be cancelled, so no further call begins while this many hang."""


class KeyList:
    """`in_thread` calls a regular function. If `may_await`, that can return a coroutine."""

    def __init__(
        self,
        context: ClientContext,
        group: str,
        keys: Keys,
        *,
        refresh_s: float,
        in_thread: Callable[[Callable[[], Any]], Awaitable[Any]],
        may_await: bool,
    ) -> None:
        self.keys = frozenset[str]()
        self.digest = ""  # empty until there is a list
        self.error = ""  # the type of the last call's exception
        self.refresh_s = refresh_s
        self._group = group
        self._source = keys
        self._in_thread = in_thread
        self._may_await = may_await
        self._count_max = keys_max(context.url)
        self._now_s = context.engine_status.now_s
        self._slowest_s = 0.0
        self._threads = set[object]()

    @property
    def lag_s(self) -> int:
        """How long a change can take to get here. It may just miss one call, and is then in the result of the next."""
        return math.ceil(self.refresh_s + 2 * self._slowest_s)

    async def refresh(self) -> None:
        """Raises InvalidInput if the first list is invalid. After any other failure, the last list stays."""
        task = asyncio.current_task()
        assert task is not None
        began_s = self._now_s()
        try:
            async with asyncio.timeout(CALL_S_MAX):
                keys = await self._read()
        except (Exception, asyncio.CancelledError) as error:
            if task.cancelling():  # otherwise the function has raised that itself
                raise
            self._record(error)
            return
        self._slowest_s = max(self._slowest_s, self._now_s() - began_s)
        self.error = ""
        if keys != self.keys or not self.digest:
            self.keys = keys
            self.digest = digest(keys)

    def _record(self, error: BaseException) -> None:
        kind = type(error).__name__[:ERROR_CHARS_MAX]
        traceback = None if kind == self.error else error
        self.error = kind
        if isinstance(error, InvalidInput) and not self.digest:
            raise error
        effect = "the last list stays" if self.digest else "this worker waits for it"
        logger.error(
            "%s: cannot get the list of keys, so %s: %r", self._group, effect, error, exc_info=traceback
        )

    async def _read(self) -> frozenset[str]:
        found: object = self._source
        if inspect.iscoroutinefunction(found):
            found = found()
        elif callable(found):
            if len(self._threads) >= CALLS_MAX:
                raise TimeoutError(f"{CALLS_MAX} earlier calls have not returned")
            found = await self._in_thread(self._call)
        return checked_keys(await callbacks.awaited(found), self._count_max)

    def _call(self) -> object:
        """A query set or a generator can block too, so it is consumed in this thread."""
        assert callable(self._source)
        call = object()
        self._threads.add(call)
        try:
            with closing_connections():
                result = self._source()
                if self._may_await and callbacks.is_pending(result):
                    return result
                return checked_keys(callbacks.finished("keys", result), self._count_max)
        finally:
            self._threads.discard(call)
