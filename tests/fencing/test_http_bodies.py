"""The middlewares receive a body before they check its token, and send a response after they release the lock."""

import asyncio
import errno
from contextlib import closing
from io import BytesIO
from tempfile import SpooledTemporaryFile
from unittest.mock import AsyncMock, Mock

import pytest

from incumbent.errors import EngineUnavailable, Overloaded, StaleToken
from incumbent.fencing import asgi, spool, wsgi
from incumbent.fencing.memory import Fence

LARGE = bytes(range(256)) * (spool.MEMORY_BYTES_MAX // 200)
SCOPE = {"type": "http", "method": "PUT", "headers": [(b"fencing-token", b"7")]}
START = {"type": "http.response.start", "status": 200, "headers": []}
END = {"type": "http.response.body", "body": b"ok", "more_body": False}


@pytest.fixture
def fence():
    return Fence("scheduler", wait_s=0.01)


@pytest.fixture(params=["asgi", "wsgi"])
def put(request):
    return put_asgi if request.param == "asgi" else put_wsgi


async def put_asgi(fence, body, length=None, **options):
    """Send the file `body` to an application that echoes it. Return the status and the response's body."""

    async def echo(_, receive, send):
        await send(START)
        while (message := await receive())["more_body"]:
            await send(message | {"type": "http.response.body"})
        await send(message | {"type": "http.response.body"})

    async def receive():
        piece = body.read(100_000)
        if not piece and body.tell() < (length or 0):
            return {"type": "http.disconnect"}
        return {"type": "http.request", "body": piece, "more_body": bool(piece)}

    headers = [] if length is None else [(b"content-length", b"%d" % length)]
    send = AsyncMock()
    await asgi.Fenced(echo, fence, **options)(SCOPE | {"headers": SCOPE["headers"] + headers}, receive, send)
    if not send.called:
        return None, b""
    start, *rest = sent(send)
    return start["status"], b"".join(message["body"] for message in rest)


async def put_wsgi(fence, body, length=None, framing=None, **options):
    def echo(environ, start_response):
        start_response("200 OK", [])
        yield from environ["wsgi.input"]

    if framing is None:
        framing = {"wsgi.input_terminated": True} if length is None else {"CONTENT_LENGTH": str(length)}
    environ = {"REQUEST_METHOD": "PUT", "HTTP_FENCING_TOKEN": "7", "wsgi.input": body} | framing
    start = Mock()
    with closing(wsgi.Fenced(echo, fence, **options)(environ, start)) as response:
        return int(start.call_args.args[0][:3]), b"".join(response)


def sent(send):
    return [call.args[0] for call in send.call_args_list]


@pytest.mark.parametrize("exclusive", [False, True])
@pytest.mark.parametrize("has_length", [False, True])
@pytest.mark.parametrize("data", [b"", LARGE], ids=["empty", "large"])
async def test_a_body_up_to_the_limit_arrives_unchanged(put, fence, data, has_length, exclusive):
    length = len(data) if has_length else None
    assert await put(fence, BytesIO(data), length, exclusive=exclusive, max_body_bytes=len(LARGE)) == (
        200,
        data,
    )


@pytest.mark.parametrize("exclusive", [False, True])
async def test_the_token_is_checked_after_the_body_has_arrived(put, fence, exclusive):
    """P33."""

    class Overtaken(BytesIO):
        def read(self, size):
            fence.prime(8)
            return super().read(size)

    status, _ = await put(fence, Overtaken(b"old"), 3, exclusive=exclusive)
    assert status == 412


@pytest.mark.parametrize("length", [None, 4])
async def test_a_body_above_the_limit_is_rejected_before_the_check(put, fence, length):
    status, body = await put(fence, BytesIO(b"four"), length, max_body_bytes=3)
    assert (status, fence.highest()) == (413, 0)
    assert b"max_body_bytes" in body


async def test_a_body_that_ends_early_is_not_handled(put, fence):
    status, _ = await put(fence, BytesIO(b"ol"), 3)
    assert (status, fence.highest()) == (400 if put is put_wsgi else None, 0)


async def test_a_full_disk_makes_the_fence_unavailable(put, fence, monkeypatch):
    monkeypatch.setattr(SpooledTemporaryFile, "rollover", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    status, _ = await put(fence, BytesIO(LARGE))
    assert (status, fence.highest()) == (503, 0)


async def test_a_wsgi_body_without_a_known_end_is_rejected(fence):
    status, _ = await put_wsgi(fence, BytesIO(b"old"), framing={"HTTP_TRANSFER_ENCODING": "chunked"})
    assert (status, fence.highest()) == (411, 0)


async def test_a_terminated_wsgi_input_is_read_beyond_its_declared_length(fence):
    """A filter that decompresses the body leaves the original Content-Length."""
    framing = {"CONTENT_LENGTH": "3", "wsgi.input_terminated": True}
    assert await put_wsgi(fence, BytesIO(b"inflated"), framing=framing) == (200, b"inflated")
    for body, expected in ((b"inflated", 413), (b"ol", 400)):
        status, _ = await put_wsgi(fence, BytesIO(body), framing=framing, max_body_bytes=4)
        assert status == expected


async def test_any_other_wsgi_input_is_read_only_up_to_its_declared_length(fence):
    assert await put_wsgi(fence, BytesIO(b"oldPUT /next"), 3) == (200, b"old")


async def respond(fence, application, send, scope=SCOPE, **options):
    receive = AsyncMock(side_effect=[{"type": "http.request"}, {"type": "http.disconnect"}])
    await asgi.Fenced(application, fence, **options)(scope, receive, send)


async def test_an_asgi_application_ends_under_the_lock_and_its_response_is_sent_without_it(fence):
    """P33: a paused client that doesn't read its response can't block its successor."""
    trailers = {"type": "http.response.trailers", "headers": []}

    async def application(scope, receive, send):
        assert list(scope["extensions"]) == ["http.response.trailers"]
        assert [(await receive())["type"] for _ in range(2)] == ["http.request", "http.disconnect"]
        for message in (START, END, trailers):
            await send(message)
        with pytest.raises(EngineUnavailable):
            fence.prime(8)

    send = AsyncMock(side_effect=lambda _: fence.prime(8))
    extensions = {"http.response.trailers": {}, "http.response.pathsend": {}}
    await respond(fence, application, send, SCOPE | {"extensions": extensions})
    assert sent(send) == [START, END, trailers]


async def test_an_asgi_application_may_wait_for_the_disconnect_that_follows_its_response(fence):
    requests = asyncio.Queue()
    requests.put_nowait({"type": "http.request"})

    async def application(_scope, receive, send):
        await receive()
        listening = asyncio.create_task(receive())
        await asyncio.sleep(0)
        await send(START)
        await send(END)
        assert await listening == await receive() == {"type": "http.disconnect"}

    send = AsyncMock()
    await asyncio.wait_for(asgi.Fenced(application, fence)(SCOPE, requests.get, send), 10)
    assert sent(send) == [START, END]


@pytest.mark.parametrize(("error", "messages"), [(KeyError(), [START, END]), (StaleToken("e", 7, 9), [])])
async def test_a_complete_response_survives_a_later_error_unless_the_token_was_stale(fence, error, messages):
    async def application(_scope, _receive, send):
        await send(START)
        await send(END)
        raise error

    send = AsyncMock()
    with pytest.raises(type(error)):
        await respond(fence, application, send)
    assert sent(send) == messages


async def test_an_endless_response_fails_and_releases_the_lock(fence):
    async def on_asgi(_scope, _receive, send):
        await send(START)
        while True:
            await send(END | {"more_body": True})

    def on_wsgi(_, start_response):
        start_response("200 OK", [])
        while True:
            yield b"ok"

    server = AsyncMock()
    with pytest.raises(Overloaded, match="max_body_bytes"):
        await respond(fence, on_asgi, server, max_body_bytes=9)
    with pytest.raises(Overloaded, match="max_body_bytes"):
        wsgi.Fenced(on_wsgi, fence, max_body_bytes=9)(
            {"REQUEST_METHOD": "PUT", "HTTP_FENCING_TOKEN": "7"}, server
        )
    server.assert_not_called()
    fence.prime(8)
