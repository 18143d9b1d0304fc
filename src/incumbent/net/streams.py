"""Frames between two processes. What is sent in one turn of the event loop leaves as one write."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import Any, Final, Generic, TypeVar, cast

from incumbent.errors import ProtocolViolation
from incumbent.net.framing import FrameCodec, FrameReader
from incumbent.net.sockets import configure_socket
from incumbent.net.tls import names_of
from incumbent.text import get_logger

F = TypeVar("F")
logger = get_logger("incumbent.recipes")

MESSAGE_FRAME_BYTES_MAX: Final = 16 << 20
BUFFER_BYTES_MAX: Final = 4 * MESSAGE_FRAME_BYTES_MAX
"""Not yet taken by the other side. A connection that exceeds it is closed."""
LINGER_S: Final = 0.5
BUFFER_BYTES_HIGH: Final = 1 << 20
"""Above it `is_slow`: senders of what can wait should wait."""
TLS_HANDSHAKE: Final = b"\x16\x03"
"""How a TLS connection starts. As the length of a frame it would exceed the limit."""


class MessageStream(asyncio.Protocol, Generic[F]):
    """One connection. `on_frame` raises ProtocolViolation for a frame out of place, which ends the connection."""

    def __init__(
        self,
        codec: FrameCodec[F],
        on_frame: Callable[[Any, F], None],
        *,
        on_closed: Callable[[Any], None] = lambda _: None,
        on_drained: Callable[[Any], None] = lambda _: None,
    ) -> None:
        self.closed = asyncio.Event()
        self.has_received = False
        self.peer_names: frozenset[str] = frozenset()  # the DNS names in the other side's certificate
        self.is_trusted: Callable[[], bool] = lambda: True  # checked before the first frame is read
        self.no_room = ""  # why a client must be rejected on this connection; see StreamListener
        self._codec = codec
        self._writable = asyncio.Event()
        self._writable.set()
        self._on_frame, self._on_closed, self._on_drained = on_frame, on_closed, on_drained
        self._reader = FrameReader(MESSAGE_FRAME_BYTES_MAX)
        self.ending = False  # this side closed it: what still comes is not looked at
        self._out: list[bytes] = []
        self._out_bytes = 0
        self._transport: asyncio.Transport | None = None

    @property
    def is_slow(self) -> bool:
        return not self._writable.is_set()

    async def writable(self) -> None:
        """Until the other side has read most of what was sent, or the connection ended."""
        await self._writable.wait()

    def send(self, frame: F) -> None:
        self.send_encoded(self._codec.encode(frame))

    def send_encoded(self, frame: bytes) -> None:
        """Send a frame that the codec has encoded, maybe for several streams."""
        if self._transport is None or self.closed.is_set():
            return
        if not self._out:
            asyncio.get_running_loop().call_soon(self.flush)
        self._out.append(frame)
        self._out_bytes += len(frame)
        if self._out_bytes > BUFFER_BYTES_HIGH:
            self.flush()  # so that `is_slow` is right before the sender makes more

    def flush(self) -> None:
        out, self._out, self._out_bytes = self._out, [], 0
        if self._transport is None or self.closed.is_set() or not out:
            return
        self._transport.write(b"".join(out))
        if self._transport.get_write_buffer_size() > BUFFER_BYTES_MAX:
            logger.warning("closed a connection because the peer is not reading from it")
            self._transport.abort()

    def close(self) -> None:
        """What was sent before still leaves, if the other side reads it within LINGER_S."""
        self.flush()
        self.ending = True
        if self._transport is not None and not self._transport.is_closing():
            self._transport.close()
            asyncio.get_running_loop().call_later(LINGER_S, self._transport.abort)

    def pause(self, *, reading: bool) -> None:
        """Let the other side wait, or go on."""
        if self._transport is not None and not self._transport.is_closing():
            if reading:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        configure_socket(transport)
        self._transport.set_write_buffer_limits(high=BUFFER_BYTES_HIGH)
        self.peer_names = names_of(transport) or frozenset()
        if not self.is_trusted():
            self.close()

    def data_received(self, data: bytes) -> None:
        if not self.has_received and data.startswith(TLS_HANDSHAKE):
            # Any plain text fails the handshake in a way that the client can tell from an outage.
            self.send_encoded(b"TLS is not configured on this node\n")
            self.close()
        self.has_received = True
        self._reader.feed(data)
        self._each(map(self._codec.decode, iter(self._reader.take, None)))

    def take(self, *frames: F) -> None:
        """Look at frames that had to wait."""
        self._each(iter(frames))

    def _each(self, frames: Iterator[F]) -> None:
        try:
            while not self.ending and (frame := next(frames, None)) is not None:
                self._on_frame(self, frame)
        except ProtocolViolation as error:
            logger.warning("closed a connection: %s", error)
            self.close()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()
        self._on_drained(self)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002  - a reset is an end like others
        self.closed.set()
        self._writable.set()
        self._on_closed(self)
