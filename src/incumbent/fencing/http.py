"""The common part of the middlewares for ASGI and WSGI: reads a request's token, and words the answers to refused requests.

The middleware's check is not in one step with what the handler writes. To close that gap, it holds the fence's lock while the
handler runs (`exclusive`), or else the handler checks the token again in its own transaction.
"""

import json
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from enum import StrEnum
from http import HTTPStatus
from typing import Final

from incumbent.errors import (
    EngineError,
    IncumbentError,
    InvalidInput,
    OutcomeUnknown,
    StaleToken,
    Unsupported,
)
from incumbent.fencing.api import Fence
from incumbent.fencing.held_row import marked_as_held
from incumbent.fencing.rule import check_holder, parse_token
from incumbent.fencing.server import ServerFence
from incumbent.fencing.spool import BodyTooLarge
from incumbent.fencing.sqlfence import SqlFence

TOKEN_HEADER: Final = "Fencing-Token"  # noqa: S105 - a header's name
HOLDER_HEADER: Final = "Fencing-Holder"
HIGHEST_HEADER: Final = "Fencing-Token-Highest"
ADMITTED: Final = "incumbent.fencing"
"""The key of the ASGI scope or the WSGI environ under which the handler finds the request's `Admitted`."""
SAFE_METHODS: Final = frozenset({"GET", "HEAD", "OPTIONS", "TRACE"})
"""Methods that change nothing (RFC 9110, 9.2.1)."""
RETRY_AFTER_S: Final = 1
LENGTH_DIGITS_MAX: Final = 20


class Required(StrEnum):
    """Which requests must carry a token. A token that is there is always checked."""

    WRITES = "writes"  # every method but the safe ones
    ALWAYS = "always"
    NEVER = "never"


@dataclass(frozen=True, slots=True)
class Admitted:
    """The token and the holder of an admitted request, for a check in the handler's own transaction."""

    name: str
    token: int
    holder: str  # "" when the request does not say


@dataclass(frozen=True, slots=True)
class ErrorResponse:
    """The answer to a request that the handler does not see."""

    status: HTTPStatus
    headers: Sequence[tuple[str, str]]
    body: bytes


class RequestCheck:
    """Reads the headers of requests, and makes the answers to refused ones.

    Raises InvalidInput; Unsupported for `exclusive` with a fence that has no lock.
    """

    def __init__(self, fence: Fence, *, exclusive: bool, required: str) -> None:
        try:
            self._required = Required(required)
        except ValueError as error:
            raise InvalidInput(
                "required", f"{required!r} is unknown", f"use one of {', '.join(Required)}"
            ) from error
        if exclusive and not fence.exclusive:
            raise Unsupported(
                f"{fence.name}: this fence has no lock to hold while a handler runs; "
                "keep the token in a file or a database, or pass exclusive=False and check it again in the handler"
            )
        self._name = fence.name
        self._exclusive = exclusive
        # A disconnect would release the lock, but not stop the handler, whose writes are elsewhere.
        self.fence = fence.without_idle_limit() if exclusive and isinstance(fence, ServerFence) else fence

    def holds_lock(self, method: str) -> bool:
        """Whether the handler runs under the fence's lock. A request that needs no token doesn't write."""
        return self._exclusive and (method not in SAFE_METHODS or self._required is Required.ALWAYS)

    def handling(self) -> AbstractContextManager[None]:
        """The context for a handler that runs under the fence's lock."""
        return marked_as_held(self._name) if isinstance(self.fence, SqlFence) else nullcontext()

    def lock_lost(self, error: Exception) -> OutcomeUnknown:
        """The error that replaces the response if the lock was lost while the handler ran."""
        return OutcomeUnknown(
            f"{self._name}: the fence's lock was lost while the handler ran, so its writes were not fenced: {error}"
        )

    def read(
        self, method: str, tokens: Sequence[str], holders: Sequence[str]
    ) -> Admitted | ErrorResponse | None:
        """Check the headers, given as the values of all their lines. None: the request has no token and needs none."""
        try:
            holder = check_holder(_single(HOLDER_HEADER, holders))
            if tokens:
                return Admitted(self._name, parse_token(_single(TOKEN_HEADER, tokens)), holder)
        except InvalidInput as error:
            return self.answer(error)
        needed = self._required is Required.ALWAYS or (
            self._required is Required.WRITES and method not in SAFE_METHODS
        )
        if not needed:
            return None
        return error_response(
            HTTPStatus.PRECONDITION_REQUIRED, "token_missing", f"send {TOKEN_HEADER}"
        )  # RFC 6585, 3

    def answer(self, error: StaleToken | EngineError | OutcomeUnknown | InvalidInput) -> ErrorResponse:
        """The answer for an error of the fence."""
        match error:
            case StaleToken():
                highest = str(error.highest)
                extra = {"token": str(error.token), "highest": highest}  # as text: doubles lose bits
                return error_response(
                    HTTPStatus.PRECONDITION_FAILED,
                    "stale_token",
                    IncumbentError.__str__(error),  # without the advice for operators
                    extra,
                    (HIGHEST_HEADER, highest),
                )
            case InvalidInput():
                return error_response(HTTPStatus.BAD_REQUEST, "token_malformed", str(error))
            case BodyTooLarge():
                return error_response(HTTPStatus.CONTENT_TOO_LARGE, "body_too_large", str(error))
            case _:  # the handler did not run
                return error_response(
                    HTTPStatus.SERVICE_UNAVAILABLE,
                    "fence_unavailable",
                    "the fence is unavailable; nothing was done",
                    {},
                    ("Retry-After", str(RETRY_AFTER_S)),
                )


def declared_length(value: str | None) -> int | None:
    """Return the number in a Content-Length header, or None if there is none."""
    if value and value.isdecimal() and len(value) <= LENGTH_DIGITS_MAX:
        return int(value)
    return None


def not_allowed() -> ErrorResponse:
    """The answer to a client that may not write here: the fence was not asked."""
    return error_response(
        HTTPStatus.FORBIDDEN, "not_allowed", "this client is not allowed to write here; nothing was done"
    )


def _single(header: str, lines: Sequence[str]) -> str:
    """The value of a header that may come once. With two values it is unclear which one is meant."""
    if len(lines) > 1:
        raise InvalidInput("header", f"{header} appears {len(lines)} times", "send it once")
    return lines[0].strip(" \t") if lines else ""


def error_response(
    status: HTTPStatus,
    code: str,
    detail: str,
    extra: dict[str, str] | None = None,
    header: tuple[str, str] | None = None,
) -> ErrorResponse:
    body = json.dumps({"error": code, "detail": detail, **(extra or {})}).encode() + b"\n"
    headers = [("Content-Type", "application/json"), ("Content-Length", str(len(body)))]
    return ErrorResponse(status, [*headers, header] if header else headers, body)
