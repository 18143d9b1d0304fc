"""Build a kazoo client that doesn't block its caller and keeps reconnecting.

Most of this runs on kazoo's thread. It is the only place that uses kazoo's private attributes.
"""

import atexit
import logging
import random
import socket
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from kazoo import exceptions as kazoo_errors
from kazoo.client import KazooClient, KazooState
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.retry import KazooRetry
from kazoo.security import CREATOR_ALL_ACL, OPEN_ACL_UNSAFE

from incumbent.engines.zookeeper.session_connection import fresh_xids
from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.errors import InvalidInput
from incumbent.net.resolver import POLL_S, host_name
from incumbent.system import native
from incumbent.system.unmocked import daemon_thread
from incumbent.text import get_logger

log: Final = get_logger("incumbent.zookeeper")
_kazoo_log: Final = get_logger("kazoo.client.incumbent")
_kazoo_log.addFilter(lambda record: record.levelno > logging.DEBUG)  # the others quote passwords in requests


def new_client(settings: ZooKeeperSettings, login: str | None, session_s: float) -> KazooClient:
    retry = KazooRetry(max_tries=-1, delay=0.05, max_delay=0.5, sleep_func=_sleep)
    # kazoo logs an unexpected response, and would then end its thread. Healthy servers cause that too: they skip the
    # response to a write if another server has attached the session late (ZOOKEEPER-710).
    retry.retry_exceptions = (Exception,)
    client = KazooClient(
        hosts=",".join(
            f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in settings.hosts
        ),
        timeout=session_s,
        logger=_kazoo_log,
        handler=_KazooHandler(settings, session_s),
        connection_retry=retry,
        default_acl=CREATOR_ALL_ACL if settings.login is not None else OPEN_ACL_UNSAFE,
        auth_data=[("digest", login)] if login is not None else None,
        use_ssl=settings.tls is not None,
    )
    connection = client._connection  # noqa: SLF001  - there are no public hooks
    connection._expand_client_hosts = partial(_resolve_all, settings.hosts)  # noqa: SLF001

    def renumber(state: str) -> None:
        """kazoo numbers each connection's requests from 1. `SessionConnection` explains why they must differ."""
        if state == KazooState.CONNECTED:
            connection._xid = next(fresh_xids())  # noqa: SLF001

    client.add_listener(renumber)
    return client


def _sleep(seconds: float) -> None:
    """kazoo binds `time.sleep` at import, which would block the event loop if gevent patches the process later."""
    time.sleep(seconds)


def _resolve_all(hosts: Sequence[tuple[str, int]]) -> list[tuple[str, str, int]]:
    """Replaces kazoo's lookups, on its thread. kazoo calls it again if there is no address that works."""
    for host, lookup, slow_s in [(host, *host_name(host).refresh()) for host, _ in hosts]:
        while not lookup.done() and time.monotonic() < slow_s:
            _sleep(POLL_S)
        if not host_name(host).addresses and (error := host_name(host).error):
            log.warning("cannot resolve %s: %s", host, error)
    found = [(host, address, port) for host, port in hosts for address in host_name(host).addresses]
    return random.sample(found, len(found))


class _KazooHandler(SequentialThreadingHandler):  # type: ignore[misc]  # kazoo has no types
    """Gives each server a part of the time for connecting. kazoo would spend all of it on the first silent server.

    It also lets the event loop end a connection, for which kazoo has no method.
    """

    sleep_func = staticmethod(_sleep)

    def __init__(self, settings: ZooKeeperSettings, session_s: float) -> None:
        super().__init__()
        self._connect_timeout_s = session_s / len(settings.hosts)
        self._tls = settings.tls
        self.reconnect = False
        """Makes kazoo's thread connect again, with the same session, when it next wakes up."""
        self.problem = ""
        """Why the latest attempt to connect failed, if that is known."""

    def start(self) -> None:
        super().start()
        # Under gevent its threads are greenlets of the event loop's thread, which the main thread cannot join.
        atexit.unregister(self.stop)

    def spawn(self, func: Callable[..., object], *arguments: Any, **options: Any) -> Any:
        run = partial(func, *arguments, **options)
        thread = daemon_thread("incumbent-kazoo", partial(native.survive_patch, run))
        thread.start()
        return thread

    def create_connection(self, address: tuple[str, int], hostname: str, **_: Any) -> Any:
        """kazoo's own TLS would trust the system's authorities besides `tls_ca`, and leave a failed socket open."""
        self.reconnect = False
        try:
            context = None if self._tls is None else self._tls.blocking_context()
            connection = super().create_connection(address, timeout=self._connect_timeout_s)
            if context is not None:
                with connection as plain:  # detached once it is wrapped
                    connection = context.wrap_socket(plain, server_hostname=hostname)
        except (InvalidInput, OSError) as error:
            self.problem = str(error)
            raise kazoo_errors.ConnectionDropped(f"socket connection error: {error}") from error
        self.problem = ""
        return connection

    def create_socket_pair(self) -> tuple[_Wakeups, ...]:
        return (_Wakeups(),) * 2

    def select(self, readers: list[Any], writers: list[Any], others: list[Any], timeout: float | None) -> Any:
        # kazoo would overlook a response that arrived in one TLS record with the previous one.
        buffered = [each for each in readers if hasattr(each, "pending") and each.pending()]
        ready: Any = (buffered, [], []) if buffered else super().select(readers, writers, others, timeout)
        if self.reconnect:
            raise kazoo_errors.ConnectionDropped("the server doesn't respond")
        return ready


class _Wakeups:
    """Both ends of the socket pair by which each request wakes kazoo's thread.

    A real pair is full after a few hundred requests, and would block the event loop until a server is back. This one
    counts them, and holds one byte at most.
    """

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._count, self._lock = 0, native.new_lock()
        self.fileno = self._reader.fileno

    def send(self, byte: bytes) -> None:
        with self._lock:
            if not self._count:
                self._writer.send(byte)
            self._count += 1

    def recv(self, size: int) -> None:
        with self._lock:
            self._count -= 1
            if not self._count:
                self._reader.recv(size)

    def close(self) -> None:
        self._reader.close()
        self._writer.close()
