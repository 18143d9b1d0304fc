"""Blocks of a blocking cluster: in any thread, or on any event loop of the application.

A task on the portal's event loop enters the real context manager, and leaves it when the application's block has
ended or can no longer be left. If the term ends first, that task waits for the block, and cancels it if it is async.
"""

# ruff: noqa: SLF001  - nested blocks read each other's state

from __future__ import annotations

import asyncio
import sys
from asyncio import events
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from types import TracebackType
from typing import Any, Final, TypeVar, cast

from incumbent.errors import Unsupported
from incumbent.leadership.blocking.connection import Connection
from incumbent.leadership.hosts.body import BlockFailed, BodyDied, error_of
from incumbent.leadership.hosts.cancellation import Cancellation
from incumbent.leadership.hosts.dropped_generators import collecting, is_in_generator
from incumbent.leadership.hosts.frames import Presence, statement_frame, tracked_exit
from incumbent.leadership.hosts.hold import Hold, HoldRequest, Key, current_task
from incumbent.leadership.support.environment import log
from incumbent.leadership.term import Term, body_of
from incumbent.system import native
from incumbent.system.portal import Job, Outlasted, Portal

T_co = TypeVar("T_co", covariant=True)
GENERATOR_WAIT_S: Final = 0.2
"""How long closing a generator waits for the release. The garbage collector can do that anywhere, for example in a
log handler for which the portal's thread then waits."""


class User:
    """One block of the application, as the portal sees it. It has no strong reference to the context manager."""

    def __init__(self, hold: Hold[Any], statement: Presence | None) -> None:
        self.has_left = False
        self.thread = native.ThreadOrGreenlet()
        self.loop = events._get_running_loop()
        self.task = current_task()
        self.is_async = self.marks_thread = False
        self._hold, self._statement = hold._presence, statement

    def can_leave(self) -> bool:
        if self.has_left:
            return False
        if self._statement is not None:
            return bool(self._statement)
        # Programs call `hold().__enter__()` to hold a lock for the rest of a thread or task, so that counts too.
        if self.is_async and self.task is not None:
            return bool(self._hold) if self.task.done() else not self.task.get_loop().is_closed()
        return bool(self._hold) or self.thread.is_alive


class Block(Job[None]):
    """One acquisition. It has several users if a lock is reentered."""

    def __init__(
        self, portal: Portal, name: str, make: Callable[[], AbstractAsyncContextManager[Any]], user: User
    ) -> None:
        super().__init__(portal, partial(self._hold, make))
        self.name = name
        self.users = [user]
        self.failed = False  # whether the last block to end raised
        self.error: str | None = None
        self.cancellation: Cancellation | None = None  # while an async block runs
        self.entered: tuple[Any] | None = None
        self.outlasted = Outlasted(portal, partial(_can_leave, self.users))

    async def _hold(self, make: Callable[[], AbstractAsyncContextManager[Any]]) -> None:
        async with make() as value:
            self.entered = (value,)
            self.notify()
            await self.outlasted.wait()
            if self.users[0].marks_thread:
                body_of(value).unmark()  # its thread may have been interrupted before it could
            if not all(user.has_left for user in self.users):
                log.error("%s: a block was dropped without being left, so it is released", self.name)
                raise BodyDied
            if self.failed:
                raise BlockFailed(self.error)
            if self.outlasted.cancelled:
                raise asyncio.CancelledError


def _can_leave(users: list[User]) -> bool:
    return any(map(User.can_leave, tuple(users)))


def blocks_of(portal: Portal) -> list[Block]:
    return [job for job in tuple(portal.jobs) if isinstance(job, Block)]


class SharedHold(Hold[T_co]):
    """`make` returns the real context manager, and is called on the portal's event loop.

    `before_block` is called when a blocking block is entered, and its result, if any, after the release. With
    `marks_thread`, the value is a `Term`, and ``on_stuck="raise"`` applies to the thread that enters.
    """

    def __init__(
        self,
        connection: Callable[[], Connection],
        request: HoldRequest,
        make: Callable[[Connection], AbstractAsyncContextManager[T_co]],
        *,
        before_block: Callable[[], Callable[[], None] | None] | None = None,
        marks_thread: bool = False,
    ) -> None:
        super().__init__(request)
        self._connection, self._make = connection, make
        self._before_block, self._after_block = before_block, cast("Callable[[], None] | None", None)
        self._marks_thread = marks_thread
        self._held: tuple[Block, User] | None = None

    def __enter__(self) -> T_co:
        self._use()
        caller, statement = sys._getframe(1), self._running_statement()
        user = User(self, statement)
        try:
            key, block = self._request_block(user, in_generator=is_in_generator(caller))
            block.wait(lambda: block.entered)
            value = self._entered_value(block)
            if value is not None or self._request.waits:
                self._began(key, value, statement_frame(caller, statement))
                if self._before_block is not None and block.users[0] is user:
                    self._after_block = self._before_block()
                if self._marks_thread:
                    user.marks_thread = True
                    cast(Term, value).in_this_thread().__enter__()
            return value
        except BaseException as error:
            if block_to_end := self._leave(error):
                block_to_end.cancel_and_wait()
            raise

    @tracked_exit
    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if self._marks_thread and self._value is not None:
                self._value.in_this_thread().__exit__()
        finally:
            block = self._leave(exc)
        if block is None or block.portal.thread.is_current:
            return
        block.wait(timeout_s=GENERATOR_WAIT_S if isinstance(exc, GeneratorExit) else None)
        if self._after_block is not None:
            self._after_block()
        if exc is None:
            _raise_if_lost(block)

    async def __aenter__(self) -> T_co:
        self._use()
        caller = sys._getframe(1)
        frame, user = statement_frame(caller, self._running_statement()), User(self, None)
        user.is_async = True
        try:
            key, block = self._request_block(user, in_generator=is_in_generator(caller))
            await block.wait_async(lambda: block.entered)
            value = self._entered_value(block)
        except BaseException as error:
            if block_to_end := self._leave(error):
                block_to_end.cancel()
            raise
        if value is not None or self._request.waits:
            self._began(key, value, frame)
        if block.cancellation is None:
            block.cancellation = cancellation = Cancellation()
            block.outlasted.on_cancelled = interrupt = partial(_interrupt, block.users, cancellation)
            if block.outlasted.cancelled:
                interrupt()
        return value

    @tracked_exit
    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._held is not None and not _runs_async(self._held[0].users, besides=self._held[1]):
            cancellation, self._held[0].cancellation = self._held[0].cancellation, None
            if cancellation is not None and cancellation.withdraw(exc):
                exc = None
        block = self._leave(exc)
        # A coroutine that is being closed must not await, and its task may be gone.
        if block is None or (isinstance(exc, GeneratorExit) and events._get_running_loop() is None):
            return
        await block.wait_async()
        if exc is None:
            _raise_if_lost(block)

    def _runs(self) -> bool:
        held = self._held
        return held is not None and held[1].can_leave()

    def _request_block(self, user: User, *, in_generator: bool) -> tuple[Key, Block]:
        connection, request = self._connection(), self._request
        key = (id(connection), request.name)
        shared, ahead = self._outer(key)
        if shared is not None and (held := shared._held) is not None:
            block = held[0]
            self._held = block, user
            block.users[1:] = [*filter(User.can_leave, block.users[1:]), user]
            shared._check_shared_term()
            return key, block
        portal, real = connection.portal, self._make

        def make() -> AbstractAsyncContextManager[Any]:
            manager = real(connection) if ahead is None else ahead._warning_while_behind(real(connection))
            return collecting(manager) if in_generator else manager

        if user.loop is not None and not user.is_async and request.waits:
            self._check_not_blocking_holder(portal, user.loop)
        block = Block(portal, request.name, make, user)
        self._held = block, user
        block.start()
        return key, block

    def _check_not_blocking_holder(self, portal: Portal, loop: asyncio.AbstractEventLoop) -> None:
        name = self._request.name
        ahead = sum(
            block.name == name
            and block.entered != (None,)
            and any(user.loop is loop and user.can_leave() for user in tuple(block.users))
            for block in blocks_of(portal)
        )
        if ahead >= self._request.slots:
            raise Unsupported(
                f"{name}: waiting would block the event loop, on which another task holds it or is next; "
                "use `async with` in async code"
            )

    def _entered_value(self, block: Block) -> T_co:
        if block.entered is None:
            block.result()
            raise AssertionError("the block ended without being entered and without an error")
        (value,) = block.entered
        if isinstance(term := getattr(value, "term", value), Term):
            term.check()  # this thread or task may have been slow to wake up
        return cast(T_co, value)

    def _leave(self, error: BaseException | None) -> Block | None:
        """Record the end of this block. Return the acquisition if that now ends too."""
        if self._held is None:
            return None
        block, user = self._held
        block.failed, block.error, user.has_left = error is not None, error_of(error), True
        self._held = self._runner = None
        if block.portal.forked:
            return None
        if _can_leave(block.users):
            if error is None:
                self._check_shared_term()
            return None
        block.outlasted.changed()
        return block


def _raise_if_lost(block: Block) -> None:
    with suppress(BodyDied):  # another block that shared the lock was dropped
        block.result()


def _runs_async(users: list[User], besides: User | None = None) -> bool:
    return any(user.is_async and not user.has_left and user is not besides for user in users)


def _interrupt(users: list[User], cancellation: Cancellation) -> None:
    def send() -> None:
        if _runs_async(users):
            cancellation.send()

    with suppress(RuntimeError):  # the application's loop is closed
        cancellation.task.get_loop().call_soon_threadsafe(send)
