"""Frames between two processes. What is sent in one turn of the event loop leaves as one write.

A sender waits while its stream `is_slow`. A node also stops taking a client's frames while the client is slow or has
too many requests in progress. That cannot deadlock, because nobody else stops reading when it cannot write.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Final, cast

from incumbent.errors import ProtocolViolation
from incumbent.net.framing import FrameCodec, FrameReader
from incumbent.net.sockets import configure_socket
from incumbent.net.tls import names_of
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes")

MESSAGE_FRAME_BYTES_MAX: Final = 16 << 20
BUFFER_BYTES_HIGH: Final = 1 << 20
"""With more than this in the transport, a stream `is_slow`. What is sent then goes to its backlog."""
BUFFER_BYTES_FULL: Final = 16 << 20
"""With a larger backlog, a client's stream `is_full`, and even requests that have begun must wait."""
BUFFER_BYTES_MAX: Final = 64 << 20
"""A larger backlog closes the connection. Senders that wait never reach it."""
STALLED_S: Final = 10.0
"""A full stream is closed if its peer reads nothing for this long, because the waiting work may hold locks."""
REQUESTS_MAX: Final = 1024
REQUEST_BYTES_MAX: Final = 16 << 20
"""A client's requests that are waiting or in progress. At either limit, its next frame is not taken.
Clients keep to these limits themselves, because Linux closes a connection whose peer reads nothing for five seconds."""
CLIENT_BYTES_MAX: Final = BUFFER_BYTES_MAX + REQUEST_BYTES_MAX + 3 * MESSAGE_FRAME_BYTES_MAX
"""The most that one client's connection holds on a node: 128 MiB. The three frames are the request that crosses the
limit, one that is not taken yet, and room for the transport's buffers."""
LINGER_S: Final = 0.5
TLS_HANDSHAKE: Final = b"\x16\x03"
"""How a TLS connection starts. As the length of a frame it would exceed the limit."""


def is_at_limit(requests: int, size: int) -> bool:
    """Whether a node takes no more from a client that has this many requests in progress, of `size` bytes in all."""
    return requests >= REQUESTS_MAX or size >= REQUEST_BYTES_MAX


class MessageStream[F](asyncio.Protocol):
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
        self.serves_client = False  # if set, no frames are taken while the stream is slow
        self.is_slow = False
        self.is_full = False
        self._codec = codec
        self._writable = asyncio.Event()
        self._writable.set()
        self._on_frame, self._on_closed, self._on_drained = on_frame, on_closed, on_drained
        self._reader = FrameReader(MESSAGE_FRAME_BYTES_MAX)
        self.ending = False  # this side closed it: what still comes is not looked at
        self._out: list[bytes] = []
        self._out_bytes = 0
        self._backlog = deque[bytes]()  # in parts, because a TLS transport hides how much it has passed on
        self._backlog_bytes = 0
        self._stall_timer: asyncio.TimerHandle | None = None
        self._requests = 0
        self._request_bytes = 0
        self._is_held = False  # frames stay in the reader
        self._is_releasing = False  # `_release` is scheduled
        self._is_paused = False  # by `pause`
        self._transport: asyncio.Transport | None = None

    # Sending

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
        data = b"".join(out)
        if not self.is_slow and len(data) <= BUFFER_BYTES_HIGH:
            self._transport.write(data)
            return
        self._backlog += (data[at : at + BUFFER_BYTES_HIGH] for at in range(0, len(data), BUFFER_BYTES_HIGH))
        self._backlog_bytes += len(data)
        self._write_backlog()
        if self._backlog_bytes > BUFFER_BYTES_MAX:
            self._abort()
        elif self._backlog_bytes > BUFFER_BYTES_FULL and self.serves_client and not self.is_full:
            self.is_full = True
            self._watch_for_stall()

    def _write_backlog(self) -> None:
        assert self._transport is not None
        while self._backlog and not self.is_slow and not self._transport.is_closing():
            part = self._backlog.popleft()
            self._backlog_bytes -= len(part)
            self._transport.write(part)

    def _watch_for_stall(self) -> None:
        """Restart the timer, or stop it if the stream is no longer full."""
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        self._stall_timer = None
        if self.is_full:
            self._stall_timer = asyncio.get_running_loop().call_later(STALLED_S, self._abort)

    def _abort(self) -> None:
        assert self._transport is not None
        logger.warning("closed a connection because the peer is not reading from it")
        self._drop_backlog()
        self._transport.abort()

    def _drop_backlog(self) -> None:
        self._backlog.clear()
        self._backlog_bytes = 0

    def close(self) -> None:
        """What was sent before still leaves, if the other side reads it within LINGER_S."""
        self.flush()
        self.ending = True
        if self._transport is not None and not self._transport.is_closing():
            if self._backlog:
                self._transport.write(b"".join(self._backlog))
                self._drop_backlog()
            self._transport.close()
            asyncio.get_running_loop().call_later(LINGER_S, self._transport.abort)

    # Receiving

    def pause(self, *, reading: bool) -> None:
        """Make the other side wait, or let it continue. Frames that were already read still arrive."""
        self._is_paused = not reading
        self._update_reading()

    def began(self, count: int, size: int) -> None:
        """Count a client's requests, of `size` bytes in all, as in progress until `finished` is called."""
        self._requests += count
        self._request_bytes += size
        if is_at_limit(self._requests, self._request_bytes):
            self._is_held = True

    def finished(self, count: int, size: int) -> None:
        self._requests -= count
        self._request_bytes -= size
        if self._is_held:
            self._release_soon()

    def _release_soon(self) -> None:
        if not self._is_releasing:
            self._is_releasing = True
            asyncio.get_running_loop().call_soon(self._release)

    def _release(self) -> None:
        self._is_releasing = False
        is_busy = is_at_limit(self._requests, self._request_bytes)
        if not (is_busy or self.is_slow or self.closed.is_set()):
            self._is_held = False
            self._take_received()
            if not self._is_held:
                self._update_reading()

    def _update_reading(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            if self._is_paused or self._is_held:
                self._transport.pause_reading()
            else:
                self._transport.resume_reading()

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
        if self._is_held:  # pausing only now saves two system calls if the client sends no more
            self._update_reading()
        self._take_received()

    def _take_received(self) -> None:
        self._each(map(self._codec.decode, iter(self._reader.take, None)))

    def take(self, *frames: F) -> None:
        """Look at frames that had to wait."""
        self._each(iter(frames))

    def _each(self, frames: Iterator[F]) -> None:
        try:
            while not (self.ending or self._is_held) and (frame := next(frames, None)) is not None:
                self._on_frame(self, frame)
        except ProtocolViolation as error:
            logger.warning("closed a connection: %s", error)
            self.close()

    def pause_writing(self) -> None:
        self.is_slow = True
        self._is_held |= self.serves_client
        self._writable.clear()

    def resume_writing(self) -> None:
        self.is_slow = False
        self._write_backlog()
        if self.is_slow or self._backlog:
            self._watch_for_stall()
            return
        self._wake_senders()
        self._on_drained(self)
        if self._is_held:
            self._release_soon()

    def _wake_senders(self) -> None:
        self.is_slow = False
        self.is_full = False
        self._watch_for_stall()
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002  - a reset is an end like others
        self.closed.set()
        self._drop_backlog()
        self._wake_senders()
        self._on_closed(self)
