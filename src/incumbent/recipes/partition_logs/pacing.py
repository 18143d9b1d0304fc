"""Suspends the service's work for a client that is not reading its responses.

Limiting the requests that begin is not enough: hundreds of long polls can end together, each with a large response.
"""

from __future__ import annotations

import asyncio
import types
from collections.abc import Coroutine, Generator
from typing import Any

from incumbent.recipes.partition_logs.leading import NodeStream


@types.coroutine
def paced(stream: NodeStream, work: Coroutine[Any, Any, bytes]) -> Generator[Any, None, bytes]:
    """Await `work`, but extend each of its waits for as long as `stream` is full."""
    error: BaseException | None
    try:
        awaited = work.send(None)
        while True:
            error = None
            try:
                yield awaited
            except (Exception, asyncio.CancelledError) as raised:
                error = raised
            while stream.is_full:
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
