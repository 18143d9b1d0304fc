"""WSGI middleware (PEP 3333) that rejects requests from a former leader."""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from itertools import chain
from typing import Any, Final
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from incumbent.errors import EngineError, OutcomeUnknown, StaleToken
from incumbent.fencing.api import Fence
from incumbent.fencing.http import ADMITTED, Admitted, ErrorResponse, RequestCheck, Required, not_allowed
from incumbent.fencing.spool import MAX_BODY_BYTES, Spool, check_max_body
from incumbent.fencing.wsgi_bodies import CollectedResponse, drain, receive_body
from incumbent.system import callbacks

_TOKEN: Final = "HTTP_FENCING_TOKEN"  # noqa: S105 - a header's name
_HOLDER: Final = "HTTP_FENCING_HOLDER"


class Fenced:
    """Checks the ``Fencing-Token`` header of each request: ``application = Fenced(application, fence)``.

    The middleware responds by itself in these cases:

    - 412: the token is lower than the highest accepted one, which is returned in ``Fencing-Token-Highest``.
    - 428: a required token is missing.
    - 400: the token is malformed, or the body ended early.
    - 411: the body has no length, and the server doesn't report its end.
    - 413: the body is too large.
    - 503: the fence didn't respond in time.

    Any other request with a token raises the fence, and the application finds the token in
    ``environ["incumbent.fencing"]``. If the application raises `StaleToken` before it starts its response,
    the client also gets a 412. Flask and Django catch it first, so they need an error handler.

    The token is checked after the whole body has arrived. A body of more than 1 MiB is kept in a temporary file.

    Args:
        application: The application to wrap.
        fence: The fence that stores the highest token. Every thread of the server must be able to use it.
        exclusive: Hold the fence's lock until the application has produced its whole response, and only then send
            that. The lock covers all workers that share the fence, and has no idle limit. Safe methods, such as
            GET, only hold it with ``required="always"``. If it was lost, `OutcomeUnknown` replaces the response.
            Pass False if every handler checks the token again in its own transaction.
        max_body_bytes: The largest request, and with `exclusive` the largest response. The default is 64 MiB.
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
        exclusive: bool = True,
        max_body_bytes: int = MAX_BODY_BYTES,
        required: str = Required.WRITES,
        allows: Callable[[WSGIEnvironment], bool] | None = None,
    ) -> None:
        self._application = application
        self._allows = allows
        self._max_body_bytes = check_max_body(max_body_bytes)
        self._door = RequestCheck(fence, exclusive=exclusive, required=required)
        self._fence = self._door.fence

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
        with ExitStack() as cleanup:
            pieces = self._admit(found, environ, start_response, cleanup)
            return _Body(pieces, cleanup.pop_all())

    def _admit(
        self, admitted: Admitted, environ: WSGIEnvironment, start_response: StartResponse, cleanup: ExitStack
    ) -> Iterable[bytes]:
        body = cleanup.enter_context(Spool(self._max_body_bytes))
        try:
            problem = receive_body(environ, body)
        except EngineError as error:
            if body.size == 0:  # otherwise the server no longer has the declared length
                drain(environ)
            problem = self._door.answer(error)
        if problem is not None:
            return _reply(problem, environ, start_response)
        environ[ADMITTED] = admitted
        holds_lock = self._door.holds_lock(environ["REQUEST_METHOD"])
        with ExitStack() as held:
            try:
                self._fence.prime(
                    admitted.token, admitted.holder
                )  # durable before the application does anything
                if holds_lock:
                    held.enter_context(self._fence.write(admitted.token, admitted.holder))
            except (StaleToken, EngineError, OutcomeUnknown) as error:
                return _reply(self._door.answer(error), environ, start_response)
            if not holds_lock:
                return self._run(environ, start_response, cleanup)
            # The response waits until the lock is released, so that a client that doesn't read it can't keep the lock.
            response = CollectedResponse(cleanup.enter_context(Spool(self._max_body_bytes)))
            with self._door.handling(), ExitStack() as application:
                response.collect(self._run(environ, response.start, application))
            try:
                held.close()
            except (EngineError, OutcomeUnknown) as error:
                raise self._door.lock_lost(error) from error
        return response.pass_on(start_response)

    def _run(
        self, environ: WSGIEnvironment, start_response: StartResponse, cleanup: ExitStack
    ) -> Iterable[bytes]:
        """Call the application, and return its response, which `cleanup` closes."""
        started = False

        def start(*answer: Any, **options: Any) -> Any:
            nonlocal started
            started = True
            return start_response(*answer, **options)

        try:
            body = self._application(environ, start)
            if hasattr(body, "close"):
                cleanup.callback(body.close)
            if started:
                return body
            rest = iter(body)  # a generator: its code, and so its check, runs with the first piece
            return chain([next(rest, b"")], rest)
        except StaleToken as stale:
            return _reply(self._door.answer(stale), environ, start_response, sys.exc_info())


class _Body:
    """A response, with what must be closed once the server has sent it."""

    def __init__(self, pieces: Iterable[bytes], cleanup: ExitStack) -> None:
        self._pieces = pieces
        self._cleanup = cleanup

    def __iter__(self) -> Iterator[bytes]:
        yield from self._pieces  # a generator keeps this object, and so the request's body, alive

    def close(self) -> None:
        self._cleanup.close()


def _turn_away(
    answer: ErrorResponse, environ: WSGIEnvironment, start_response: StartResponse
) -> Iterable[bytes]:
    """Respond to a request whose body has not been read."""
    drain(environ)
    return _reply(answer, environ, start_response)


def _reply(
    answer: ErrorResponse, environ: WSGIEnvironment, start_response: StartResponse, failed: Any = None
) -> Iterable[bytes]:
    start_response(f"{answer.status.value} {answer.status.phrase}", list(answer.headers), failed)
    return [] if environ["REQUEST_METHOD"] == "HEAD" else [answer.body]  # RFC 9110, 9.3.2
