"""A small HTTP/1.1 client on asyncio streams. It always knows whether the server may have executed a request.

EngineUnavailable: the server cannot have executed it. OutcomeUnknown: it was sent, and the answer was lost. The client never
repeats a request: a repeated update would report a conflict, and hide that the first attempt succeeded.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.net.dialing import open_streams
from incumbent.net.pool import IDLE_S_MAX, ConnectionPool
from incumbent.net.sockets import configure_socket, limit_reads
from incumbent.ports import reserves_connection
from incumbent.system.response_timeout import ResponseTimeout

LINE_BYTES_MAX: Final = 4 * 1024 * 1024
"""For a header, and for one event of a watch: a Lease has up to 256 KiB of annotations, and JSON makes them longer."""
BODY_BYTES_MAX: Final = 64 * 1024 * 1024
HEADERS_MAX: Final = 200
IDLE_MAX: Final = 8
"""Connections kept open between requests."""
CONNECT_TIMEOUT_S: Final = 3.0


@dataclass(frozen=True, slots=True)
class ResponseHead:
    status: int
    headers: Mapping[str, str]  # names in lower case


@dataclass(frozen=True, slots=True)
class HttpResponse:
    status: int
    headers: Mapping[str, str]
    body: bytes


class BadResponse(Exception):
    """The answer is not HTTP that this client understands, or it ended too early."""


class HttpConnection:
    """One connection, one request at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self.reusable = True
        limit_reads(writer.transport)

    @property
    def is_stale(self) -> bool:
        """Whether the server has closed the connection, as it may at any time between requests."""
        return not self.reusable or self._reader.at_eof() or self._writer.is_closing()

    async def send(
        self, method: str, host: str, target: str, headers: Mapping[str, str], body: bytes
    ) -> None:
        lines = [f"{method} {target} HTTP/1.1", f"Host: {host}", f"Content-Length: {len(body)}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        self._writer.write("\r\n".join([*lines, "", ""]).encode("latin-1") + body)
        await self._writer.drain()

    async def head(self) -> ResponseHead:
        while True:
            head = await self._one_head()
            if head.status >= 200:
                if head.headers.get("connection", "").lower() == "close":
                    self.reusable = False
                return head

    async def _one_head(self) -> ResponseHead:
        version, _, rest = (await self._line()).partition(" ")
        code = rest[:3]
        if not version.startswith("HTTP/1.") or not code.isdecimal():
            raise BadResponse("no HTTP status line")
        if version == "HTTP/1.0":
            self.reusable = False
        headers: dict[str, str] = {}
        while line := await self._line():
            name, colon, value = line.partition(":")
            if not colon or len(headers) >= HEADERS_MAX:
                raise BadResponse("an invalid header, or too many headers")
            headers[name.strip().lower()] = value.strip()
        return ResponseHead(int(code), headers)

    async def body(self, head: ResponseHead) -> bytes:
        parts: list[bytes] = []
        size = 0
        async for part in self.parts(head):
            parts.append(part)
            size += len(part)
            if size > BODY_BYTES_MAX:
                raise BadResponse("the body is too large")
        return b"".join(parts)

    async def parts(self, head: ResponseHead) -> AsyncIterator[bytes]:
        """The body in parts, as they arrive."""
        if head.headers.get("transfer-encoding", "").lower() == "chunked":
            while size := _chunk_size(await self._line()):
                yield await self._reader.readexactly(size)
                await self._line()
            while await self._line():  # trailers
                pass
        elif "content-length" in head.headers:
            length = head.headers["content-length"]
            if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
                raise BadResponse("an invalid content length")
            yield await self._reader.readexactly(int(length))
        elif head.status not in (204, 304):
            self.reusable = False
            while part := await self._reader.read(1 << 16):
                yield part

    async def _line(self) -> str:
        try:
            line = await self._reader.readuntil()  # `readline` would add a coroutine to every line
        except asyncio.IncompleteReadError:
            raise BadResponse("the connection was closed") from None
        except asyncio.LimitOverrunError as error:
            raise ValueError(error.args[0]) from error
        return line.rstrip(b"\r\n").decode("latin-1")

    def close(self) -> None:
        self.reusable = False
        self._writer.transport.abort()


LOST: Final = (
    OSError,
    BadResponse,
    asyncio.IncompleteReadError,
    asyncio.LimitOverrunError,
    ValueError,
    TimeoutError,
)
"""What a lost connection or an unreadable answer raises."""


class HttpClient:
    """A pool of connections to one server. Bound to the event loop that uses it first."""

    def __init__(
        self,
        host: str,
        port: int,
        tls: ssl.SSLContext | None,
        server_name: str = "",
        *,
        idle_max: int = IDLE_MAX,
    ) -> None:
        self._host = host
        self._port = port
        self._tls = tls
        self._server_name = server_name or host
        self._pool, self._reserved = (
            ConnectionPool[HttpConnection](
                self._connect,
                is_usable=lambda connection: not connection.is_stale,
                close=HttpConnection.close,
                idle_max=idle_max,
                idle_s=IDLE_S_MAX,
            )
            for _ in range(2)
        )
        bracketed = f"[{host}]" if ":" in host else host
        self.authority = f"{bracketed}:{port}"

    async def warm_up(self) -> None:
        """Open a connection now, for the first request. Raises EngineUnavailable."""
        self._pool.give_back(await self._connect())

    async def request(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes, *, timeout: float
    ) -> HttpResponse:
        """Send one request, once. Raises EngineUnavailable, OutcomeUnknown."""
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + timeout
        pool = self._reserved if reserves_connection.get() else self._pool
        connection = pool.take_idle() or self._pool.take_idle()
        if connection is None:
            try:
                async with ResponseTimeout(deadline_s - now_s()):
                    connection = await self._connect()
            except TimeoutError as error:
                raise EngineUnavailable(f"{self.authority} did not accept a connection in time") from error
        try:
            async with ResponseTimeout(deadline_s - now_s()):
                await connection.send(method, self.authority, target, headers, body)
                head = await connection.head()
                reply = HttpResponse(head.status, head.headers, await connection.body(head))
        except LOST as error:
            self._pool.discard(connection)
            pool.clear()
            raise OutcomeUnknown(
                f"{method} was sent to {self.authority}, but no response arrived: {error!r}"
            ) from error
        except BaseException:  # a cancellation is often the caller's own timeout
            self._pool.discard(connection)
            pool.clear()
            raise
        if connection.is_stale:
            connection.close()
        else:
            pool.give_back(connection)
        return reply

    async def lines(
        self, target: str, headers: Mapping[str, str], *, silence_s_max: float
    ) -> AsyncIterator[ResponseHead | bytes]:
        """GET as a stream: first the head, then the lines of the body, until the server ends it. Raises EngineUnavailable when
        the connection breaks, or nothing arrives for `silence_s_max` seconds."""
        connection = await self._connect()
        try:
            async with asyncio.timeout(silence_s_max) as silence:
                loop = asyncio.get_running_loop()
                await connection.send("GET", self.authority, target, headers, b"")
                head = await connection.head()
                yield head
                pending = b""
                async for part in connection.parts(head):
                    silence.reschedule(loop.time() + silence_s_max)
                    *whole, pending = (pending + part).split(b"\n")
                    if len(pending) > LINE_BYTES_MAX:
                        raise EngineUnavailable("a watch event is too large")
                    for line in whole:
                        yield line
                if pending:
                    yield pending
        except LOST as error:
            raise EngineUnavailable(f"the stream from {self.authority} was interrupted: {error!r}") from error
        finally:
            connection.close()

    def count_lost_connections(self) -> int:
        return self._pool.count_lost() + self._reserved.count_lost()

    def close_idle(self) -> None:
        """Make the next request use a new connection."""
        self._pool.clear()
        self._reserved.clear()

    async def close(self) -> None:
        self._pool.close()
        self._reserved.close()

    async def _connect(self) -> HttpConnection:
        if self._pool.closed:
            raise EngineUnavailable("this client is closed")
        try:
            async with ResponseTimeout(CONNECT_TIMEOUT_S):
                reader, writer = await open_streams(
                    lambda at: asyncio.open_connection(
                        at,
                        self._port,
                        ssl=self._tls,
                        server_hostname=None if self._tls is None else self._server_name,
                        limit=LINE_BYTES_MAX,
                    ),
                    self._host,
                )
        except (OSError, TimeoutError) as error:  # a bad certificate is an OSError too
            why = str(error) or f"no connection within {CONNECT_TIMEOUT_S} s"
            raise EngineUnavailable(f"{self.authority} cannot be reached: {why}") from error
        configure_socket(writer.transport)
        return HttpConnection(reader, writer)


def _chunk_size(line: str) -> int:
    size = int(line.partition(";")[0].strip(), 16)
    if not 0 <= size <= BODY_BYTES_MAX:
        raise BadResponse("an invalid chunk")
    return size


def parse_retry_after(head: Mapping[str, str]) -> float | None:
    """Seconds. A date becomes a fixed time, because reading it would need the wall clock."""
    text = head.get("retry-after")
    if text is None:
        return None
    with suppress(ValueError):
        return max(0.0, float(text))
    return 1.0
