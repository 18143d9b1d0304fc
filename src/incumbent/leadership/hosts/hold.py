"""The context managers of locks, semaphores, campaigns and memberships, as applications use them.

Whatever is held, the same rules apply:

- A context manager is entered once.
- A block lasts for as long as it can still be left, whichever thread or task leaves it.
- A block that would wait for an enclosing block is reported or, if it is reentrant, shares its lock.

`LoopHold` applies them on the cluster's own event loop, and `shared_hold.SharedHold` everywhere else.
"""

# ruff: noqa: SLF001  - nested blocks read each other's state

from __future__ import annotations

import asyncio
import weakref
from asyncio import events
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from contextvars import Context, ContextVar
from functools import partial
from types import FrameType, TracebackType
from typing import Any, Final, Generic, NamedTuple, Self, TypeAlias, TypeVar, cast

from incumbent.errors import InvalidInput, Unsupported
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts.block import Block, ClosingGenerator, HoldingBlock, holding_blocks
from incumbent.leadership.hosts.body import Body, BodyDied, body_in
from incumbent.leadership.hosts.dropped_generators import collecting
from incumbent.leadership.hosts.frames import Presence, block_site, running_calls
from incumbent.leadership.hosts.near_misses import warn_of_unused
from incumbent.leadership.support.environment import log
from incumbent.system.tasks import require_asyncio, start_task

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
F = TypeVar("F", bound=Callable[..., Any])

NESTED_WARNING_S: Final = 5.0
"""How long a block waits silently for a lock that the code which started it holds."""
NESTING_FIX: Final = "don't nest these blocks, or create a lock with reentrant=True"
DROPPED: Final = "%s: a block was dropped without being left, so it is released"
DROPPED_LOOK_S: Final = 0.5
"""How often to check whether a block can still be left after its task has ended."""

Key: TypeAlias = tuple[int, str]
References: TypeAlias = "tuple[weakref.ref[Hold[Any]], ...]"
NONE_ENTERED: Final[dict[Key, References]] = {}
_entered: ContextVar[dict[Key, References]] = ContextVar("incumbent_holds")
"""The blocks that this context has entered, by cluster and name. Contexts share the dictionary, so it is never changed."""


class HoldRequest(NamedTuple):
    """What a block requests, as far as the rules for nesting need to know."""

    name: str
    waits: bool = True  # without a time limit
    slots: int = 1
    reentrant: bool = False
    reserved: bool = False  # a pickled lock has five fields here


class Hold(Generic[T_co]):
    """The context manager of a lock or a semaphore. It can be entered once.

    It works with ``async with``. Unless its cluster is from `incumbent.connect`, it also works with ``with``.
    """

    # Not the thread, because a pool's thread can enter a block in a generator and then serve somebody else.
    _runner: tuple[asyncio.Task[Any] | None, FrameType | None] | None = None
    _block: HoldingBlock  # set on entering
    _value: Any = None
    _is_call = _is_detached = False

    def __init__(self, request: HoldRequest) -> None:
        self._request = request
        # `pop` is atomic, so only one thread can enter. Not `__del__`, which could swallow a signal's exception.
        self._unused = [weakref.ref(self, partial(warn_of_unused, request.name, "was never entered"))]
        self._presence = Presence()
        self._token = self._presence.token

    def __bool__(self) -> bool:
        if self._unused:
            warn_of_unused(self._request.name, "is always true and was not entered")
        return True

    def __enter__(self) -> T_co:
        raise Unsupported(
            f"{self._request.name}: a cluster from incumbent.connect() needs `async with`; "
            "for blocking code, use incumbent.blocking.connect() or incumbent.Client"
        )

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        raise NotImplementedError

    async def __aenter__(self) -> T_co:
        raise NotImplementedError

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        raise NotImplementedError

    def _use(self) -> None:
        try:
            self._unused.pop()
        except IndexError:
            raise Unsupported(
                f"{self._request.name}: this context manager was entered before; keep the lock or the election "
                "instead, and call its method in each `with` statement"
            ) from None

    def _runs(self) -> bool:
        return self._runner is not None and self._block.is_running()

    def _encloses_caller(self) -> bool:
        runner = self._runner
        return (
            runner is not None
            and runner[0] is current_task()
            and any(call is runner[1] for call in running_calls())
        )

    def _outer(self, key: Key, *, may_wait: bool = False) -> tuple[Self | None, Block | None]:
        """Return the block whose lock this one shares, and a block for which it may wait forever.

        Raises InvalidInput if it certainly would. With `may_wait`, that is only logged, unless one `locked`
        function calls another.
        """
        references = _entered.get(NONE_ENTERED).get(key)
        if not references:
            return None, None
        request = self._request
        running = cast("list[Self]", [hold for each in references if (hold := each()) and hold._runs()])
        if not running:
            return None, None
        enclosing = [hold for hold in running if hold._encloses_caller()]
        if enclosing and request.reentrant:
            return enclosing[-1], None
        if request.waits and len(enclosing) >= request.slots:
            if may_wait and not (self._is_call and enclosing[-1]._is_call):
                log.warning(
                    "%s: the caller holds this already, and waits until it is cancelled; %s",
                    request.name,
                    NESTING_FIX,
                )
                return None, None
            raise InvalidInput(
                "name", f"{request.name!r} is held by the caller, which would wait forever", NESTING_FIX
            )
        return None, running[-1]._block if request.waits and len(running) >= request.slots else None

    def _began(self, key: Key, value: Any, frame: FrameType | None) -> None:
        self._value, self._runner = value, (current_task(), frame)
        before = _entered.get(NONE_ENTERED)
        # A block can end in another context, so finished ones are removed here: whenever the size has doubled.
        if len(before).bit_count() == 1:
            entered = {each: running for each in before if (running := _running(before[each]))}
        else:
            entered = before.copy()
        entered[key] = (
            (*_running(entered[key]), weakref.ref(self)) if key in entered else (weakref.ref(self),)
        )
        _entered.set(entered)

    def _new_async_block(self, frame: FrameType | None, *, in_generator: bool) -> HoldingBlock:
        self._block = block = HoldingBlock(self._presence)
        block.is_async, block.task = True, asyncio.current_task()
        if frame is not None and in_generator:
            block.generator = id(frame)
        return block

    def _outlast_generator(self, workers: Workers) -> None:
        """Call this when a GeneratorExit ends an async block."""
        frame, loop = self._runner[1] if self._runner else None, events._get_running_loop()
        if self._block.generator and frame is not None and loop is not None and frame not in running_calls():
            workers.add(ClosingGenerator(frame, loop))


@asynccontextmanager
async def warning_while_behind(
    ahead: Block, name: str, manager: AbstractAsyncContextManager[T]
) -> AsyncGenerator[T, None]:
    """Enter `manager` on the cluster's event loop, and log a warning if the block `ahead` keeps it waiting."""

    def warn() -> None:
        if ahead.is_running():
            log.warning(
                "%s: waiting for %g s, because the code that started this task or call holds it. If that code "
                "waits for the result, this is a deadlock: lock only once, in the outer function",
                name,
                NESTED_WARNING_S,
            )

    timer = asyncio.get_running_loop().call_later(NESTED_WARNING_S, warn, context=Context())
    try:
        async with manager as value:
            timer.cancel()
            yield value
    finally:
        timer.cancel()


def _running(references: References) -> References:
    return tuple([each for each in references if (hold := each()) and hold._runs()])


def as_call(hold: Hold[T]) -> Hold[T]:
    """Mark the block around a call of a `locked` function."""
    hold._is_call = True
    return hold


def extend_to_thread(hold: Hold[Any]) -> None:
    """Count all later code of this thread as nested in a block that outlives the call which entered it."""
    hold._runner = (current_task(), [*running_calls()][-1])


def current_task() -> asyncio.Task[Any] | None:
    loop = events._get_running_loop()
    return None if loop is None else asyncio.current_task(loop)


class LoopHold(Hold[T_co]):
    """A block on the event loop of a cluster from `incumbent.connect`."""

    def __init__(
        self, cluster: object, request: HoldRequest, manager: AbstractAsyncContextManager[T_co]
    ) -> None:
        super().__init__(request)
        self._key = (id(cluster), request.name)
        self._manager = manager
        self._held: _LoopAcquisition | None = None

    def __call__(self, function: F) -> F:
        """Decorate an async function, if the underlying context manager can."""
        self._unused[:] = [weakref.ref(self)] * len(self._unused)  # without the warning
        return cast(F, cast(Any, self._manager)(function))

    async def __aenter__(self) -> T_co:
        self._use()
        require_asyncio()
        frame, in_generator = (None, False) if self._is_detached else block_site()
        shared, ahead = self._outer(self._key, may_wait=True)  # the caller may have set a timeout
        if shared is not None and shared._held is not None:
            value, held = shared._value, shared._held
            value.check()
        else:
            name, manager = self._request.name, self._manager
            manager = manager if ahead is None else warning_while_behind(ahead, name, manager)
            manager = collecting(manager) if in_generator else manager
            value = await manager.__aenter__()
            held = _LoopAcquisition(name, manager, body_in(value))
        self._held = held
        held.workers.add(self._new_async_block(frame, in_generator=in_generator))
        if value is not None or self._request.waits:
            self._began(self._key, value, frame)
        return cast("T_co", value)

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if (held := self._held) is None:
            return
        if exc_type is GeneratorExit:
            self._outlast_generator(held.workers)
        self._held = self._runner = None
        self._block.has_left, self._block.task = True, None
        held.workers.finish(self._block)
        if holding_blocks(held.workers):
            if exc is None:
                self._value.check()
        elif events._get_running_loop() in (held.loop, None):
            await held.exit(exc_type, exc, traceback)
        else:
            leaving = held.exit(exc_type, exc, traceback)
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(leaving, held.loop))


_abandoned: Final = set[asyncio.Task[None]]()


class _LoopAcquisition:
    """The context manager that the blocks of one task share. It is also exited if the application drops them."""

    def __init__(self, name: str, manager: AbstractAsyncContextManager[Any], body: Body | None) -> None:
        self._name, self._manager = name, manager
        self.workers = Workers() if body is None else body.workers
        if body is not None:
            body.cancellation.workers = self.workers
        self._has_exited, self._task = False, asyncio.current_task()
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
        self._task, blocks = None, self.workers.unfinished(HoldingBlock)
        for block in blocks:
            block.forget_ended_host()
        # Another task can still leave the block, as with an exit stack that is closed at shutdown.
        if holding_blocks(self.workers):
            self.loop.call_later(DROPPED_LOOK_S, self._on_task_done)
        elif not all(block.has_left for block in blocks):
            log.error(DROPPED, self._name)
            task = start_task(self.exit(BodyDied, BodyDied(), None))
            _abandoned.add(task)
            task.add_done_callback(_abandoned.discard)
