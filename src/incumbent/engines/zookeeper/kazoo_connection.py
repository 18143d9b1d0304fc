"""Use kazoo's client from asyncio, for reads, watches, and writes that belong to no session of ours.

kazoo calls back from its own threads. Each call is passed on to the event loop, and nothing here waits for a thread. kazoo's own session
owns no member, so it does not matter that kazoo opens a new one when it ends.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from kazoo import exceptions as kazoo_errors
from kazoo.client import KazooClient, KazooState, KeeperState
from kazoo.protocol.states import EventType, WatchedEvent

from incumbent.engines.zookeeper import wire
from incumbent.engines.zookeeper.kazoo_client import new_client
from incumbent.engines.zookeeper.refusals import refusal
from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.errors import (
    EngineUnavailable,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    Unsupported,
    WatchLost,
)
from incumbent.ports import report_retry
from incumbent.system.unmocked import daemon_thread
from incumbent.text import get_logger

SESSION_S: Final = 4.0
"""Timeout of kazoo's own session. kazoo notices a server that hangs within this time."""
REQUESTS_MAX: Final = 4096
"""Requests under way at one time. Further ones are refused."""
WATCHES_MAX: Final = 65536
STALE_WATCHES_MAX: Final = 4096
"""Watched paths that nobody waits for. kazoo and the server keep them until the node changes or the connection ends."""
STOP_TIMEOUT_S: Final = 1.0

Start = Callable[[KazooClient], Any]
"""Passes a request to kazoo and returns its IAsyncResult."""

_LOST: Final = (
    kazoo_errors.ConnectionLoss,
    kazoo_errors.ConnectionClosedError,
    kazoo_errors.SessionExpiredError,
    kazoo_errors.SessionMovedError,
    kazoo_errors.OperationTimeoutError,
)
_REFUSED: Final = (NotAllowed, Unsupported, Overloaded)
"""Refusals that concern all requests. Nothing was done."""

log: Final = get_logger("incumbent.zookeeper")


class KazooConnection:
    """Usable in the event loop that created it."""

    def __init__(self, settings: ZooKeeperSettings) -> None:
        self._loop = asyncio.get_running_loop()
        self._up = asyncio.Event()
        self._closed = False
        self._connection = 0  # number of the connection, raised by kazoo's thread
        self.losses = 0  # of connections that this process didn't close
        self._in_flight = 0
        self._latest: Any = None  # kazoo's result for the latest request
        self._silent_since_s = 0.0  # also set by kazoo's thread, so a blocked event loop is no silence
        self._silence_s = min(SESSION_S, settings.timeout_s / 2)
        self._callbacks: dict[str, WatchCallback] = {}
        self._watchers = set[PathWatcher]()
        self._settings = settings
        self._replacing = False
        self._login = settings.current_login()
        self._new_client()
        self.connect()

    def _new_client(self) -> None:
        self._client = client = new_client(self._settings, self._login, SESSION_S)
        self._has_failed = False  # the next request replaces a client that has failed
        client.add_listener(partial(self._on_state, client))

    def connect(self) -> None:
        try:
            self._client.start_async()
        except (OSError, RuntimeError) as error:  # the process has run out of descriptors or threads
            self._fail(error)

    def _fail(self, error: Exception | None) -> None:
        self._has_failed, self._client.handler.problem = True, str(error)

    def disconnect(self) -> None:
        """Stop the client, and prepare a new one for `connect`. All watches are lost."""
        former, self._replacing = self._client, False
        self._connection += 1
        self._on_lost()
        self._callbacks.clear()
        self._new_client()
        try:
            daemon_thread("incumbent-kazoo-stop", partial(self._stop, former, asyncio.Event())).start()
        except RuntimeError as error:
            log.warning("an unused connection to ZooKeeper may stay open: %s", error)

    def _replace_client(self) -> None:
        """Connect again with a new client, once the requests in flight are answered. All watches are lost."""
        if self._closed:
            return
        self._replacing = True
        self._up.clear()
        if not self._in_flight or self._has_failed:
            self.disconnect()
            self.connect()

    def _reconnect_if_silent(self) -> None:
        """kazoo pings only an idle connection, so it would keep a dead one for as long as requests keep coming.

        The client stays: only within one session is a lost request done before a later one, or never.
        """
        if (
            self._up.is_set()
            and self._is_waiting
            and time.monotonic() - self._silent_since_s > self._silence_s
        ):
            self._up.clear()
            self._client.handler.reconnect = True
            self._client.exists_async("/")  # wakes kazoo's thread

    @property
    def _is_waiting(self) -> bool:
        return self._latest is not None and not self._latest.ready() and not self._closed

    async def ask(
        self, *starts: Start, writes: bool, timeout: float, denials: bool = False
    ) -> tuple[list[Any], int]:
        """Send requests, which ZooKeeper does in this order, and wait for all answers.

        Returns the results, and the server's latest zxid (0: not known). When ZooKeeper refuses one request, its exception, such as
        NoNodeError, stands in the place of the result. With `denials`, so does NoAuthError.

        Raises EngineUnavailable when it was not sent, or not answered with `writes` False; OutcomeUnknown when it was sent and not
        answered; NotAllowed, Overloaded.
        """
        began_s = self._loop.time()
        if (login := self._settings.current_login()) != self._login or self._has_failed:
            self._login = login
            self._replace_client()
        self._reconnect_if_silent()
        if not self._up.is_set():
            report_retry(self._unavailable("not connected to any ZooKeeper server"))
        try:
            async with asyncio.timeout(timeout):
                while not self._up.is_set():
                    await self._up.wait()
        except TimeoutError:
            raise self._unavailable(f"ZooKeeper was not reached within {timeout:.1f} s") from None
        timeout = max(0.0, timeout - (self._loop.time() - began_s))
        if self._closed:
            raise EngineUnavailable("this engine is closed")
        if self._in_flight + len(starts) > REQUESTS_MAX:
            raise Overloaded(f"{REQUESTS_MAX} requests are in flight to ZooKeeper")
        connection = self._connection
        waiting = [self._begin(start) for start in starts]
        _, late = await asyncio.wait(waiting, timeout=timeout)
        zxid = int(self._client.last_zxid or 0)  # read before the number of the connection is compared
        if connection != self._connection:
            zxid = 0
        lost: Exception | None = TimeoutError(f"no response within {timeout:.1f} s") if late else None
        results = [None if future in late else future.result() for future in waiting]
        for result in results:
            if isinstance(result, kazoo_errors.ZookeeperError) and not isinstance(result, _LOST):
                refused = refusal(result.code)
                if isinstance(refused, _REFUSED) and not (denials and result.code == wire.NO_AUTH):
                    raise refused from result
            elif isinstance(result, Exception):  # also for a skipped or malformed response
                lost = result
        if lost is None:
            return results, zxid
        if writes:
            raise OutcomeUnknown(
                f"the connection to ZooKeeper was lost before it responded: {lost!r}"
            ) from lost
        raise EngineUnavailable(
            f"the connection to ZooKeeper was lost before it responded: {lost!r}"
        ) from lost

    def _unavailable(self, text: str) -> EngineUnavailable:
        problem = self._client.handler.problem
        return EngineUnavailable(f"{text}: {problem}" if problem else text)

    def send(self, start: Start, then: Callable[[Any], None]) -> None:
        """Send a request without waiting, and pass its result or exception to `then`. Does nothing unless connected."""
        if self._up.is_set() and not self._closed and self._in_flight < REQUESTS_MAX:
            self._begin(start).add_done_callback(lambda done: then(done.result()))

    def _begin(self, start: Start) -> asyncio.Future[Any]:
        """The future's result is the answer or kazoo's exception. Awaiting it never raises."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self._in_flight += 1

        def arrived(result: Any) -> None:
            self._in_flight -= 1
            if not future.done():
                future.set_result(result)
            if self._replacing:
                self._replace_client()

        def on_thread(answer: Any) -> None:
            self._silent_since_s = time.monotonic()
            self._hand(arrived, answer.value if answer.exception is None else answer.exception)

        if not self._is_waiting:
            self._silent_since_s = time.monotonic()
        self._latest = start(self._client)
        self._latest.rawlink(on_thread)
        return future

    # --- watches --------------------------------------------------------------------------------------------------

    def watcher(self, *paths: str) -> PathWatcher:
        """Wakes when one of the nodes changes. The caller must close it."""
        if len(self._watchers) >= WATCHES_MAX:
            raise Overloaded(f"the limit of {WATCHES_MAX} open watches has been reached")
        watcher = PathWatcher(self, paths)
        self._watchers.add(watcher)
        for path in paths:
            self.callback(path).watchers.add(watcher)
        if self._closed or not self._up.is_set():
            watcher.lose()
        return watcher

    def callback(self, path: str) -> WatchCallback:
        """The function that kazoo calls for changes of a path. Each path has one: kazoo would keep all that it is given."""
        if path not in self._callbacks:
            self._callbacks[path] = WatchCallback(self, path)
        return self._callbacks[path]

    def changed(self, path: str, event: str = EventType.CHANGED) -> None:
        callback = self._callbacks.get(path)
        if callback is None:
            return
        for watcher in callback.watchers:
            watcher.wake()
            if event == EventType.DELETED:
                watcher.deleted.add(path)
        if not callback.watchers:
            del self._callbacks[path]  # kazoo called it, and holds it no longer

    def forget(self, watcher: PathWatcher) -> None:
        self._watchers.discard(watcher)
        for path in watcher.paths:
            callback = self._callbacks.get(path)
            if callback is not None:
                callback.watchers.discard(watcher)
        # Scales with the open watches, because all of them have to start again.
        if len(self._callbacks) > STALE_WATCHES_MAX + 4 * len(self._watchers):
            self._replace_client()

    # --- state ----------------------------------------------------------------------------------------------------

    def _on_state(self, client: KazooClient, state: str) -> None:
        """Called on kazoo's thread."""
        if client is not self._client:
            return
        self._connection += 1
        if state != KazooState.CONNECTED:
            # A server refuses a client that has seen a higher zxid. After a restore from a backup that would be for ever. `history`
            # detects restores, and reads that must be fresh follow a commit, so the check is not needed.
            client.last_zxid = 0
        self._hand(self._see_state, client, state, client.client_state)

    def _see_state(self, client: KazooClient, state: str, cause: str) -> None:
        if client is not self._client:
            return
        if cause == KeeperState.AUTH_FAILED:
            self._fail(refusal(wire.AUTH_FAILED))
        if state != KazooState.CONNECTED:
            self.losses += 1
            self._on_lost()
        elif not self._replacing:
            self._up.set()

    def _on_lost(self) -> None:
        if not self._closed:
            self._up.clear()
        for watcher in self._watchers:
            watcher.lose()

    def _hand(self, call: Callable[..., None], *arguments: Any) -> None:
        with contextlib.suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(call, *arguments)

    async def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._up.set()  # wakes requests that wait for a connection: they find the engine closed
        for watcher in self._watchers:
            watcher.lose()
        stopped = asyncio.Event()
        daemon_thread("incumbent-kazoo-stop", partial(self._stop, self._client, stopped)).start()
        try:
            async with asyncio.timeout(STOP_TIMEOUT_S):
                await stopped.wait()
        except TimeoutError:
            log.info("ZooKeeper is not responding; kazoo's session will end when it times out")

    def _stop(self, client: KazooClient, stopped: asyncio.Event) -> None:
        """Runs in a thread, because kazoo waits up to ten seconds for a server that hangs."""
        try:
            client.stop()
            client.close()
        except Exception as error:  # kazoo has no common base class; its connection is given up anyway
            log.info("kazoo did not stop: %r", error)
        self._hand(stopped.set)


class WatchCallback:
    """Called on kazoo's thread, once for each request that it was given with."""

    def __init__(self, kazoo: KazooConnection, path: str) -> None:
        self.watchers = set[PathWatcher]()
        self._kazoo = kazoo
        self._path = path

    def __call__(self, event: WatchedEvent) -> None:
        self._kazoo._hand(self._kazoo.changed, self._path, event.type)  # noqa: SLF001  - both are one mechanism


class PathWatcher:
    """Waits until one of its paths has changed since the last `arm`, or the connection is lost."""

    def __init__(self, kazoo: KazooConnection, paths: Sequence[str]) -> None:
        self.paths = paths
        self.deleted = set[str]()
        self._kazoo = kazoo
        self._news = asyncio.Event()
        self._lost = False

    def arm(self) -> None:
        """Count changes from here on. To be called before the nodes are read."""
        self._news.clear()
        if self._lost:
            self._news.set()

    @property
    def has_news(self) -> bool:
        return self._news.is_set()

    async def changed(self) -> None:
        """Raises WatchLost."""
        await self._news.wait()
        self.check()

    def check(self) -> None:
        """Raises WatchLost."""
        if self._lost:
            raise WatchLost("the connection to ZooKeeper was lost: read again")

    def wake(self) -> None:
        self._news.set()

    def lose(self) -> None:
        self._lost = True
        self._news.set()

    def close(self) -> None:
        self._kazoo.forget(self)
