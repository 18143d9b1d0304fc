"""Receives a WSGI request's body before the fence is locked, and keeps its response until the lock is released."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final
from wsgiref.types import StartResponse, WSGIEnvironment

from incumbent.fencing.http import ErrorResponse, declared_length, error_response
from incumbent.fencing.spool import PIECE_BYTES, Spool

DRAINED_BYTES_MAX: Final = 64 * 1024 * 1024
"""How much of a refused request's body is read. With a longer body the client may see a closed connection instead of the answer."""


def receive_body(environ: WSGIEnvironment, body: Spool) -> ErrorResponse | None:
    """Store the whole body, and make it the request's input. Return a response if it didn't arrive.

    Raises the errors of `Spool.write`.
    """
    length = declared_length(environ.get("CONTENT_LENGTH"))
    is_terminated = environ.get("wsgi.input_terminated")
    if length is None and not is_terminated:
        if "HTTP_TRANSFER_ENCODING" in environ:  # this server doesn't report where the body ends
            return error_response(HTTPStatus.LENGTH_REQUIRED, "length_missing", "send Content-Length")
        return None
    body.expect(length or 0)
    try:
        # A filter that decompresses the body leaves the original length, so frameworks read such an input to its end.
        for piece in _read(environ, None if is_terminated else length):
            body.write(piece)
    except OSError:
        return _incomplete()
    if length is not None and body.size < length:
        return _incomplete()
    environ["wsgi.input"] = body.rewound()
    return None


def drain(environ: WSGIEnvironment) -> None:
    """Read a rejected request's body. A server closes a connection with unread data, and a client that still sends
    would see an error instead of the response."""
    if "HTTP_EXPECT" in environ:  # with this header the client sends its body only after a "100 Continue"
        return
    length = declared_length(environ.get("CONTENT_LENGTH")) or 0
    with suppress(OSError):
        for _ in _read(environ, min(length, DRAINED_BYTES_MAX)):
            pass


def _read(environ: WSGIEnvironment, length: int | None) -> Iterator[bytes]:
    """Yield the input up to `length`, or else up to its end."""
    size = 0
    while length is None or size < length:
        wanted = PIECE_BYTES if length is None else min(length - size, PIECE_BYTES)
        piece = environ["wsgi.input"].read(wanted)
        if not piece:
            return
        size += len(piece)
        yield piece


def _incomplete() -> ErrorResponse:
    return error_response(HTTPStatus.BAD_REQUEST, "body_incomplete", "the body ended early; nothing was done")


class CollectedResponse:
    """Stands in for the server while the application responds."""

    def __init__(self, body: Spool) -> None:
        self._body = body
        self._head: tuple[str, list[tuple[str, str]]] | None = None

    def start(
        self, status: str, headers: list[tuple[str, str]], exc_info: Any = None
    ) -> Callable[[bytes], None]:
        if exc_info is not None:  # nothing was sent, so an error page replaces the response
            self._body.clear()
        self._head = (status, headers)
        return self._body.write

    def collect(self, pieces: Iterable[bytes]) -> None:
        for piece in pieces:
            self._body.write(piece)

    def pass_on(self, start_response: StartResponse) -> Iterator[bytes]:
        if self._head is not None:  # otherwise the server reports the application's mistake
            start_response(*self._head)
        return (piece for piece, _ in self._body.pieces())
