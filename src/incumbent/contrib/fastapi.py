"""A lifespan for FastAPI, Starlette and other ASGI frameworks that runs a background task on one worker.

For example::

    async def clean_up(term): ...

    app = FastAPI(lifespan=leader_lifespan("postgresql://db/app", "clean-up", clean_up))

Each worker process on each host is a candidate, and serves requests whether it leads or not.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Final

from incumbent.durations import Duration
from incumbent.engines.inputs import check_name
from incumbent.engines.registry import check_url
from incumbent.errors import InvalidInput, NotAllowed, Unsupported
from incumbent.leadership.connect import connect
from incumbent.leadership.support.instruments import declare_election
from incumbent.leadership.term import Term
from incumbent.text import get_logger

__all__ = ["leader_lifespan"]

logger = get_logger(__name__)
STAND_AGAIN_S: Final = 2.0
"""The delay before a worker campaigns again after an error."""
STARTUP_WAIT_S: Final = 3.0
"""How long start-up waits for the first connection, in order to report configuration errors."""


def leader_lifespan(
    url: str | os.PathLike[str],
    election: str,
    work: Callable[[Term], Awaitable[object]],
    *,
    ttl: Duration = 5.0,
    fenced: bool = False,
) -> Callable[[object], AbstractAsyncContextManager[None]]:
    """Return a lifespan that runs ``work(term)`` while this worker is the leader.

    - `work` is cancelled when leadership is lost, and called again in the next term.
    - If `work` returns, this worker remains the leader, so that no other worker repeats it.
    - If `work` raises, the error is logged and another worker takes over.
    - An unreachable engine does not prevent the worker from serving requests.

    To nest it in another lifespan, use ``async with leader_lifespan(...)(app):``. If the engine rejects the
    first connection permanently, the lifespan raises `NotAllowed` or one of the errors below at start-up.

    Args:
        url: The engine's URL.
        election: The election's name.
        work: An async function that takes the `Term`.
        ttl: Passed to `incumbent.connect`.
        fenced: Passed to `Cluster.election`.

    Raises:
        InvalidInput: An argument is invalid.
        Unsupported: The engine's driver is not installed.
    """
    _check_work(work)
    check_name("election", election)
    if isinstance(url, str):
        check_url(url)  # unlike `connect`, this also raises for a missing driver
    connect(url, ttl=ttl)  # validates the arguments without connecting

    async def lead(term: Term) -> None:
        result: object = work(term)
        if not inspect.isawaitable(result):
            raise InvalidInput("work", "did not return an awaitable", "call an `async def` function in it")
        await result
        await asyncio.Event().wait()

    async def campaign(started: asyncio.Future[None]) -> None:
        while True:
            try:
                async with connect(url, ttl=ttl) as cluster:
                    if not started.done():
                        started.set_result(None)
                    await cluster.election(election, fenced=fenced).run(lead)
            except Exception as error:
                if not started.done():
                    if isinstance(error, InvalidInput | NotAllowed | Unsupported):
                        started.set_exception(error)
                        return
                    started.set_result(None)
                logger.exception("%s: this worker campaigns again in %s s", election, STAND_AGAIN_S)
            await asyncio.sleep(STAND_AGAIN_S)

    @asynccontextmanager
    async def lifespan(_app: object) -> AsyncIterator[None]:
        declare_election(election)
        started: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        task = asyncio.create_task(campaign(started), name=f"incumbent-lifespan-{election}")
        try:
            with suppress(TimeoutError):
                await asyncio.wait_for(started, STARTUP_WAIT_S)
            yield
        finally:
            task.cancel()
            await asyncio.wait({task})

    return lifespan


def _check_work(work: Callable[[Term], Awaitable[object]]) -> None:
    """Reject what would block the event loop. A lambda's result is only known once it is called."""
    function = work.func if isinstance(work, functools.partial) else work
    forms = (function, inspect.unwrap(function), type(function).__call__)
    if getattr(function, "__name__", "") != "<lambda>" and not any(map(inspect.iscoroutinefunction, forms)):
        raise InvalidInput(
            "work",
            "is not an `async def` function",
            "pass one, or a lambda that calls one; run blocking code with `asyncio.to_thread`",
        )
    try:
        inspect.signature(work, follow_wrapped=False).bind(None)
    except TypeError as error:
        raise InvalidInput(
            "work", f"cannot be called as work(term): {error}", "make the term its only required argument"
        ) from error
