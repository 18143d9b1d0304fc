"""Gives the application access to an election or a recipe that lives on a blocking cluster's event loop.

The object is created again in each process, and each kind of call treats the first connection like any other outage.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from functools import partial, wraps
from typing import Any, Concatenate

from incumbent.leadership.blocking.connection import Connection
from incumbent.leadership.campaign.contest import no_answer
from incumbent.leadership.campaign.shutdown import DefaultSigterm
from incumbent.leadership.campaign.timed_wait import TimedWait
from incumbent.leadership.connect import Cluster
from incumbent.leadership.hosts.calling_thread import CallingThread
from incumbent.leadership.hosts.hold import HoldRequest
from incumbent.leadership.hosts.shared_hold import SharedHold
from incumbent.leadership.reports.leader import UNKNOWN, Unknown

type BeforeBlock = Callable[[], Callable[[], None] | None]
type TimedBlock[R, T] = Callable[[R, TimedWait], AbstractAsyncContextManager[T | None]]


class Remote[R]:
    """`make` creates the object. It is also called immediately, without connecting, so that invalid arguments raise here.

    See `SharedHold` for the other arguments.
    """

    def __init__(
        self,
        connection: Callable[[], Connection],
        make: Callable[[Cluster], R],
        *,
        before_block: BeforeBlock | None = None,
        marks_thread: bool = False,
        has_callbacks: bool = False,
    ) -> None:
        self.connection, self._make = connection, make
        self._shared: Callable[..., SharedHold[Any]] = partial(
            SharedHold,
            connection,
            before_block=before_block,
            marks_thread=marks_thread,
            has_callbacks=has_callbacks,
        )
        self._made: dict[Cluster, R] = {}
        here = connection()
        here.check_open()
        self.on(here.cluster or here.placeholder)

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_made": {}}

    @property
    def inner(self) -> R:
        """The object, which can't reach the engine before this process has connected."""
        connection = self.connection()
        return self.on(connection.cluster or connection.placeholder)

    def on(self, cluster: Cluster) -> R:
        """Return the object that belongs to this async cluster."""
        if cluster not in self._made:
            self._made.setdefault(cluster, self._make(cluster))
        return self._made[cluster]

    def call[T](self, method: Callable[[R], Awaitable[T]]) -> T:
        """Call a method that raises during an outage."""
        connection = self.connection()
        return connection.portal.call(partial(self._call, connection, method))

    async def call_async[T](self, method: Callable[[R], Awaitable[T]]) -> T:
        connection = self.connection()
        return await connection.portal.call_async(self._call(connection, method))

    async def _call[T](self, connection: Connection, method: Callable[[R], Awaitable[T]]) -> T:
        return await method(self.on(await connection.attempt()))

    async def connected(self) -> R:
        """On the application's event loop: wait during an outage, and return the object."""
        connection = self.connection()
        return self.on(await connection.portal.call_async(connection.wait()))

    def run[T](self, method: Callable[[R, CallingThread], Awaitable[T]]) -> T:
        """Call a method that waits during an outage, and that may run functions in this thread."""
        connection, here = self.connection(), CallingThread()

        async def there() -> T:
            return await method(self.on(await connection.wait()), here)

        with DefaultSigterm():
            return here.run(connection.portal, there)

    def read[T, U](self, read: Callable[[R], Awaitable[T]], unknown: U) -> T | U:
        """Call a method that returns `unknown` after `outage_s` without a response."""
        connection = self.connection()
        return connection.portal.call(self._read(connection, read, unknown))

    async def read_async[T, U](self, read: Callable[[R], Awaitable[T]], unknown: U) -> T | U:
        connection = self.connection()
        return await connection.portal.call_async(self._read(connection, read, unknown))

    async def _read[T, U](
        self, connection: Connection, read: Callable[[R], Awaitable[T]], unknown: U
    ) -> T | U:
        if connection.cluster is None and await connection.wait_for(connection.outage_s, "connect") is None:
            return unknown
        return await read(self.on(await connection.wait()))

    def each[T](self, follow: Callable[[R], AsyncGenerator[T]]) -> Generator[T]:
        """Yield from a method that waits during an outage."""
        connection = self.connection()

        async def there() -> AsyncGenerator[T]:
            async with aclosing(follow(self.on(await connection.wait()))) as items:
                async for item in items:
                    yield item

        yield from connection.portal.each(there())

    def each_or_unknown[T](self, follow: Callable[[R], AsyncGenerator[T]]) -> Generator[T | Unknown]:
        """Yield from a method that yields UNKNOWN after `outage_s` without a response."""
        connection = self.connection()
        yield from connection.portal.each(self.follow(connection, follow))

    async def follow[T](
        self, connection: Connection, follow: Callable[[R], AsyncGenerator[T]]
    ) -> AsyncGenerator[T | Unknown]:
        """The same, on the portal's event loop."""
        if connection.cluster is None and await connection.wait_for(connection.outage_s, "connect") is None:
            yield UNKNOWN
        async with aclosing(follow(self.on(await connection.wait()))) as items:
            async for item in items:
                yield item

    def hold[T](
        self, request: HoldRequest, block: Callable[[R], AbstractAsyncContextManager[T]], **options: Any
    ) -> SharedHold[T]:
        """Return the context manager for a block that waits during an outage. `options` are for `SharedHold`."""

        async def after_connecting(connection: Connection) -> AsyncGenerator[T]:
            async with block(self.on(await connection.wait())) as value:
                yield value

        def make(connection: Connection) -> AbstractAsyncContextManager[T]:
            if connection.cluster is None:
                return asynccontextmanager(after_connecting)(connection)  # too slow for every block
            return block(self.on(connection.cluster))

        return self._shared(request, make, **options)

    def try_hold[T](
        self, request: HoldRequest, block: TimedBlock[R, T], wait: TimedWait, **options: Any
    ) -> SharedHold[T | None]:
        """Return the context manager for a block with a timeout. Connecting uses up a part of that."""

        async def after_connecting(connection: Connection) -> AsyncGenerator[T | None]:
            used_s = await _connect_in_time(connection, request.name, wait)
            if used_s is None:
                yield None
                return
            inner = self.on(await connection.wait())
            async with block(inner, wait._replace(used_s=used_s)) as value:
                yield value

        began_s: float | None = None

        def make(connection: Connection) -> AbstractAsyncContextManager[T | None]:
            nonlocal began_s
            now_s = connection.status.now_s()
            if began_s is not None:  # the caller queues again
                return block(self.inner, wait.resumed(now_s - began_s))
            began_s = now_s
            if connection.cluster is None:
                return asynccontextmanager(after_connecting)(connection)
            return block(self.on(connection.cluster), wait)

        return self._shared(request._replace(waits=False), make, **options)


async def _connect_in_time(connection: Connection, name: str, wait: TimedWait) -> float | None:
    """Return how long the engine took to respond. If it was too slow, raise or return None, as the caller has chosen."""
    timeout_s = wait.timeout_s()
    if wait.raise_on_outage or timeout_s == 0:
        used_s = await connection.wait_for(timeout_s + connection.outage_s, name)
        if used_s is None:
            raise no_answer(connection.status, name)
        return used_s
    used_s = await connection.wait_for(timeout_s, name)
    if used_s is None or used_s >= timeout_s:
        return None
    return used_s


class BlockingWrapper[R]:
    """The base of the blocking classes whose methods only call an async one."""

    def __init__(self, remote: Remote[R]) -> None:
        self._remote = remote

    @property
    def portal(self) -> Any:
        """The portal to the event loop. Connects if necessary."""
        connection = self._remote.connection()
        connection.portal.call(connection.attempt())
        return connection.portal

    @property
    def inner(self) -> R:
        """The async object."""
        return self._remote.inner


def called[R, **P, T](
    method: Callable[Concatenate[R, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[BlockingWrapper[R], P], T]:
    """Make a method that waits for the result. It copies the signature and docstring, so they must be true for threads too."""

    @wraps(method)
    def here(wrapper: BlockingWrapper[R], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return wrapper._remote.call(lambda inner: method(inner, *args, **kwargs))  # noqa: SLF001

    return here
