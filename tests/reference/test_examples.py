"""The examples in docs/reference/api.md, locks.md and metrics.md run as pasted."""

import asyncio
import time
from contextlib import closing, nullcontext
from http.client import HTTPConnection
from unittest.mock import AsyncMock, Mock

import pytest
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

import incumbent
from incumbent.recipes import held_term, locked
from tests.examples import blocks, run, sections
from tests.reference.pages import FOLDER

API = sections(FOLDER / "api.md")
LOCKS = sections(FOLDER / "locks.md")


@pytest.fixture
def client(tmp_path):
    with incumbent.Client(tmp_path / "locks") as connected:
        yield connected


async def test_the_first_example_works_under_its_lock(tmp_path):
    back_up = Mock()
    names = await run(
        blocks(FOLDER / "api.md", "python")[0], ("/var/lib/app", f"{tmp_path}/a"), back_up=back_up
    )
    await names["client"].close_async()
    back_up.assert_called_once_with(fencing_token=names["term"].token)


async def test_the_example_of_an_async_cluster_locks_and_leads(tmp_path):
    (block,), back_up, terms = API["Other ways to connect"], AsyncMock(), []

    async def work(term):
        terms.append(term.election)

    names = await run(block, ("/var/lib/app", f"{tmp_path}/a"), back_up=back_up, work=work)
    back_up.assert_awaited_once_with(fencing_token=names["term"].token)
    assert terms == ["scheduler"]


async def test_the_example_of_try_hold_works_under_its_lock(client):
    (block,), back_up = API["try_hold and try_campaign"], Mock()
    names = await run(block, client=client, back_up=back_up)
    back_up.assert_called_once_with(fencing_token=names["term"].token)


async def test_a_locked_method_gets_its_cluster_from_a_function(tmp_path):
    class Shop:
        def __init__(self, cluster):
            self.cluster = cluster

        @locked(lambda self: self.cluster, lambda email: f"welcome-{email.lower()}", if_taken="skip")
        async def welcome(self, email, language="en"):
            return held_term().election, email, language

    async with incumbent.connect(tmp_path, ttl=60) as cluster:
        assert await Shop(cluster).welcome("Ann") == ("lock/welcome-ann", "Ann", "en")


async def test_the_example_of_a_name_from_a_function_holds_that_lock(client):
    (block,), calls = LOCKS["Names"], []

    async def send_welcome(*arguments):
        calls.append((held_term().election, *arguments))

    await (await run(block, client=client, send_welcome=send_welcome))["welcome"]("Ann")
    assert calls == [("lock/welcome-ann", "Ann", "en")]


async def test_the_example_of_max_hold_works_under_its_lock(client):
    (block,), export = LOCKS["A limit for hung holders"], Mock()
    names = await run(block, client=client, export=export)
    export.assert_called_once_with(fencing_token=names["term"].token)


def test_a_nested_block_is_rejected_or_finds_the_lock_taken(client):
    with client.lock("a"):
        with pytest.raises(incumbent.InvalidInput), client.lock("a"):
            pass
        with pytest.raises(incumbent.LockTaken), client.lock("a").hold(timeout=0.1):
            pass


@pytest.mark.parametrize("end", ["disconnect", "loss"])
async def test_the_locked_stream_is_closed_before_its_lock_is_released(client, end):
    (block,) = LOCKS["Streams"]
    response, sent, holders = (await run(block))["LockedStream"], asyncio.Event(), []

    async def rows():
        try:
            yield "row"
        finally:
            holders.extend(each.candidate for each in election.candidates())

    async def send(message):
        if message.get("body"):
            sent.set()
            await asyncio.Event().wait()  # a slow client, so the generator is suspended

    async def receive():
        await sent.wait()
        if end == "loss":
            await asyncio.to_thread(election.operations.evict, "a")
        return {"type": "http.disconnect"}

    election = client.election("lock/export")
    with pytest.raises(incumbent.LeadershipLost) if end == "loss" else nullcontext():
        await response(client.lock("export", holder="a"), rows())({"type": "http"}, receive, send)
    assert holders == ["a"]
    async with client.lock("export").hold(timeout=10) as term:
        assert term.is_valid


async def test_an_exception_handler_responds_when_the_lock_of_a_stream_is_taken(client):
    (block,), messages = LOCKS["Streams"], asyncio.Queue()
    response = (await run(block, ("timeout=5", "timeout=0")))["LockedStream"]

    async def rows():
        yield "row"

    async def export(_request):
        return response(client.lock("export"), rows())

    handlers = {incumbent.LockTaken: lambda *_: Response(status_code=503)}
    app = Starlette(routes=[Route("/", export)], exception_handlers=handlers)
    async with client.lock("export"):
        await app({"type": "http", "method": "GET", "path": "/"}, asyncio.Event().wait, messages.put)
    assert messages.get_nowait()["status"] == 503


def test_the_example_of_a_board_serves_its_endpoints_while_it_leads(client):
    (block,), statuses = blocks(FOLDER / "metrics.md", "python"), []

    def status(path):
        with closing(HTTPConnection(*names["server"].address, timeout=30)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status

    def work(_term):
        while status("/leader") != 200:  # the board is told in another thread
            time.sleep(0.01)
        statuses.extend(map(status, ["/livez", "/ready", "/leader/scheduler", "/metrics"]))

    names = {"client": client, "work": work}
    exec(block.replace("8080)):", "0)) as server:"), names)
    assert statuses == [200] * 4
