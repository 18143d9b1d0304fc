"""Runs a schedule with ``on_error="log"`` in a task of its own, so that a job's stray cancellation doesn't end it.

A library that a job uses can leave its task marked as cancelled. In the caller's task, that couldn't be
told from a real cancellation, which the job has answered with an exception.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NoReturn

from incumbent.leadership.campaign.work import CancellationWatch
from incumbent.leadership.term import Term, body_of
from incumbent.system.tasks import start_task


class ScheduleTask:
    """Create it in the caller's task."""

    def __init__(self) -> None:
        self._caller = CancellationWatch()

    async def run(self, campaigns: Callable[[], Awaitable[NoReturn]], name: str) -> NoReturn:
        """A cancellation is passed on, and awaited."""
        raise await start_task(_exception_of(campaigns), name=name)

    def forget_stray_cancellations(self, term: Term) -> None:
        """After a job: keep only those of the caller and of the term's end."""
        task = asyncio.current_task()
        assert task is not None
        body = body_of(term)
        cancellation = body.cancellation if body.host is None else body.host[0]
        while not self._caller.is_requested and task.cancelling() > int(cancellation.sent):
            task.uncancel()


async def _exception_of(campaigns: Callable[[], Awaitable[NoReturn]]) -> BaseException:
    """If this task raised SystemExit, the event loop would end before the caller had it."""
    try:
        await campaigns()
    except GeneratorExit:
        raise
    except BaseException as error:
        return error
