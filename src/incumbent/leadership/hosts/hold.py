"""The context managers of locks, semaphores, campaigns and memberships, as applications use them.

Whatever is held, the same rules apply:

- A context manager is entered once.
- A block lasts for as long as it can still be left, whichever thread or task leaves it.
- A block that would wait for an enclosing block is reported or, if it is reentrant, shares its lock.

`LoopHold` applies them on the cluster's own event loop, and `blocking.shared_hold.SharedHold` everywhere else.
"""

# ruff: noqa: SLF001  - nested blocks read each other's state

from __future__ import annotations

import asyncio
import sys
import weakref
from asyncio import events
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from contextvars import ContextVar
from types import FrameType, TracebackType
from typing import Any, Final, Generic, NamedTuple, Self, TypeAlias, TypeVar, cast

from incumbent.errors import InvalidInput, Unsupported
from incumbent.leadership.hosts.body import BodyDied
from incumbent.leadership.hosts.dropped_generators import collecting, is_in_generator
from incumbent.leadership.hosts.frames import (
    Presence,
    Tracked,
    is_on_stack,
    statement_frame,
    tracked_exit,
)
from incumbent.leadership.support.environment import log
from incumbent.leadership.term import Term
from incumbent.system.tasks import start_task

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
F = TypeVar("F", bound=Callable[..., Any])

NESTED_WARNING_S: Final = 5.0
"""How long a block waits silently for a lock that the code which started it holds."""
NESTING_FIX: Final = "don't nest these blocks, or create a lock with reentrant=True"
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


class Hold(Tracked, Generic[T_co]):
    """The context manager of a lock or a semaphore. It can be entered once.

    It works with ``async with``. If its cluster is from `incumbent.blocking.connect`, it also works with
    ``with``.
    """

    def __init__(self, request: HoldRequest) -> None:
        super().__init__()
        self._request = request
        self._unused = [None]  # `pop` is atomic, so only one thread can enter
        # Not the thread, because a pool's thread can enter a block in a generator and then serve somebody else.
        self._runner: tuple[asyncio.Task[Any] | None, FrameType | None] | None = None
        self._value: Any = None
        self._is_call = False
        self._presence = Presence()
        self._token = self._presence.token

    def __enter__(self) -> T_co:
        raise Unsupported(
            f"{self._request.name}: a cluster from incumbent.connect() needs `async with`; "
            "for blocking code, use incumbent.blocking.connect()"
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
        return self._runner is not None

    def _encloses_caller(self) -> bool:
        runner = self._runner
        return runner is not None and runner[0] is current_task() and is_on_stack(runner[1])

    def _outer(self, key: Key, *, may_wait: bool = False) -> tuple[Self | None, Self | None]:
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
        return None, running[-1] if request.waits and len(running) >= request.slots else None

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

    def _check_shared_term(self) -> None:
        cast(Term, self._value).check()

    @asynccontextmanager
    async def _warning_while_behind(self, manager: AbstractAsyncContextManager[T]) -> AsyncGenerator[T, None]:
        """Enter `manager` on the cluster's event loop, and log a warning if this block keeps it waiting."""

        def warn() -> None:
            if self._runs():
                log.warning(
                    "%s: waiting for %g s, because the code that started this task or call holds it. If that code "
                    "waits for the result, this is a deadlock: lock only once, in the outer function",
                    self._request.name,
                    NESTED_WARNING_S,
                )

        async with AsyncExitStack() as stack:
            timer = asyncio.get_running_loop().call_later(NESTED_WARNING_S, warn)
            try:
                value = await stack.enter_async_context(manager)
            finally:
                timer.cancel()
            yield value


def _running(references: References) -> References:
    return tuple([each for each in references if (hold := each()) and hold._runs()])


def as_call(hold: Hold[T]) -> Hold[T]:
    """Mark the block around a call of a `locked` function."""
    hold._is_call = True
    return hold


def extend_to_thread(hold: Hold[Any]) -> None:
    """Count all later code of this thread as nested in a block that outlives the call which entered it."""
    frame = sys._getframe()
    while frame.f_back is not None:
        frame = frame.f_back
    hold._runner = (current_task(), frame)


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
        self._user: _LoopUser | None = None

    def __call__(self, function: F) -> F:
        """Decorate an async function, if the underlying context manager can."""
        return cast(F, cast(Any, self._manager)(function))

    async def __aenter__(self) -> T_co:
        self._use()
        caller = sys._getframe(1)
        frame = statement_frame(caller, self._running_statement())
        shared, ahead = self._outer(self._key, may_wait=True)  # the caller may have set a timeout
        if shared is not None and shared._user is not None:
            shared._check_shared_term()
            value, manager, users = shared._value, shared._user.manager, shared._user.users
        else:
            manager = self._manager if ahead is None else ahead._warning_while_behind(self._manager)
            if is_in_generator(caller):
                manager = collecting(manager)
            value, users = await manager.__aenter__(), set()
        self._user = _LoopUser(self, self._request.name, manager, users)
        if value is not None or self._request.waits:
            self._began(self._key, value, frame)
        return cast(T_co, value)

    @tracked_exit
    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        user, self._user, self._runner = self._user, None, None
        if user is None:
            return
        if not user.leave():
            if exc is None:
                self._check_shared_term()
            return
        leaving = user.manager.__aexit__(exc_type, exc, traceback)
        loop = user.task.get_loop()
        if events._get_running_loop() in (loop, None):
            await leaving
        else:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(leaving, loop))


_abandoned: Final = set[asyncio.Task[None]]()


class _LoopUser:
    """One of the blocks that share an acquisition. It releases that if the application drops the block."""

    __slots__ = ("_hold", "_name", "manager", "task", "users")

    def __init__(
        self, hold: Hold[Any], name: str, manager: AbstractAsyncContextManager[Any], users: set[_LoopUser]
    ) -> None:
        self._hold, self._name = hold._presence, name
        self.manager, self.users = manager, users
        task = asyncio.current_task()
        assert task is not None
        self.task = task
        users.add(self)
        task.add_done_callback(self._on_task_done)

    def leave(self) -> bool:
        """Return whether this was the last block."""
        self.task.remove_done_callback(self._on_task_done)
        self.users.discard(self)
        return not self.users

    def _on_task_done(self, _: object = None) -> None:
        if self not in self.users:
            return
        loop = self.task.get_loop()
        # Another task can still leave the block, as with an exit stack that is closed at shutdown.
        if self._hold:
            loop.call_later(DROPPED_LOOK_S, self._on_task_done)
        elif self.leave():
            log.error("%s: a block was dropped without being left, so it is released", self._name)
            task = start_task(self._release())
            _abandoned.add(task)
            task.add_done_callback(_abandoned.discard)

    async def _release(self) -> None:
        await self.manager.__aexit__(BodyDied, BodyDied(), None)
