"""The calls of one client that wait until it has read its earlier responses.

The voter continues to read from such a client, because its renewals arrive on the same connection.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from incumbent.net.framing import LENGTH_BYTES
from incumbent.voter.transport.connection import FrameConnection, NetworkLimits
from incumbent.voter.transport.frames import Call, decode_frame, encode_frame

REPEATS_MAX: Final = 4
"""Reads that run again at one time. Their responses are probably large, so more of them would be discarded again."""


class WaitingCalls:
    """Starts the calls in order, whenever the connection has room. They are kept encoded, so their size is exact."""

    def __init__(
        self, connection: FrameConnection, limits: NetworkLimits, start: Callable[[Call], bool]
    ) -> None:
        """`start` returns whether the call is now in progress. If so, `ended` must follow."""
        self._connection = connection
        self._limits = limits
        self._start = start
        self._new: deque[bytes] = deque()
        self._repeats: deque[bytes] = deque()
        self._bytes = 0
        self._repeating: set[int] = set()  # the ids of the repeated reads in progress
        self._is_resuming = False

    def __len__(self) -> int:
        return len(self._new) + len(self._repeats)

    def add(self, call: Call, *, is_repeat: bool = False) -> bool:
        """Returns False if too much is waiting already."""
        data = encode_frame(call)
        if (
            len(self) >= self._limits.calls_in_flight_max
            or self._bytes + len(data) > self._limits.waiting_calls_bytes_max
        ):
            return False
        (self._repeats if is_repeat else self._new).append(data)
        self._bytes += len(data)
        return True

    def ended(self, call: Call) -> None:
        self._repeating.discard(call.id)
        self.resume()

    def resume(self) -> None:
        if self._is_resuming:  # a call has ended as soon as it started
            return
        self._is_resuming = True
        try:
            while self and self._may_start():
                self._start_next()
        finally:
            self._is_resuming = False

    def _may_start(self) -> bool:
        if self._repeats and len(self._repeating) >= REPEATS_MAX:
            return False
        return self._connection.is_open and not self._connection.is_backlogged

    def _start_next(self) -> None:
        queue = self._repeats or self._new
        data = queue.popleft()
        self._bytes -= len(data)
        call = decode_frame(data[LENGTH_BYTES:])
        assert isinstance(call, Call)
        if queue is self._repeats:
            self._repeating.add(call.id)
        if not self._start(call):
            self._repeating.discard(call.id)
