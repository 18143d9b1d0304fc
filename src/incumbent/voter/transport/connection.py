"""One TCP connection that carries frames. It knows the frames that begin and end a conversation, and no other.

Every buffer and every wait has a bound. A conversation ends with Bye, which is deliberate, or with Refuse, which says why. A close
without either is unexpected.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, cast

from incumbent.errors import ProtocolViolation
from incumbent.net.framing import FrameReader
from incumbent.net.sockets import KEEPALIVE_IDLE_S, UNACKNOWLEDGED_TIMEOUT_S, configure_socket, limit_reads
from incumbent.net.tls import explain, names_of
from incumbent.voter.transport.access import ClientIdentity
from incumbent.voter.transport.frames import (
    FRAME_BYTES_MAX,
    HELLO_BYTES_MAX,
    Bye,
    Frame,
    Hello,
    Refuse,
    RefuseCode,
    decode_frame,
    decode_greeting,
    encode_frame,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkLimits:
    """Every bound of the network."""

    frame_bytes_max: int = FRAME_BYTES_MAX
    hello_bytes_max: int = HELLO_BYTES_MAX
    # A client that stops reading pins at most the sum of these three on a voter.
    write_buffer_bytes_max: int = 2 * FRAME_BYTES_MAX
    waiting_responses_bytes_max: int = 8 * FRAME_BYTES_MAX
    waiting_calls_bytes_max: int = 2 * FRAME_BYTES_MAX
    handshakes_max: int = 256  # connections without a hello; a newcomer replaces the oldest one
    clients_max: int = (
        1024  # clients with a session; and as many without one, where a newcomer replaces the oldest
    )
    descriptors_kept: int = 32  # file descriptors that stay free, so that the log can open its files
    stranger_note_interval_s: float = 60.0  # between two notes about failed handshakes of one host
    calls_in_flight_max: int = 1024  # of one client connection
    calls_total_max: int = 4096
    watches_max: int = 4096  # of one client connection; a waiting candidate needs two
    handshake_timeout_s: float = 5.0
    connect_timeout_s: float = 2.0
    unacknowledged_timeout_s: float = UNACKNOWLEDGED_TIMEOUT_S
    keepalive_idle_s: int = KEEPALIVE_IDLE_S  # a silent connection is probed after this time
    pong_interval_s: float = 0.5  # between voters; the same on all of them
    pongs_missed_max: int = 4
    backoff_min_s: float = 0.02
    backoff_max_s: float = 1.0
    linger_max_s: float = 0.5  # from our last frame to the end of the connection


LIMITS: Final = NetworkLimits()
BACKLOG_PARTS: Final = 4
"""A connection is backlogged once this part of `waiting_responses_bytes_max` is used. The rest is for the responses of
commands that have already started."""
BATCH_PARTS: Final = 64
"""Waiting frames are written in batches of this part of the write buffer, so that an urgent frame has little ahead of it."""


class ConnectionState(Enum):
    GREETING = auto()  # no hello was accepted yet
    OPEN = auto()
    CLOSING = auto()  # the last frame is written; incoming data is discarded
    CLOSED = auto()


class FrameConnection(asyncio.Protocol):
    """The creator owns it and hears of events through callbacks. `on_frame` gets the Hello first, and other frames after `opened()`. It gets
    Bye and Refuse too, but the connection closes itself then. `on_closed` is called exactly once, as the last callback."""

    def __init__(
        self,
        limits: NetworkLimits,
        *,
        on_connected: Callable[[FrameConnection], None],
        on_frame: Callable[[FrameConnection, Frame], None],
        on_closed: Callable[[FrameConnection], None],
    ) -> None:
        self.hello: Hello | None = None  # the newest hello of the other side that was accepted
        self.ended = False  # one side said Bye or Refuse, so the close does not hint at a dead process
        self.closed = asyncio.Event()
        self.calls_in_flight = 0
        self.heard = False  # data arrived since this was last set to False
        self.names: frozenset[str] | None = (
            None  # the DNS names in the other side's certificate; None without TLS
        )
        self.who = ClientIdentity.of(None, ())  # the certificate's names and the secrets of a client
        self.failure = ""  # the error that closed the connection
        self.holds_session = False  # this connection has renewed a session
        # called at each renewal of a session, until it is None
        self.on_session: Callable[[], None] | None = None
        self.on_room: Callable[[], None] = lambda: (
            None
        )  # called after waiting frames were written, and at the close
        self._limits = limits
        self._on_connected = on_connected
        self._on_frame = on_frame
        self._on_closed = on_closed
        self._state = ConnectionState.GREETING
        self._reader = FrameReader(limits.hello_bytes_max)
        self._out: list[bytes] = []
        self._out_bytes = 0
        self._waiting: deque[bytes] = deque()  # see `send_in_turn`
        self._waiting_bytes = 0
        self._is_paused = False  # the transport has asked not to write more
        self._has_room = asyncio.Event()
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_open(self) -> bool:
        return self._state is ConnectionState.OPEN

    @property
    def buffered_bytes(self) -> int:
        """What `send` has accepted and the system has not yet."""
        return self._out_bytes + (0 if self._transport is None else self._transport.get_write_buffer_size())

    @property
    def is_backlogged(self) -> bool:
        """Whether so many frames wait that no more should be produced."""
        return self._waiting_bytes >= self._limits.waiting_responses_bytes_max // BACKLOG_PARTS

    async def until_room(self) -> None:
        """Wait while `is_backlogged`. A closed connection has no backlog."""
        while self.is_backlogged:
            self._has_room.clear()
            await self._has_room.wait()

    def opened(self, hello: Hello) -> None:
        """Accept the other side's hello. From now on it can send frames of full size."""
        self.hello = hello
        self.who = ClientIdentity.of(self.names, hello.secrets)
        if self._state is ConnectionState.GREETING:
            self._state = ConnectionState.OPEN
            self._reader.bytes_max = self._limits.frame_bytes_max
            self._cancel_timer()

    def send(self, frame: Frame) -> bool:
        """Queue `frame`. All frames of one turn of the event loop leave in one write. Returns False if the frame is not sent: the write
        buffer is full, or the connection is closing."""
        state = self._state
        greets = state is ConnectionState.GREETING and isinstance(frame, Hello)
        if self._transport is None or not (state is ConnectionState.OPEN or greets):
            return False
        data = encode_frame(frame)
        if self.buffered_bytes + len(data) > self._limits.write_buffer_bytes_max:
            return False
        self._queue(data)
        return True

    def send_or_abort(self, frame: Frame) -> None:
        """For a small frame that must not be lost silently. Only a peer that sends without reading fills the buffer with these."""
        if self.is_open and not self.send(frame):
            self.abort()

    def send_in_turn(self, data: bytes) -> bool:
        """Send an encoded frame that may be large. It waits until the other side has read the earlier ones, and `send` overtakes it.
        Returns False if the frame is not sent: too many are waiting, or the connection is closing."""
        if not self.is_open or self._waiting_bytes + len(data) > self._limits.waiting_responses_bytes_max:
            return False
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        self._write_waiting()
        return True

    def _write_waiting(self) -> None:
        assert self._transport is not None
        while self._waiting and not self._is_paused and not self._transport.is_closing():
            self._queue(self._next_waiting())
            if self._out_bytes >= self._limits.write_buffer_bytes_max // BATCH_PARTS:
                self.flush()

    def _next_waiting(self) -> bytes:
        data = self._waiting.popleft()
        self._waiting_bytes -= len(data)
        return data

    def _queue(self, data: bytes) -> None:
        if not self._out:
            asyncio.get_running_loop().call_soon(self.flush)
        self._out.append(data)
        self._out_bytes += len(data)

    def _on_drained(self) -> None:
        self._write_waiting()
        self._has_room.set()
        self.on_room()

    def _discard_unsent(self) -> None:
        self._out.clear()
        self._waiting.clear()
        self._out_bytes = 0
        self._waiting_bytes = 0
        self._has_room.set()

    def refuse(self, refuse: Refuse) -> None:
        """Tell the other side what is wrong, then close."""
        self._end_with(refuse)

    def bye(self) -> None:
        """Close deliberately: the other side does not take it for a crash."""
        self._end_with(Bye(answered_all=not self.calls_in_flight))

    def abort(self) -> None:
        """Close at once. Queued frames are lost."""
        self._discard_unsent()
        if self._transport is not None:
            self._transport.abort()

    def _end_with(self, last: Bye | Refuse) -> None:
        """Write `last`, end the outgoing stream, then read and discard until the other side closes. A close with unread data would reset
        the connection, and the other side might never read `last`."""
        transport = self._transport
        if transport is None or self._state in (ConnectionState.CLOSING, ConnectionState.CLOSED):
            return
        while self._waiting:  # a Bye can promise that every started call was answered before it
            self._queue(self._next_waiting())
        self.flush()
        self._state = ConnectionState.CLOSING
        self.ended = True
        transport.write(encode_frame(last))
        try:
            if transport.can_write_eof():
                transport.write_eof()
            else:
                transport.close()  # TLS sends its own end, and waits for the answer
        except OSError:  # the other side reset the connection, and the event loop has not reported it yet
            transport.abort()
        self._cancel_timer()
        self._timer = asyncio.get_running_loop().call_later(self._limits.linger_max_s, transport.abort)

    def flush(self) -> None:
        """Write the queued frames now, not at the end of this turn of the event loop."""
        if self._out and self._transport is not None and self._state is not ConnectionState.CLOSED:
            self._transport.write(b"".join(self._out))
        self._out.clear()
        self._out_bytes = 0

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _handshake_overdue(self) -> None:
        self.refuse(
            Refuse(
                RefuseCode.PROTOCOL,
                "hello",
                f"was not received within {self._limits.handshake_timeout_s} s",
                "send a hello first",
            )
        )

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        limit_reads(transport)
        self.names = names_of(transport)
        configure_socket(transport, self._limits.keepalive_idle_s, self._limits.unacknowledged_timeout_s)
        self._timer = asyncio.get_running_loop().call_later(
            self._limits.handshake_timeout_s, self._handshake_overdue
        )
        self._on_connected(self)

    def data_received(self, data: bytes) -> None:
        self.heard = True
        if self._state is ConnectionState.CLOSING:
            return
        self._reader.feed(data)
        try:
            while self._state in (ConnectionState.GREETING, ConnectionState.OPEN):
                body = self._reader.take()
                if body is None:
                    return
                self._take(
                    decode_greeting(body) if self._state is ConnectionState.GREETING else decode_frame(body)
                )
        except ProtocolViolation as error:
            self.refuse(
                Refuse(
                    RefuseCode.PROTOCOL,
                    "frame",
                    str(error),
                    "only incumbent's voters and clients may connect here, and their releases may differ by one at most",
                )
            )

    def _take(self, frame: Frame) -> None:
        if isinstance(frame, Bye | Refuse):
            self.ended = True
            self._on_frame(self, frame)
            if self._transport is not None:
                self._state = ConnectionState.CLOSING
                self._transport.close()
        else:
            self._on_frame(self, frame)

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        asyncio.get_running_loop().call_soon(self._on_drained)  # not from within the transport's own write

    def connection_lost(self, exc: Exception | None) -> None:
        self.failure = "" if exc is None else explain(exc)
        self._state = ConnectionState.CLOSED
        self._discard_unsent()
        self._cancel_timer()
        self.closed.set()
        self.on_room()
        self._on_closed(self)


def ended_early(connection: FrameConnection) -> str:
    """Why a voter may have closed the connection before its hello, for an error message."""
    if connection.failure:
        return connection.failure
    wants = (
        "may refuse this side's certificate (tls_certificate)"
        if connection.names is not None
        else "may require TLS"
    )
    return f"closed the connection during the handshake: it {wants}; check its log"
