"""The Redis protocol RESP 2 (redis.io/docs/reference/protocol-spec) over a socket, with pipelined requests.

It needs no client library, and never sends a request twice.
"""

import asyncio
import re
import ssl
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from contextvars import Context
from functools import lru_cache
from typing import Any, Final

from incumbent.net.dialing import connect_to_any
from incumbent.net.sockets import configure_socket, limit_reads

ANSWER_BYTES_MAX: Final = 64 * 1024 * 1024
"""A cell has up to 1 MiB, and one answer holds all members of a group."""
TIMEOUT_S: Final = 5.0
UNREAD_MAX: Final = 1000
"""Messages received and not read yet. With more, reading from the socket pauses."""

_CODE_IN_SCRIPT: Final = re.compile(r"Error running script .*?: -([A-Z]+) ")
"""Redis 6 puts the error of a command into the text of the script's error."""

Word = bytes | str | int
WORDS_CACHED_MAX: Final = 256
"""Most words of a command, such as its keys, are the same in every call."""


class ErrorReply(Exception):
    """The server answered with an error. `code` is its first word."""

    def __init__(self, line: str) -> None:
        super().__init__(line)
        self.code, _, self.text = line.partition(" ")
        inner = _CODE_IN_SCRIPT.match(self.text)
        if inner is not None:
            self.code = inner[1]


class Wire(asyncio.Protocol):
    """Created by `connect`. The caller must call `close`."""

    def __init__(self, timeout_s: float = TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._asked: deque[asyncio.Future[Any]] = deque()  # in the order of sending, including cancelled ones
        self._progress_s = 0.0  # when the oldest of them became the oldest
        self._timer: asyncio.TimerHandle | None = None
        self._transport: Any = None
        self._received = b""
        self._unread: deque[Any] = deque()
        self._waiter: asyncio.Future[None] | None = None
        self._lost: Exception | None = None

    @property
    def is_open(self) -> bool:
        return self._lost is None

    @property
    def is_idle(self) -> bool:
        """Whether the connection is open and no answer is outstanding."""
        return self._lost is None and self._waiter is None and not self._unread and not self._asked

    async def ask(self, *words: Word) -> Any:
        """Send a command, and return its answer. Raises ErrorReply; OSError or ValueError when the answer is lost or unreadable.

        Several tasks may ask at once. The timeout counts from the previous answer, so a long queue alone never causes one.
        """
        if self._lost is not None or self._unread:
            return await self.hear()
        packed, loop = _packed(words), asyncio.get_running_loop()
        if not self._asked:
            self._progress_s = loop.time()
        if self._timer is None:
            self._timer = loop.call_at(
                self._progress_s + self._timeout_s, self._check_progress, context=Context()
            )
        asked = loop.create_future()
        self._asked.append(asked)
        if not self._transport.is_closing():  # asyncio would log each write until it calls `connection_lost`
            self._transport.write(packed)
        answer = await asked
        if isinstance(answer, Exception):
            raise answer
        return answer

    def send(self, *words: Word) -> None:
        """Send a command on a subscribed connection, where `hear` returns its answer among the messages."""
        if self._lost is None and not self._transport.is_closing():
            self._transport.write(_packed(words))

    async def hear(self) -> Any:
        """The next message. Raises what `ask` raises."""
        while not self._unread:
            if self._lost is not None:
                raise self._lost
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        if len(self._unread) == UNREAD_MAX and self._lost is None:
            self._transport.resume_reading()
        answer = self._unread.popleft()
        if isinstance(answer, ErrorReply):
            raise answer
        return answer

    def close(self) -> None:
        self._give_up(ConnectionAbortedError("closed by the client"))

    # --- asyncio.Protocol -----------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        configure_socket(transport)
        limit_reads(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._give_up(exc or ConnectionResetError("the server closed the connection"))

    def data_received(self, data: bytes) -> None:
        self._received += data
        at = 0
        try:
            while at < len(self._received):
                answer, at = _read(self._received, at)
                if self._asked:
                    asked = self._asked.popleft()
                    self._progress_s = asked.get_loop().time()
                    if not asked.done():
                        asked.set_result(answer)
                    continue
                self._unread.append(answer)
                if len(self._unread) == UNREAD_MAX:
                    self._transport.pause_reading()
        except _MoreToCome:
            if len(self._received) - at > ANSWER_BYTES_MAX:
                self._give_up(ValueError(f"a response is larger than {ANSWER_BYTES_MAX} bytes"))
        except (ValueError, RecursionError) as error:
            self._give_up(ValueError(f"a response is not valid RESP: {error}"))
        self._received = self._received[at:]
        if self._unread:
            self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def _give_up(self, error: Exception) -> None:
        self._lost = self._lost or error
        if self._timer is not None:
            self._timer.cancel()
        if self._transport is not None:
            self._transport.abort()
        while self._asked:
            if not (asked := self._asked.popleft()).done():
                asked.set_result(self._lost)
        self._wake()

    def _check_progress(self) -> None:
        self._timer = None
        if not self._asked:
            return
        loop = asyncio.get_running_loop()
        if loop.time() < self._progress_s + self._timeout_s:
            self._timer = loop.call_at(self._progress_s + self._timeout_s, self._check_progress)
        else:
            self._give_up(TimeoutError())


async def connect(
    host: str, port: int, tls: ssl.SSLContext | None, timeout_s: float, aliases: Sequence[str] = ()
) -> Wire:
    """The server's certificate may be for `host` or for one of its `aliases`. Raises OSError; ssl.SSLError is one."""
    *names, last = host, *aliases
    for name in names:
        with suppress(ssl.SSLCertVerificationError):
            return await _connect(host, port, tls, name, timeout_s)
    return await _connect(host, port, tls, last, timeout_s)


async def connect_to_socket(path: str, timeout_s: float) -> Wire:
    """Raises OSError."""
    _, wire = await asyncio.get_running_loop().create_unix_connection(lambda: Wire(timeout_s), path)
    return wire


async def _connect(host: str, port: int, tls: ssl.SSLContext | None, name: str, timeout_s: float) -> Wire:
    loop = asyncio.get_running_loop()
    _, wire = await connect_to_any(
        lambda at: loop.create_connection(
            lambda: Wire(timeout_s), at, port, ssl=tls, server_hostname=None if tls is None else name
        ),
        host,
    )
    return wire


def _packed(words: tuple[Word, ...]) -> bytes:
    parts = [
        b"$%d\r\n%b\r\n" % (len(word), word) if isinstance(word, bytes) else _packed_text(word)
        for word in words
    ]
    return b"*%d\r\n%b" % (len(words), b"".join(parts))


@lru_cache(maxsize=WORDS_CACHED_MAX, typed=True)
def _packed_text(word: str | int) -> bytes:
    text = str(word).encode()
    return b"$%d\r\n%b\r\n" % (len(text), text)


class _MoreToCome(Exception):
    """The answer is not complete yet."""


def _read(data: bytes, at: int) -> tuple[Any, int]:
    """The answer that begins at `at`, and where the next one begins. Raises _MoreToCome, ValueError."""
    end = data.find(b"\r\n", at)
    if end < 0:
        raise _MoreToCome
    kind, rest, end = data[at : at + 1], data[at + 1 : end], end + 2
    match kind:
        case b"$":
            size = int(rest)
            if size < 0:
                return None, end
            if len(data) < end + size + 2:
                raise _MoreToCome
            return data[end : end + size], end + size + 2
        case b":":
            return int(rest), end
        case b"*":
            answers = []
            for _ in range(int(rest)):
                answer, end = _read(data, end)
                answers.append(answer)
            return answers, end
        case b"+":
            return rest, end
        case b"-":
            return ErrorReply(rest.decode(errors="replace")), end
        case _:
            raise ValueError(f"it begins with {kind!r}")
