"""Length-prefixed frames: a 4-byte big-endian length, then that many bytes. PURE."""

from typing import Any, Final

import msgspec

from incumbent.errors import ProtocolViolation

LENGTH_BYTES: Final = 4
MALFORMED: Final = (ValueError, RecursionError)
"""What msgspec raises for bad input. DecodeError and UnicodeDecodeError are ValueErrors; deep nesting is a RecursionError."""


class FrameCodec[F]:
    """Encodes and decodes one protocol's frames as MessagePack. `frames` is a union of tagged structs."""

    def __init__(self, frames: Any) -> None:
        self._encoder = msgspec.msgpack.Encoder()
        self._decoder = msgspec.msgpack.Decoder[F](frames)

    def encode(self, frame: F) -> bytes:
        """Return the frame with its length in front. The caller must check its size."""
        body = self._encoder.encode(frame)
        return len(body).to_bytes(LENGTH_BYTES, "big") + body

    def decode(self, body: bytes) -> F:
        """Decode a body from `FrameReader.take`. Raises ProtocolViolation."""
        try:
            frame: F = self._decoder.decode(body)
        except MALFORMED as error:
            raise ProtocolViolation(f"a frame of {len(body)} bytes is malformed: {error}") from error
        return frame


class FrameReader:
    r"""Splits a stream of bytes into frame bodies. It buffers at most `bytes_max` and the data of one read.

    ``feed(b"\0\0\0\2ab\0")``, then ``take()`` gives ``b"ab"``, then None until the next frame is whole.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._buffer: bytes | bytearray = b""
        self._at = 0  # data before this offset was returned already

    def feed(self, data: bytes) -> None:
        if self._at == len(self._buffer):  # the usual case needs no copy
            self._buffer = data
        elif self._at == 0 and isinstance(self._buffer, bytearray):  # append to a long frame in place
            self._buffer += data
        else:
            self._buffer = bytearray(memoryview(self._buffer)[self._at :])
            self._buffer += data
        self._at = 0

    def take(self) -> bytes | None:
        """The next complete body, or None. Raises ProtocolViolation as soon as it sees a length above the limit."""
        start = self._at + LENGTH_BYTES
        if len(self._buffer) < start:
            return None
        length = int.from_bytes(self._buffer[self._at : start], "big")
        if length > self.bytes_max:
            raise ProtocolViolation(f"a frame declares {length} bytes, but the limit is {self.bytes_max}")
        end = start + length
        if len(self._buffer) < end:
            return None
        self._at = end
        return bytes(self._buffer[start:end])
