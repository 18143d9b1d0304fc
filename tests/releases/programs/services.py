"""A service behind a fence, WSGI and ASGI, and the pages for load balancers."""

import asyncio
import sys
from urllib.error import HTTPError
from urllib.request import urlopen
from wsgiref.util import setup_testing_defaults

import incumbent
from incumbent.fencing import asgi, files, memory, wsgi
from incumbent.server.board import Board
from incumbent.server.http import StatusServer
from incumbent.server.terms import pages


def application(environ, start_response):
    admitted = environ["incumbent.fencing"]
    start_response("200 OK", [])
    return [str(admitted.token).encode()]


def post(app, token):
    environ = {"REQUEST_METHOD": "POST", "HTTP_FENCING_TOKEN": token, "HTTP_FENCING_HOLDER": "a"}
    setup_testing_defaults(environ)
    answers = []
    body = b"".join(app(environ, lambda status, _headers, *_: answers.append(status)))
    return answers[0][:3], body


fenced = wsgi.Fenced(application, files.Fence(f"{sys.argv[1]}/http", "scheduler"))
assert post(fenced, "7") == ("200", b"7")
assert post(fenced, "6")[0] == "412"


async def answer(scope, _receive, send):
    assert scope["incumbent.fencing"].token == 7
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b""})


def status(url):
    try:
        with urlopen(url) as response:
            return response.status
    except HTTPError as error:
        with error:
            return error.code


async def until_status(url, expected):
    async with asyncio.timeout(30):
        while await asyncio.to_thread(status, url) != expected:
            await asyncio.sleep(0.05)


async def main():
    sent = []

    async def send(message):
        sent.append(message)

    async def receive():
        return {"type": "http.request", "body": b"", "more_body": False}

    app = asgi.Fenced(answer, memory.Fence("scheduler"))
    scope = {"type": "http", "method": "POST", "path": "/", "headers": [(b"fencing-token", b"7")]}
    await app(scope, receive, send)
    assert sent[0]["status"] == 200

    board = Board()
    with StatusServer(pages(board), ("127.0.0.1", int(sys.argv[2]))):
        where = f"http://127.0.0.1:{sys.argv[2]}"
        async with incumbent.connect(f"local://{sys.argv[1]}/services", ttl=30.0) as cluster:
            async with cluster.election("scheduler", listener=board).campaign():
                await until_status(f"{where}/leader", 200)
                for page in ("livez", "leader", "leader/scheduler", "metrics"):
                    assert await asyncio.to_thread(status, f"{where}/{page}") == 200
        await until_status(f"{where}/leader", 503)


asyncio.run(main())
