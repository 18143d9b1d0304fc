"""Suspends the requests that read the log for a client that is not reading its responses.

Limiting the requests that begin is not enough: hundreds of long polls can end together, each with a large response.
Other requests are never delayed, because a service relies on its appends returning in the order of their offsets.
"""

import asyncio
import types
from collections.abc import Coroutine, Generator
from contextvars import ContextVar
from typing import Any, Final

from incumbent.net.streams import MessageStream


class RequestPace:
    is_reading = False  # from a call of `read` until the request waits for a commit


_pace: Final = ContextVar[RequestPace | None]("incumbent_pace", default=None)


def set_reading(*, is_reading: bool) -> None:
    """Record what the current request does, also from a task that it has started."""
    if (pace := _pace.get()) is not None:
        pace.is_reading = is_reading


@types.coroutine
def paced(stream: MessageStream[Any], work: Coroutine[Any, Any, bytes]) -> Generator[Any, None, bytes]:
    """Await `work`, but while it is reading, extend each of its waits for as long as `stream` is full."""
    pace = RequestPace()
    _pace.set(pace)
    error: BaseException | None
    try:
        awaited = work.send(None)
        while True:
            error = None
            try:
                yield awaited
            except (Exception, asyncio.CancelledError) as raised:
                error = raised
            while stream.is_full and pace.is_reading:
                try:
                    yield from stream.writable().__await__()
                except asyncio.CancelledError as raised:  # such as from the service's own timeout
                    error = raised
            awaited = work.send(None) if error is None else work.throw(error)
    except StopIteration as stop:
        body: bytes = stop.value
        return body
    except GeneratorExit:
        work.close()
        raise
    finally:
        error = None  # its traceback has this frame, and the cycle would keep the response in memory
