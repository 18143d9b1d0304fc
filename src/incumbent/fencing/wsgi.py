"""WSGI middleware (PEP 3333) that rejects requests from a former leader."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, suppress
from itertools import chain
from typing import Any, Final
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from incumbent.errors import EngineError, OutcomeUnknown, StaleToken
from incumbent.fencing.api import Fence
from incumbent.fencing.http import ADMITTED, Admitted, ErrorResponse, RequestCheck, Required, not_allowed
from incumbent.system import callbacks

_TOKEN: Final = "HTTP_FENCING_TOKEN"  # noqa: S105 - a header's name
_HOLDER: Final = "HTTP_FENCING_HOLDER"
DRAINED_BYTES_MAX: Final = 64 * 1024 * 1024
"""How much of a refused request's body is read. With a longer body the client may see a closed connection instead of the answer."""
_PIECE_BYTES: Final = 1 << 16


class Fenced:
    """Checks the ``Fencing-Token`` header of each request: ``application = Fenced(application, fence)``.

    The middleware responds by itself in these cases:

    - 412: the token is lower than the highest accepted one, which is returned in ``Fencing-Token-Highest``.
    - 428: a required token is missing.
    - 400: the token is malformed.
    - 503: the fence didn't respond in time.

    Any other request with a token raises the fence, and the application finds the token in
    ``environ["incumbent.fencing"]``. If the application raises `StaleToken` before it starts its response,
    the client also gets a 412. Flask and Django catch it first, so they need an error handler.

    The check is not atomic with the application's writes. Either check the token again in their transaction,
    or pass ``exclusive=True``.

    Args:
        application: The application to wrap.
        fence: The fence that stores the highest token. Every thread of the server must be able to use it.
        exclusive: Hold the fence's lock until the response has been sent, across all workers that share the
            fence.
        required: Which requests must carry a token: ``"writes"`` (all but the safe methods), ``"always"`` or
            ``"never"``. A token that is present is always checked.
        allows: A function that receives the environ before the token is checked. If it returns False, the
            response is 403 and the fence is unchanged. Without it, authenticate clients before this
            middleware, because any request with a higher token raises the fence.

    Raises:
        InvalidInput: An argument is invalid.
        Unsupported: `exclusive` is set, and the fence has no lock.
    """

    def __init__(
        self,
        application: WSGIApplication,
        fence: Fence,
        *,
        exclusive: bool = False,
        required: str = Required.WRITES,
        allows: Callable[[WSGIEnvironment], bool] | None = None,
    ) -> None:
        self._application = application
        self._allows = allows
        self._fence = fence
        self._exclusive = exclusive
        self._door = RequestCheck(fence, exclusive=exclusive, required=required)

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        # When a header comes twice, the server joins the values with a comma (PEP 3333). Such a token is malformed.
        tokens = [environ[_TOKEN]] if _TOKEN in environ else []
        holders = (
            [environ[_HOLDER].encode("latin-1").decode(errors="surrogateescape")]
            if _HOLDER in environ
            else []
        )
        found = self._door.read(environ["REQUEST_METHOD"], tokens, holders)
        if isinstance(found, ErrorResponse):
            return _turn_away(found, environ, start_response)
        if found is None:
            return self._application(environ, start_response)
        if self._allows is not None and not callbacks.call("allows", self._allows, environ, is_check=True):
            return _turn_away(not_allowed(), environ, start_response)
        with ExitStack() as held:
            try:
                self._fence.prime(found.token, found.holder)  # durable before the application does anything
                if self._exclusive:
                    held.enter_context(self._fence.write(found.token, found.holder))
            except (StaleToken, EngineError, OutcomeUnknown) as error:
                return _turn_away(self._door.answer(error), environ, start_response)
            return self._admit(found, environ, start_response, held.pop_all())

    def _admit(
        self, admitted: Admitted, environ: WSGIEnvironment, start_response: StartResponse, held: ExitStack
    ) -> Iterable[bytes]:
        started = False

        def start(*answer: Any) -> Any:
            nonlocal started
            started = True
            return start_response(*answer)

        with ExitStack() as unless_begun:
            unless_begun.push(held)
            environ[ADMITTED] = admitted
            body: Iterable[bytes] = ()
            try:
                pieces = body = self._application(environ, start)
                if not started:  # a generator: its code, and so its check, runs with the first piece
                    rest = iter(body)
                    pieces = chain([next(rest, b"")], rest)
            except StaleToken as stale:
                _close(body)
                return _reply(self._door.answer(stale), environ, start_response, sys.exc_info())
            unless_begun.pop_all()
        return body if pieces is body and not self._exclusive else _Body(body, pieces, held)


class _Body:
    """The application's answer. When the server closes it, the fence's lock is released."""

    def __init__(self, body: Iterable[bytes], pieces: Iterable[bytes], held: ExitStack) -> None:
        self._body = body
        self._pieces = pieces
        self._held = held

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._pieces)

    def close(self) -> None:
        with self._held:
            _close(self._body)


def _close(body: Iterable[bytes]) -> None:
    close = getattr(body, "close", None)
    if close is not None:
        close()


def _turn_away(
    answer: ErrorResponse, environ: WSGIEnvironment, start_response: StartResponse
) -> Iterable[bytes]:
    """Answer a request that the application does not see. The body is read first: a server closes a connection with unread data, and a
    client that still sends would see an error instead of the answer."""
    length = environ.get("CONTENT_LENGTH") or "0"
    left = min(int(length), DRAINED_BYTES_MAX) if length.isdecimal() else 0
    if "HTTP_EXPECT" not in environ:  # with this header the client sends its body only after a "100 Continue"
        with suppress(OSError):
            while left > 0 and (part := environ["wsgi.input"].read(min(left, _PIECE_BYTES))):
                left -= len(part)
    return _reply(answer, environ, start_response)


def _reply(
    answer: ErrorResponse, environ: WSGIEnvironment, start_response: StartResponse, failed: Any = None
) -> Iterable[bytes]:
    start_response(f"{answer.status.value} {answer.status.phrase}", list(answer.headers), failed)
    return [] if environ["REQUEST_METHOD"] == "HEAD" else [answer.body]  # RFC 9110, 9.3.2
