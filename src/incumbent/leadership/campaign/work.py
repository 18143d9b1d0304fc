"""Runs the work of `Election.run` for one term, and makes sure that it ends with the term.

Work is a function, which is cancelled, or a context manager, which is exited. For work that can't be stopped,
the process exits. The async API, the blocking API and the integrations all use `LeaderWork`.
"""

import asyncio
import inspect
import sys
from annotationlib import Format
from collections.abc import Awaitable, Callable
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncContextDecorator,
    AsyncExitStack,
    ContextDecorator,
    ExitStack,
    _GeneratorContextManagerBase,
    nullcontext,
    suppress,
)
from dataclasses import replace
from functools import partial
from typing import Any, Final, NoReturn, cast

from incumbent.errors import InvalidInput, LeadershipLost
from incumbent.leadership.campaign.shutdown import (
    code_of_immediate_exit,
    exit_immediately,
    is_stopping,
    record_failed_job,
)
from incumbent.leadership.campaign.stop_timer import StopTimer
from incumbent.leadership.campaign.work_campaign import WorkCampaign
from incumbent.leadership.hosts.body import EXIT_CODE, WorkEnded
from incumbent.leadership.hosts.frames import yields_in_task_group
from incumbent.leadership.hosts.leftovers import Leftovers, is_our_module
from incumbent.leadership.hosts.options import GRACE_PARTS, OnStuck, SupervisionOptions
from incumbent.leadership.reasons import Reason
from incumbent.leadership.support.environment import log
from incumbent.leadership.term import Term, body_of, notice_of, was_told
from incumbent.system import callbacks

type Manager = AbstractContextManager[object] | AbstractAsyncContextManager[object]
type AsyncWork[T] = Callable[[Term], Awaitable[T]] | Callable[[Term], Manager] | Manager
type BlockingWork[T] = Callable[[Term], T] | Manager
type InThread = Callable[[Callable[[], Any]], Awaitable[Any]]

MANAGERS: Final = (AbstractContextManager, AbstractAsyncContextManager)
NAMES_MAX: Final = 10
"""A warning lists at most this many tasks and threads."""


class WorkFinished(WorkEnded):
    """Raised by work in a thread instead of returning: it has finished, and never saw that its term was over."""

    finished = True

    def __init__(self, result: object) -> None:
        self.result = result


def with_forced_exit(supervision: SupervisionOptions, ttl: float) -> SupervisionOptions:
    """Add ``on_stuck="exit"``, which ends the process in time even if the event loop is blocked."""
    return replace(
        supervision,
        on_stuck=OnStuck.KILL if supervision.on_stuck is OnStuck.KILL else OnStuck.EXIT,
        grace=supervision.grace if supervision.uses_force else ttl / GRACE_PARTS,
    )


def is_manager(work: object) -> bool:
    """Whether `work` is a context manager, or is known to return one without calling it."""
    function = _function_of(work)
    if isinstance(function, type):
        return issubclass(function, MANAGERS)
    if not callable(function) or is_manager_object(function):
        return isinstance(function, MANAGERS)
    inner = inspect.unwrap(function)
    is_generator = inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner)
    return is_generator and inner is not function


def is_manager_object(work: object) -> bool:
    """A `ContextDecorator` is callable too, but only in order to decorate a function."""
    return not callable(work) or isinstance(work, (ContextDecorator, AsyncContextDecorator))


def _function_of(work: object) -> object:
    return work.func if isinstance(work, partial) else work


def check_async(work: Any) -> None:
    """Reject what would block the event loop. A lambda's result is only known once it is called."""
    function = cast(Any, _function_of(work))
    forms = (function, inspect.unwrap(function), type(function).__call__)
    if getattr(function, "__name__", "") != "<lambda>" and not any(map(inspect.iscoroutinefunction, forms)):
        raise InvalidInput(
            "work",
            "is not an `async def` function",
            "pass one, or a lambda that calls one; run blocking code with `asyncio.to_thread`",
        )


def check_arguments(work: Callable[..., object], *names: str) -> None:
    try:
        # An annotation may have a name that only type checkers see.
        signature = inspect.signature(
            work, follow_wrapped=is_manager(work), annotation_format=Format.FORWARDREF
        )
        signature.bind(*names)
    except TypeError as error:
        raise InvalidInput(
            "work",
            f"cannot be called as work({', '.join(names)}): {error}",
            f"make it accept the {' and the '.join(names)}, and require no other argument",
        ) from error


class LeaderWork:
    """The work that a program has passed, and how to run it. Raises InvalidInput.

    Args:
        work: A function of the term, or a context manager.
        in_thread: For blocking work: calls a function in the program's thread, and waits for it even if cancelled.
        stays: Whether to remain the leader after the function has returned.
        name: What the log calls the work.
        awaits_thread: Whether async work may wait for the application's blocking work, in a marked thread.
    """

    def __init__(
        self,
        work: Any,
        *,
        in_thread: InThread | None = None,
        stays: bool = False,
        name: str | None = None,
        awaits_thread: bool = False,
    ) -> None:
        if isinstance(work, _GeneratorContextManagerBase):
            raise InvalidInput(
                "work",
                "can only be entered once",
                "pass the function that takes the term, without calling it",
            )
        if not callable(work) and not isinstance(work, MANAGERS):
            raise InvalidInput("work", f"is {work!r}", "pass a function of the term, or a context manager")
        self._work = work
        self._in_thread = in_thread
        self._stays = stays
        self._awaits_thread = awaits_thread
        # Our own recipes and schedulers manage and report what they start.
        self.is_ours = is_our_module(getattr(_function_of(work), "__module__", None))
        self._is_timed = name is not None or not self.is_ours
        self._name = name or name_of(work)
        self.exit_code = EXIT_CODE

    def __call__(self, term: Term) -> Any:
        return self._work if is_manager_object(self._work) else self._work(term)

    async def lead(
        self, term: Term, campaign: WorkCampaign, *, ttl: float, supervision: SupervisionOptions, exits: bool
    ) -> Any:
        """Run the work in this term, and return its result. With `exits`, end the process instead of returning."""
        exit_now = partial(self._exit, term, campaign) if exits else None
        timer = StopTimer(term, campaign, self._name, ttl=ttl, supervision=supervision, give_up=exit_now)
        try:
            with timer if self._is_timed or exits else nullcontext():
                return await self._run(term, campaign, timer, exits=exits)
        except Exception as error:
            if exits and not (isinstance(error, LeadershipLost) and campaign.ended_for):
                log.exception("%s: %s failed", term.election, self._name)
                record_failed_job()
            body_of(term).set_exception(error)
            raise
        finally:
            if exit_now is not None:
                try:
                    await campaign.record_before_exit()
                finally:
                    exit_now()

    async def _run(self, term: Term, campaign: WorkCampaign, timer: StopTimer, *, exits: bool) -> Any:
        leftovers = None if exits or self.is_ours else Leftovers()
        tracking = nullcontext if leftovers is None else leftovers.tracking
        stays, cancellation = self._stays or exits, CancellationWatch()

        def marked[T](function: Callable[[], T]) -> T:
            with term.in_this_thread(), tracking():
                return function()

        async def call[T](function: Callable[[], T]) -> Any:
            return function() if self._in_thread is None else await self._in_thread(partial(marked, function))

        def begin() -> Any:
            made = self(term)
            if self._in_thread is None or self._is_entered(made):
                return made
            callbacks.finished("work", made)
            if isinstance(made, MANAGERS):
                log.warning(
                    "%s: %s returned a context manager, which `run` returns without entering it. To enter it in "
                    "each term, pass the object itself or a function decorated with contextlib.contextmanager",
                    term.election,
                    self._name,
                )
            if stays or was_told(term):
                return made
            raise WorkFinished(made)  # unlike a result, an exception outranks a pending cancellation

        try:
            body_of(term).is_in_work = True
            with tracking():
                with nullcontext() if self._in_thread is None else timer.interrupting():
                    result = await call(begin)
                if self._is_entered(result):
                    timer.reserve_time_to_stop()
                    await _hold(result, call, cancellation, timer)
                    result = None
                elif self._in_thread is None:
                    with timer.interrupting() if self._awaits_thread else nullcontext():
                        result = await callbacks.awaited(await _awaitable(result))
        finally:
            body_of(term).is_in_work = False
            shuts_down = cancellation.is_requested and campaign.ended_for in (None, Reason.CLOSED)
            # The garbage collector closes this coroutine if its event loop was closed first.
            if leftovers is not None and not shuts_down and not isinstance(sys.exception(), GeneratorExit):
                self._warn_about(leftovers.running(), term)
        if exits or (stays and notice_of(term).keeps_term_without_work()):
            body_of(term).expects_progress = exits  # such work continues in the background
            await cancellation.wait()
        return result

    def _is_entered(self, made: object) -> bool:
        if self._in_thread is not None:
            # A blocking function's ordinary result can be a context manager too, such as a file or a response.
            return isinstance(made, MANAGERS if is_manager(self._work) else _GeneratorContextManagerBase)
        return isinstance(made, MANAGERS) and (
            made is self._work or not callbacks.is_pending(made, is_check=True)
        )

    def _warn_about(self, running: list[str], term: Term) -> None:
        if running:
            more = f" and {len(running) - NAMES_MAX} more" if len(running) > NAMES_MAX else ""
            log.warning(
                "%s: %s has ended, but left %s running, which will continue when another process leads. Make "
                "the work a context manager that stops what it starts, or pass exit_with_term=True to end this "
                "process with its term. Shared resources, such as connection pools, should be created earlier. "
                "A listed thread may also have been started by other code during the term",
                term.election,
                self._name,
                ", ".join(running[:NAMES_MAX]) + more,
            )

    def _exit(self, term: Term, campaign: WorkCampaign) -> NoReturn:
        """Exit without leaving the queue, so that no successor starts until this process is dead."""
        exit_code = code_of_immediate_exit(term) if is_stopping() else self.exit_code
        try:
            reason = campaign.ended_for or "the work was stopped"
            report = log.warning if exit_code else log.info
            report("%s: this process exits with its term (%s)", term.election, reason)
            sys.stdout.flush()
        finally:
            exit_immediately(exit_code)


def name_of(work: object) -> str:
    function = _function_of(work)
    return str(getattr(function, "__qualname__", type(function).__qualname__))


def _awaitable(made: Any) -> Any:
    if not callbacks.is_pending(made, is_check=True):
        raise InvalidInput(
            "work", "did not return an awaitable or a context manager", "call an `async def` function in it"
        )
    return made


async def _hold(manager: Manager, call: InThread, cancellation: CancellationWatch, timer: StopTimer) -> None:
    """Enter the context manager, and exit it when this task is cancelled.

    It never sees the cancellation, which would skip the code after a ``yield`` that has no ``finally``.
    """
    stack, blocking_stack = AsyncExitStack(), ExitStack()
    try:
        if isinstance(manager, AbstractAsyncContextManager):
            await stack.enter_async_context(manager)
        else:
            stack.push_async_callback(call, blocking_stack.close)
            await call(partial(blocking_stack.enter_context, manager))
        with suppress(asyncio.CancelledError):
            await cancellation.wait()
    finally:
        # Leaving a task group waits for its tasks, so that stop would never end, even after a resignation.
        await timer.run_stop(stack.aclose(), timer.grace_s / 2 if yields_in_task_group(manager) else None)
    if cancellation.is_requested:  # else it was the manager's own, as from a timeout around its `yield`
        raise asyncio.CancelledError


class CancellationWatch:
    """Whether the current task has been cancelled since now, even if the work has caught that."""

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._before = task, task.cancelling()

    @property
    def is_requested(self) -> bool:
        return self._task.cancelling() > self._before

    async def wait(self) -> NoReturn:
        if not self.is_requested:
            await asyncio.Event().wait()
        raise asyncio.CancelledError
