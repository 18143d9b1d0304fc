"""The context managers of locks, semaphores, campaigns and memberships, as applications use them.

Whatever is held, the same rules apply:

- A context manager is entered once.
- A block lasts for as long as it can still be left, whichever thread or task leaves it.
- A block that would wait for an enclosing block is reported or, if it is reentrant, shares its lock.

`LoopHold` applies them on the cluster's own event loop, and `shared_hold.SharedHold` everywhere else. Both
take the same steps:

1. Look for outer blocks with the same name, and share the lock of one or check that waiting can succeed.
2. Enter the *manager*, such as a `CampaignRun`, which waits and returns the term or slot.
3. Register the application's block as a worker of that term. The core doesn't release while a worker runs.
4. When the last of the blocks that share it has ended, exit the manager.
"""

# ruff: noqa: SLF001  - nested blocks read each other's state

import asyncio
import weakref
from asyncio import events
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from contextvars import Context
from enum import Enum, auto
from functools import partial
from types import FrameType, TracebackType
from typing import Any, Final, NamedTuple, Self, cast

from incumbent._public import public
from incumbent.errors import Unsupported
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts import misuse
from incumbent.leadership.hosts.awaited_threads import AwaitedThreads
from incumbent.leadership.hosts.block import Block, ClosingGenerator, HoldingBlock, holding_blocks
from incumbent.leadership.hosts.body import Body, BodyDied, body_in
from incumbent.leadership.hosts.entered_holds import Key, remember, running_holds
from incumbent.leadership.hosts.frames import NO_SITE, Presence, block_site, running_calls
from incumbent.leadership.hosts.near_misses import warn_of_unused
from incumbent.system.tasks import current_task, require_asyncio, start_task


class HoldRequest(NamedTuple):
    """What a block requests, as far as the rules for nesting need to know."""

    name: str
    waits: bool = True  # without a time limit
    slots: int = 1
    reentrant: bool = False
    reserved: bool = False  # a pickled lock has five fields here


class HoldState(Enum):
    """A hold only moves down this list."""

    NEW = auto()  # dropping it now logs a warning
    ENTERED = auto()  # it holds nothing: for example, it is waiting, or its block runs with None
    HOLDING = auto()  # its block runs, unless the application has dropped it: see `Hold._runs`
    LEFT = auto()


class HoldUsage(Enum):
    """How a hold is used. Set it before entering."""

    BLOCK = auto()  # a ``with`` statement or an exit stack
    LOCKED_CALL = auto()  # a call of an async `locked` function
    ACQUIRE = auto()  # ``lock.acquire()``, which has no statement and lasts until ``release()``


@public("incumbent")
class Hold[T]:
    """The context manager of a lock or a semaphore. It can be entered once.

    It works with ``async with``. Unless its cluster is from `incumbent.connect`, it also works with ``with``.
    """

    _state = HoldState.NEW
    _usage = HoldUsage.BLOCK
    _block: HoldingBlock  # its entry among the term's workers; set on entering
    _value: Any = None  # the term or slot
    # While it is HOLDING: the task and the call that contain its block, as far as they are known. The thread doesn't
    # count, because a pool's thread can enter a block in a generator and then serve somebody else.
    _task: asyncio.Task[Any] | None = None
    _call: FrameType | None = None
    _threads: AwaitedThreads | None = None  # if its block is on an event loop

    def __init__(self, request: HoldRequest) -> None:
        self._request = request
        # Entering removes this one item. Its callback replaces `__del__`, which could swallow a signal's exception.
        self._unused: list[weakref.ref[Hold[Any]]] = [
            weakref.ref(self, partial(warn_of_unused, request.name))
        ]
        # `_token` keeps the presence true for as long as this object exists, so its block notices when it is dropped.
        self._presence = Presence()
        self._token = self._presence.token

    def __bool__(self) -> bool:
        if self._state is HoldState.NEW:
            raise Unsupported(
                f"{self._request.name}: this context manager holds nothing until it is entered; use it in a `with` "
                "or `async with` statement, or call acquire() of a lock or semaphore"
            )
        return True

    def __enter__(self) -> T:
        raise Unsupported(
            f"{self._request.name}: a cluster from incumbent.connect() needs `async with`; "
            "for blocking code, use incumbent.blocking.connect() or incumbent.Client"
        )

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        raise NotImplementedError

    async def __aenter__(self) -> T:
        raise NotImplementedError

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        raise NotImplementedError

    # --- the changes of state -------------------------------------------------------------------------------------

    def _set_entered(self) -> None:
        try:
            # This is atomic, so only one thread can enter.
            self._unused.pop()
        except IndexError:
            raise Unsupported(
                f"{self._request.name}: this context manager was entered before; keep the lock or the election "
                "instead, and call its method in each `with` statement"
            ) from None
        self._state = HoldState.ENTERED

    def _set_result(self, key: Key, value: Any, call: FrameType | None) -> None:
        """The wait is over, and the block is about to run."""
        has_timed_out = value is None and not self._request.waits
        if has_timed_out:
            return
        self._value = value
        self._task = current_task()
        self._call = call
        self._state = HoldState.HOLDING
        remember(key, self)
        if self._task is not None and (body := body_in(value)) is not None:
            self._threads = AwaitedThreads(body.workers).__enter__()

    def _set_left(self) -> None:
        if self._threads is not None:
            self._threads.__exit__()
        self._block.has_left = True
        self._state = HoldState.LEFT
        # These would keep the application's objects alive.
        self._call = None
        self._task = None
        self._block.task = None
        self._block.thread = None

    def _runs(self) -> bool:
        """Whether it holds something, and its block can still be left."""
        return self._state is HoldState.HOLDING and self._block.is_running()

    # --- nested blocks --------------------------------------------------------------------------------------------

    def _encloses_caller(self) -> bool:
        call = self._call
        return call is not None and self._task is current_task() and call in running_calls()

    def _hold_to_share(self, key: Key) -> Self | None:
        """For a reentrant lock, return the innermost hold whose block the caller is in."""
        if self._request.reentrant:
            outer: list[Self] = running_holds(key)
            for hold in reversed(outer):
                if hold._encloses_caller():
                    return hold
        return None

    def _check_for_deadlock(self, key: Key, *, may_wait: bool = False) -> Block | None:
        """Raise InvalidInput if the caller would wait for itself. If that is uncertain, return the block in its way.

        With `may_wait`, the error is only logged, unless one `locked` function calls another.
        """
        request = self._request
        outer: list[Self] = running_holds(key)
        if not request.waits or len(outer) < request.slots:
            return None
        enclosing = [hold for hold in outer if hold._encloses_caller()]
        if len(enclosing) < request.slots:
            return outer[-1]._block  # it has started the caller, and may or may not wait for it
        are_both_calls = (
            self._usage is HoldUsage.LOCKED_CALL and enclosing[-1]._usage is HoldUsage.LOCKED_CALL
        )
        misuse.report_deadlock(request.name, may_wait=may_wait and not are_both_calls)
        return None

    # --- async blocks ---------------------------------------------------------------------------------------------

    def _new_async_block(self, frame: FrameType | None, *, in_generator: bool) -> HoldingBlock:
        block = HoldingBlock(self._presence)
        block.is_async = True
        block.task = asyncio.current_task()
        if frame is not None and in_generator:
            block.generator = id(frame)  # a loss cancels the task that is iterating it then
        self._block = block
        return block

    def _outlast_generator(self, workers: Workers) -> None:
        """When a GeneratorExit ends an async block, delay the release until the generator around it has cleaned up."""
        frame = self._call
        loop = events._get_running_loop()
        if self._block.generator and frame is not None and loop is not None and frame not in running_calls():
            workers.add(ClosingGenerator(frame, loop))


def as_call[T](hold: Hold[T]) -> Hold[T]:
    """Mark the block around a call of a `locked` function."""
    hold._usage = HoldUsage.LOCKED_CALL
    return hold


def extend_to_thread(hold: Hold[Any]) -> None:
    """Count all later code of this thread as nested in a block that outlives the call which entered it."""
    hold._task = current_task()
    hold._call = list(running_calls())[-1]  # the outermost


class LoopHold[T](Hold[T]):
    """A block on the event loop of a cluster from `incumbent.connect`."""

    def __init__(
        self, cluster: object, request: HoldRequest, manager: AbstractAsyncContextManager[T]
    ) -> None:
        super().__init__(request)
        self._key = (id(cluster), request.name)
        self._manager = manager
        self._held: _LoopAcquisition | None = None  # while its block runs

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        """Decorate an async function, if the underlying context manager can."""
        if self._state is HoldState.NEW:
            self._unused = [weakref.ref(self)]  # without the warning, because a decorator is never entered
        return cast(F, cast(Any, self._manager)(function))

    async def __aenter__(self) -> T:
        self._set_entered()
        require_asyncio()
        frame, in_generator = NO_SITE if self._usage is HoldUsage.ACQUIRE else block_site()
        shared = self._hold_to_share(self._key)
        if shared is not None and shared._held is not None:
            held = shared._held
            value = shared._value
            value.check()
        else:
            ahead = self._check_for_deadlock(self._key, may_wait=True)  # the caller may have set a timeout
            manager = misuse.watched(self._manager, self._request.name, ahead, in_generator=in_generator)
            value = await manager.__aenter__()
            held = _LoopAcquisition(self._request.name, manager, body_in(value))
        self._held = held
        held.workers.add(self._new_async_block(frame, in_generator=in_generator))
        self._set_result(self._key, value, frame)
        return cast("T", value)

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if (held := self._held) is None:
            return
        if exc_type is GeneratorExit:
            self._outlast_generator(held.workers)
        self._set_left()
        self._held = None
        held.workers.finish(self._block)
        if holding_blocks(held.workers):  # another block shares the lock, and releases it later
            if exc is None:
                self._value.check()
        elif events._get_running_loop() in (held.loop, None):
            await held.exit(exc_type, exc, traceback)
        else:  # an exit stack is being closed on another event loop
            leaving = held.exit(exc_type, exc, traceback)
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(leaving, held.loop))


_abandoned: Final = set[asyncio.Task[None]]()  # asyncio doesn't keep tasks alive


class _LoopAcquisition:
    """The context manager that the blocks of one task share. It is also exited if the application drops them."""

    def __init__(self, name: str, manager: AbstractAsyncContextManager[Any], body: Body | None) -> None:
        self._name = name
        self._manager = manager
        # A membership and a wait that has timed out have no term.
        self.workers = Workers() if body is None else body.workers
        if body is not None:
            body.cancellation.workers = self.workers
        self._has_exited = False
        self._task = asyncio.current_task()  # until it has ended
        assert self._task is not None
        self.loop = self._task.get_loop()
        self._task.add_done_callback(self._on_task_done, context=Context())

    async def exit(self, *exception: Any) -> None:
        if self._task is not None:
            self._task.remove_done_callback(self._on_task_done)
        if not self._has_exited:
            self._has_exited = True
            await self._manager.__aexit__(*exception)

    def _on_task_done(self, _: object = None) -> None:
        """The task has ended inside the block. Release the lock once nobody can leave that block any more."""
        self._task = None
        blocks = self.workers.unfinished(HoldingBlock)
        for block in blocks:
            block.forget_ended_host()
        # Another task can still leave the block, as with an exit stack that is closed at shutdown.
        if holding_blocks(self.workers):
            self.loop.call_later(misuse.DROPPED_LOOK_S, self._on_task_done)
        elif not all(block.has_left for block in blocks):
            misuse.report_dropped(self._name)
            task = start_task(self.exit(BodyDied, BodyDied(), None))
            _abandoned.add(task)
            task.add_done_callback(_abandoned.discard)
