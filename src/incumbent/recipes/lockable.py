"""The ways to take a lock or a semaphore's slot.

``with lock:`` and `acquire` enter a new `Hold` each time, and only have to find the right one again at the release.
"""

# ruff: noqa: SLF001  - this layer reads the state of its holds
# ruff: noqa: FBT001, FBT002  - the signature of `threading.Lock.acquire`

from __future__ import annotations

import math
import os
import threading
import weakref
from asyncio import events
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, NoReturn, TypeVar, cast

from incumbent.durations import Duration
from incumbent.errors import LeadershipLost, LockTaken, Unsupported
from incumbent.leadership.blocking.blocking import Cluster as BlockingCluster
from incumbent.leadership.blocking.blocking import connection_of
from incumbent.leadership.blocking.remote import Remote, TimedBlock
from incumbent.leadership.campaign.timed_wait import TimedWait
from incumbent.leadership.connect import Cluster
from incumbent.leadership.homes import home_of
from incumbent.leadership.hosts.body import body_in
from incumbent.leadership.hosts.frames import Presence, delegate_statement, tracked_exit
from incumbent.leadership.hosts.hold import Hold, HoldRequest, current_task, extend_to_thread
from incumbent.leadership.hosts.near_misses import warn_of_unstable_name
from incumbent.leadership.support.environment import log
from incumbent.recipes.open_transaction import transaction_check

T = TypeVar("T")


class AssignableProperty(cached_property[T]):
    """Computed on every access, unless a subclass has set an attribute of the same name."""

    if not TYPE_CHECKING:  # keeps the overloads of the base class

        def __get__(self, instance: object, owner: type | None = None) -> Any:
            return self if instance is None else self.func(instance)


class HeldBy(NamedTuple):
    pid: int
    hold: weakref.ref[Hold[Any]]
    caller: weakref.ref[Any]  # a task or thread
    # None if a ``with`` statement keeps it, which may be in a generator that gets dropped.
    kept: Hold[Any] | None


class Lockable(Generic[T]):
    """The methods that locks and semaphores share. Any number of threads and tasks can use one object."""

    _is_blocking = False  # whether it needs a blocking cluster

    def __init__(
        self,
        cluster: Cluster | BlockingCluster,
        name: str,
        make: Callable[[Cluster], Any],
        request: HoldRequest,
        *,
        block: Callable[[Any], AbstractAsyncContextManager[T]],
        try_block: TimedBlock[Any, T],
    ) -> None:
        if self._is_blocking:
            self._connection = connection_of(cluster)
        self._home = home_of(cluster, make, partial(transaction_check, name))
        warn_of_unstable_name(name)
        self.name, self._request, self._block, self._try_block = name, request, block, try_block
        # Not weak keys, which the garbage collector clears before a finalizer can release.
        self._held_by: dict[Presence, HeldBy] = {}

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_held_by": {}}  # a copy holds nothing

    def hold(self, timeout: Duration | None = None) -> Hold[T]:
        """Wait for the lock or a slot, and hold it during the block: ``with lock.hold(timeout=5) as term:``.

        ``with lock:`` is short for ``with lock.hold():``, and both work with ``async with``, which a loss
        cancels. In a plain ``with``, the block is not cancelled, so call ``term.check()`` before each action.

        Args:
            timeout: How long to wait for other holders. The default is to wait forever, also during an outage.
                Except on a `Client`, a dead holder can extend the wait: see `incumbent.Election.try_campaign`.

        Raises:
            LockTaken: It was still taken after `timeout`. The block didn't run.
            EngineUnavailable: There is a `timeout` and the engine is unreachable, or the cluster was closed.
            RetryLater: On a `Client`, a holder that is probably dead or a promotion was in the way after `timeout`.
            LeadershipLost: It was lost before the block ended.
            InvalidInput: The caller would wait for itself, or the semaphore has another number of slots.
        """
        if timeout is None:
            return self._home.hold(self._request, self._block)
        wait = TimedWait(timeout, taken_error=partial(LockTaken, self.name))
        return cast("Hold[T]", self._home.try_hold(self._request, self._try_block, wait))

    def try_hold(self, timeout: Duration, *, raise_on_outage: bool = False) -> Hold[T | None]:
        """Like `hold`, but **the block also runs if the timeout expires**, with None instead of a term or slot.

        Args:
            timeout: How long to wait. With 0, it is acquired only if it is free.
            raise_on_outage: Raise during an outage, instead of returning None.

        Raises:
            EngineUnavailable: The engine is unreachable, and `timeout` is 0 or `raise_on_outage` is set.
            InvalidInput: `timeout` is negative.
        """
        wait = TimedWait(timeout, raise_on_outage=raise_on_outage)
        return self._home.try_hold(self._request, self._try_block, wait)

    def _hold_unless_taken(self) -> Hold[T | None]:
        """Like ``try_hold(0)``, but even a `Client` waits for a dead holder, because the caller would not retry."""
        wait = TimedWait(0, outlasts_dead=True)
        return self._home.try_hold(self._request, self._try_block, wait)

    def acquire(self, blocking: bool = True, timeout: Duration | None = -1) -> bool:
        """Acquire it as with `threading.Lock`, and hold it until `release` is called or the process ends.

        Nothing is interrupted if it is lost, so call ``check()`` on its term before each action.

        Args:
            blocking: Pass False to return immediately if it is taken.
            timeout: How long to wait. With -1 or None, this waits forever, also during an outage.

        Returns:
            True, or False if somebody else still has it.

        Raises:
            EngineUnavailable: The wait is limited, and the engine is unreachable.
            Unsupported: It was called in async code, or the cluster is from `incumbent.connect`.
            ValueError: `timeout` is negative, or is combined with ``blocking=False``.
        """
        if events._get_running_loop() is not None or not isinstance(self._home, Remote):
            raise self._needs_await("acquire")
        hold = self._detached(blocking, timeout)
        try:
            hold.__enter__()
            self._record(hold, _caller(), kept=True)
        except LockTaken:
            return False
        except BaseException as error:  # a signal handler can raise after the hold was entered
            self._held_by.pop(hold._presence, None)
            hold.__exit__(type(error), error, None)
            raise
        return True

    def release(self, held: T | None = None) -> None:
        """Release what this thread or task holds, or otherwise what another one got from `acquire`.

        Args:
            held: The term or slot to release. Pass it if another thread or task has acquired it.

        Raises:
            LeadershipLost: It was lost before this call.
            RuntimeError: This object holds nothing that the caller can release.
            Unsupported: The cluster is from `incumbent.connect`.
        """
        if not isinstance(self._home, Remote):
            raise self._needs_await("release")
        self._take(self._releasable(_caller(), held)).__exit__(None, None, None)

    def acquire_async(
        self, blocking: bool = True, timeout: Duration | None = -1
    ) -> Coroutine[Any, Any, bool]:
        """`acquire` for async code, on either kind of cluster. Unlike with ``async with``, a loss cancels no task."""
        caller = self._async_caller("acquire")

        async def acquire_async() -> bool:
            hold = self._detached(blocking, timeout)
            try:
                await hold.__aenter__()
            except LockTaken:
                return False
            self._record(hold, caller, kept=True)
            return True

        return MustBeAwaited(acquire_async())

    def release_async(self, held: T | None = None) -> Coroutine[Any, Any, None]:
        """`release` for async code, on either kind of cluster."""
        caller = self._async_caller("release")

        async def release_async() -> None:
            await self._take(self._releasable(caller, held)).__aexit__(None, None, None)

        return release_async()

    def __enter__(self) -> T:
        hold = self.hold()
        kept = not delegate_statement(self, hold)
        value = hold.__enter__()
        self._record(hold, _caller(), kept=kept)
        return value

    @tracked_exit
    def __exit__(self, *exception: Any, hold: Hold[T] | None = None) -> None:
        self._ending(hold).__exit__(*exception)

    async def __aenter__(self) -> T:
        hold = self.hold()
        # An override may have awaited, and the latest statement of this thread is then another task's.
        kept = type(self).__aenter__ is not Lockable.__aenter__ or not delegate_statement(self, hold)
        value = await hold.__aenter__()
        self._record(hold, _caller(), kept=kept)
        return value

    @tracked_exit
    async def __aexit__(self, *exception: Any, hold: Hold[T] | None = None) -> None:
        await self._ending(hold).__aexit__(*exception)

    async def _release_own(self) -> None:
        """A task that closes the cluster can't wait for its own release."""
        for hold in self._own(_caller()):
            if hold._is_detached:
                with suppress(LeadershipLost):
                    await hold.__aexit__(None, None, None)
        if any(hold._is_detached and hold._runs() for hold in self._holds()):
            log.warning("%s: closing the cluster waits for a call of release()", self.name)

    def _needs_await(self, verb: str) -> Unsupported:
        return Unsupported(
            f"{self.name}: {verb}() is for blocking code on a Client or a cluster from incumbent.blocking.connect(); "
            f"on an event loop, use `await lock.{verb}_async()` or a block"
        )

    def _async_caller(self, verb: str) -> object:
        """This runs before the coroutine, which `asyncio.wait_for` or `asyncio.shield` may give another task."""
        if events._get_running_loop() is None:
            raise Unsupported(f"{self.name}: {verb}_async() needs asyncio; in blocking code, call {verb}()")
        return _caller()

    def _detached(self, blocking: bool | None, timeout: Duration | None) -> Hold[T]:
        if blocking not in (True, False, None):  # filelock and tooz take the timeout here
            raise ValueError(f"blocking: is {blocking!r}; pass True or False, and a time limit as timeout=")
        timeout = None if timeout in (-1, math.inf) else timeout
        waits = blocking or blocking is None  # redis-py's default
        if timeout is not None and (not waits or (isinstance(timeout, (int, float)) and timeout < 0)):
            raise ValueError(f"timeout: is {timeout!r}; pass -1, or at least 0 together with blocking=True")
        hold = self.hold(timeout if waits else 0)
        hold._is_detached = True
        return hold

    def _record(self, hold: Hold[T], caller: object, *, kept: bool) -> None:
        if hold._is_detached:
            hold._block.detach()
            if (body := body_in(hold._value)) is not None:
                body.before_close = self._release_own
            if self._request.reentrant:
                extend_to_thread(hold)
        earlier = self._holds()  # always, because this also forgets the ended ones
        if hold._is_detached and any(each._is_detached and not _is_valid(each) for each in earlier):
            log.warning(
                "%s: an earlier acquisition was lost but not released, so release() may confuse it with this "
                "one; release each of them, and pass its term or slot",
                self.name,
            )
        self._held_by[hold._presence] = HeldBy(
            os.getpid(), weakref.ref(hold), weakref.ref(caller), hold if kept else None
        )

    def _holds(self) -> dict[Hold[T], HeldBy]:
        """Return this process's holds, oldest first, and forget statements that ended without their exit method."""
        holds = {}
        for key, by in self._held_by.copy().items():
            if (hold := by.kept or by.hold()) is None or (by.kept is None and not hold._runs()):
                self._held_by.pop(key, None)
            elif by.pid == os.getpid():
                holds[hold] = by
        return holds

    def _own(self, caller: object) -> list[Hold[T]]:
        return [hold for hold, by in reversed(self._holds().items()) if by.caller() is caller]

    def _releasable(self, caller: object, held: T | None = None) -> list[Hold[T]]:
        own, acquired = self._own(caller), [hold for hold in self._holds() if hold._is_detached]
        if held is not None:
            return [hold for hold in own + acquired if hold._value is held]
        return (
            [hold for hold in own if hold._is_detached]
            or own
            or ([] if self._request.reentrant else acquired)
        )

    def _current(self) -> T | None:
        return next((hold._value for hold in self._own(_caller()) or self._releasable(_caller())), None)

    def _ending(self, hold: Hold[T] | None) -> Hold[T]:
        """Return the hold that an exit method leaves. Only a ``with`` statement passes its own."""
        if hold is not None and hold._runner is not None:
            self._held_by.pop(hold._presence, None)
            return hold
        own = self._own(_caller())
        if hold is not None:  # the block has released it, and may have acquired it again
            return self._take(own)
        kept = [by.kept for by in self._held_by.copy().values() if by.kept is not None]
        return self._take([each for each in own if each in kept] or kept)

    def _take(self, holds: list[Hold[T]]) -> Hold[T]:
        # Lost ones come first, because ending a valid one by mistake would allow two holders.
        for hold in sorted(holds, key=_is_valid):
            if self._held_by.pop(hold._presence, None) is not None:  # another thread can be faster
                return hold
        raise RuntimeError(
            f"{self.name}: nothing to release; release once for each successful acquire, on the same object and "
            "in the same process"
        )


def _is_valid(hold: Hold[Any]) -> bool:
    return bool(getattr(hold._value, "term", hold._value).is_valid)


def _caller() -> object:
    return current_task() or threading.current_thread()


class MustBeAwaited(Coroutine[Any, Any, bool]):
    """A plain coroutine is true, so ``if lock.acquire_async():`` would look like success."""

    def __init__(self, coroutine: Coroutine[Any, Any, bool]) -> None:
        self._coroutine = coroutine

    def __bool__(self) -> NoReturn:
        self.close()
        raise Unsupported("acquire_async() was not awaited, so nothing is held; add `await`")

    def __await__(self) -> Generator[Any, None, bool]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()
