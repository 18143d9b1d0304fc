"""The dashboard's HTTP routes: the page, its event stream, and the operations."""

import asyncio
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from pathlib import Path
from typing import Final

import msgspec
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route

from incumbent.dashboard.feed import EventFeed
from incumbent.dashboard.lists import COLUMNS_BY_VIEW, ViewQuery
from incumbent.dashboard.requests import OperationRequest
from incumbent.errors import IncumbentError, InvalidInput, OutcomeUnknown
from incumbent.leadership.connect import Cluster
from incumbent.leadership.support.engine_status import in_words
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.system.clock import wall_ms
from incumbent.text import get_logger

logger = get_logger("incumbent.dashboard")


STATIC: Final = Path(__file__).parent / "static"
MEDIA_TYPES: Final = {
    ".html": "text/html",
    ".css": "text/css",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}
VIEWERS_MAX: Final = 500
BODY_BYTES_MAX: Final = 16 * 1024
SEARCH_CHARS_MAX: Final = 200
OPERATION_S_MAX: Final = 45.0


class _FaultRequest(msgspec.Struct):
    node: str
    fault: str


type Operate = Callable[[Cluster, OperationRequest, str], Awaitable[tuple[bool, str]]]
"""Carries out a user's request. Returns whether it succeeded, and the result in words."""


def build_app(feed: EventFeed, operate: Operate | None) -> Starlette:
    async def events(request: Request) -> Response:
        if feed.viewers >= VIEWERS_MAX:
            return _result(
                f"The dashboard already has {VIEWERS_MAX} viewers. Try again later.",
                HTTPStatus.SERVICE_UNAVAILABLE,
            )
        headers = {"X-Accel-Buffering": "no"}  # or nginx would hold events back
        return StreamingResponse(
            feed.events(_query(request)), headers=headers, media_type="text/event-stream"
        )

    async def operations(request: Request) -> Response:
        if operate is None or request.user is None:
            return _result(
                "This dashboard is read-only. Start it with --allow-changes.", HTTPStatus.FORBIDDEN
            )
        return await _carry_out(feed, operate, await _body(request, OperationRequest), request.user)

    async def demo(request: Request) -> Response:
        if feed.sources.demo is None:
            return _result("This is not the demo.", HTTPStatus.NOT_FOUND)
        asked = await _body(request, _FaultRequest)
        await feed.sources.demo.apply(asked.node, asked.fault)
        feed.reader.index.notify()
        return _result("done")

    async def invalid(_: Request, error: Exception) -> Response:
        return _result(str(error), HTTPStatus.BAD_REQUEST)

    routes = [
        _file("/", STATIC / "index.html"),
        *(_file(f"/static/{path.name}", path) for path in STATIC.iterdir() if path.suffix in MEDIA_TYPES),
        Route("/api/events", events),
        Route("/api/operations", operations, methods=["POST"]),
        Route("/api/demo", demo, methods=["POST"]),
    ]
    return Starlette(routes=routes, exception_handlers={IncumbentError: invalid, ClientDisconnect: invalid})


async def _carry_out(feed: EventFeed, operate: Operate, asked: OperationRequest, user: str) -> Response:
    reader = feed.reader
    if not asked.reason.strip():
        raise InvalidInput("reason", "is empty", "enter the reason for this change")
    if asked.candidate is None and asked.verb in ("drain", "undrain", "release", "evict"):
        raise InvalidInput("candidate", "is missing", "specify the name of a candidate")
    if asked.election is None and asked.verb not in ("drain", "undrain"):
        raise InvalidInput("election", "is missing", "specify the name of an election")
    if asked.election is not None and asked.election not in reader.index.names:
        return _result("There is no election with this name.", HTTPStatus.NOT_FOUND)
    if reader.cluster is None:
        return _result("The engine is unreachable. Nothing was changed.", HTTPStatus.SERVICE_UNAVAILABLE)
    what = f"{asked.verb} {asked.candidate or ''}".rstrip()
    where = asked.election or "all elections"
    logger.info("%s requests %s on %s: %s", user, what, where, asked.reason)
    try:
        async with asyncio.timeout(OPERATION_S_MAX):
            ok, text = await operate(reader.cluster, asked, user)
    except (OutcomeUnknown, *TRANSIENT) as error:  # an earlier step of the operation may have taken effect
        ok, text = False, f"not confirmed, but it may have happened ({in_words(error)})"
    except IncumbentError as error:
        ok, text = False, in_words(error)
    logger.info("%s on %s: %s", what, where, text)
    if asked.election is None:
        page = ViewQuery("host", asked.candidate or "")
        for name in reader.index.names:
            reader.refresh(name)
    else:
        page = ViewQuery("election", asked.election)
        reader.refresh(asked.election)
    feed.record(page, {"at": wall_ms(), "user": user, "what": what, "reason": asked.reason, "result": text})
    return JSONResponse({"ok": ok, "text": text})


def _file(url: str, path: Path) -> Route:
    content = path.read_bytes()

    async def respond(_: Request) -> Response:
        return Response(content, media_type=MEDIA_TYPES[path.suffix])

    return Route(url, respond)


def _query(request: Request) -> ViewQuery:
    given = request.query_params
    view, offset = given.get("view", "overview"), given.get("offset", "")[:9]
    if view in ("election", "host", "voters"):
        return ViewQuery(view, given.get("name", ""))
    if view not in COLUMNS_BY_VIEW:
        raise InvalidInput("view", "is unknown", f"use one of {', '.join(COLUMNS_BY_VIEW)}")
    search = given.get("q", "")[:SEARCH_CHARS_MAX]
    start = int(offset) if offset.isdecimal() else 0
    return ViewQuery(view, "", search, given.get("state", ""), start, given.get("sort", ""))


async def _body[T](request: Request, kind: type[T]) -> T:
    body = b""
    async for chunk in request.stream():
        body += chunk
        if len(body) > BODY_BYTES_MAX:
            raise InvalidInput("body", "is too large", f"send at most {BODY_BYTES_MAX} bytes")
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidInput(
            "body", f"is not valid ({error})", "send a JSON object with the required keys"
        ) from error


def _result(text: str, status: HTTPStatus = HTTPStatus.OK) -> Response:
    return JSONResponse({"ok": status is HTTPStatus.OK, "text": text}, status)
