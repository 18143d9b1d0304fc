"""Keeps the body of an HTTP request or response, so that the fence's lock is never held while waiting for a client."""

import weakref
from collections.abc import Iterator
from contextlib import suppress
from tempfile import SpooledTemporaryFile
from typing import IO, Final, Self

from incumbent.errors import EngineUnavailable, InvalidInput, Overloaded

MAX_BODY_BYTES: Final = 64 << 20
MEMORY_BYTES_MAX: Final = 1 << 20
"""A larger body moves to a temporary file."""
PIECE_BYTES: Final = 1 << 16


class BodyTooLarge(Overloaded):
    """A body exceeds `max_body_bytes`."""

    def __init__(self, max_bytes: int) -> None:
        super().__init__(f"the body exceeds the fence's max_body_bytes of {max_bytes}")


def check_max_body(max_body_bytes: int) -> int:
    """Raises InvalidInput."""
    if type(max_body_bytes) is not int or max_body_bytes < 1:
        raise InvalidInput("max_body_bytes", f"is {max_body_bytes!r}", "use a positive integer")
    return max_body_bytes


class Spool:
    """A body that is first written, and then read once."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._file = SpooledTemporaryFile(MEMORY_BYTES_MAX)  # noqa: SIM115 - `close` closes it
        self.size = 0
        weakref.finalize(self, self._file.close)  # WSGI test clients often don't close a response

    def expect(self, size: int) -> None:
        """Raises BodyTooLarge if `size` more bytes wouldn't fit."""
        if self.size + size > self._max_bytes:
            raise BodyTooLarge(self._max_bytes)

    def write(self, data: bytes) -> None:
        """Raises BodyTooLarge, and EngineUnavailable if the disk is full."""
        self.expect(len(data))
        try:
            self._file.write(data)
            self._file.flush()
        except OSError as error:
            raise EngineUnavailable(f"the body cannot be stored in a temporary file: {error}") from error
        self.size += len(data)

    def clear(self) -> None:
        self._file.seek(0)
        self._file.truncate()
        self.size = 0

    def rewound(self) -> IO[bytes]:
        self._file.seek(0)
        return self._file

    def pieces(self) -> Iterator[tuple[bytes, bool]]:
        """Yield each piece, and whether another follows. An empty body has one piece."""
        file = self.rewound()
        has_more = True
        while has_more:
            piece = file.read(PIECE_BYTES)
            has_more = file.tell() < self.size
            yield piece, has_more

    def close(self) -> None:
        with suppress(OSError):  # after a failed write, closing tries it again
            self._file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
