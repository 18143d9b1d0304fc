"""Takes the connections of other nodes and of clients. The ones that say nothing make room for newcomers."""

import asyncio
import logging
import socket
from collections.abc import Callable
from typing import Any, Final

from incumbent.errors import InvalidInput
from incumbent.net.address import Address, address_of, is_loopback
from incumbent.net.connection_slots import ConnectionSlots
from incumbent.net.streams import MessageStream
from incumbent.net.tls import Tls, accept
from incumbent.system import readiness
from incumbent.system.open_files import descriptors_max
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes")

WILDCARDS: Final = ("0.0.0.0", "::")  # noqa: S104  - compared, not bound

BACKLOG: Final = 256
SILENT_MAX: Final = 64
"""Connections that have not introduced themselves. One more closes the oldest of the host that has the most."""
RESERVED_MAX: Final = 128
"""The highest descriptors, up to a quarter of all, are kept for journals and followers."""
SILENT_RESERVED_MAX: Final = 16
"""Like SILENT_MAX, for connections with such descriptors."""
HANDSHAKE_S: Final = 5.0
RETRY_S: Final = 0.2
LOG_EVERY_S: Final = 10.0
"""The shortest time between two log messages of one level."""


class StreamListener:
    """`make` gives the protocol of a new connection. You owe a `close`."""

    def __init__(self, address: Address, tls: Tls | None, make: Callable[[], MessageStream[Any]]) -> None:
        """Raises OSError when the address cannot be had."""
        self._socket = socket.create_server(address, family=_family(address), backlog=BACKLOG)
        self._socket.setblocking(False)
        self._tls = tls
        self._make = make
        self._quiet_until_s: dict[int, float] = {}
        self._silent, self._in_reserve = ConnectionSlots(SILENT_MAX), ConnectionSlots(SILENT_RESERVED_MAX)
        self._streams: set[MessageStream[Any]] = set()
        self._introducing: dict[asyncio.Task[None], socket.socket] = {}
        self._listen()

    def introduced(self, stream: MessageStream[Any]) -> None:
        """This connection has said whose it is, and keeps its place."""
        (self._in_reserve if stream.no_room else self._silent).remove(stream)

    async def close(self) -> None:
        """Ends all connections. What was sent before still leaves."""
        readiness.remove_reader(self._socket.fileno())
        self._socket.close()
        introducing = dict(self._introducing)
        for task in introducing:
            task.cancel()
        if introducing:
            await asyncio.wait(introducing)
        for stream in self._streams:
            stream.close()
        for stream in tuple(self._streams):
            await stream.closed.wait()

    def _listen(self) -> None:
        if self._socket.fileno() >= 0:
            readiness.add_reader(self._socket.fileno(), self._accept)

    def _pause(self, seconds: float) -> None:
        """Newcomers wait in the kernel's queue."""
        readiness.remove_reader(self._socket.fileno())
        asyncio.get_running_loop().call_later(seconds, self._listen)

    def _accept(self) -> None:
        if (wait_s := max(self._silent.wait_s(), self._in_reserve.wait_s())) > 0:
            self._pause(wait_s)
            return
        try:
            sock, address = self._socket.accept()
        except BlockingIOError, InterruptedError, ConnectionAbortedError:
            return
        except OSError as error:  # too many open files, as a rule
            logger.warning("cannot accept connections at the moment: %s", error)
            self._pause(RETRY_S)
            return
        sock.setblocking(False)
        stream = self._make()
        limit = descriptors_max()
        if limit and sock.fileno() >= limit - min(limit // 4, RESERVED_MAX):  # it is the lowest free one
            stream.no_room = (
                f"too many clients for this node's limit of {limit} open files: raise its `ulimit -n`"
            )
            self._log(logging.WARNING, stream.no_room)
        (self._in_reserve if stream.no_room else self._silent).add(stream, sock, address[0])
        task = start_task(self._introduce(stream, sock))
        self._introducing[task] = sock
        task.add_done_callback(self._introduced)

    async def _introduce(self, stream: MessageStream[Any], sock: socket.socket) -> None:
        await accept(lambda: stream, sock, self._tls, HANDSHAKE_S)
        if not stream.closed.is_set():
            self._streams.add(stream)

    def _introduced(self, task: asyncio.Task[None]) -> None:
        sock = self._introducing.pop(task)
        if task.cancelled() or task.exception() is not None:  # a cancelled task may not even have begun
            sock.close()
            if not task.cancelled():
                self._log(logging.INFO, f"a connection was rejected: {task.exception()}")

    def _log(self, level: int, message: str) -> None:
        if (now_s := asyncio.get_running_loop().time()) >= self._quiet_until_s.get(level, 0):
            self._quiet_until_s[level] = now_s + LOG_EVERY_S
            logger.log(level, "%s", message)

    def ended(self, stream: MessageStream[Any]) -> None:
        self._streams.discard(stream)
        self.introduced(stream)


def _family(address: Address) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address[0] else socket.AF_INET


def listen_address(text: str, *, is_secured: bool) -> Address:
    """Raises InvalidInput for an address that others reach, unless it is secured."""
    address = address_of("listen", text)
    if not is_secured and not is_loopback(address[0]):
        raise InvalidInput(
            "listen",
            f"{text} is not a loopback address, and TLS is not configured",
            "pass `tls`, or insecure=True",
        )
    return address


def advertised_address(address: str, listen: str) -> str:
    """Where other nodes connect to: `address`, or else `listen`. Raises InvalidInput."""
    host, port = address_of("address", address or listen)
    if host in WILDCARDS:
        if address:
            raise InvalidInput("address", f"{address} is a wildcard", "pass an address that others can reach")
        # Not an error: it works if all nodes run on one host.
        logger.warning("nodes on other hosts cannot connect to %s: pass address='HOST:%d'", listen, port)
    return address or listen
