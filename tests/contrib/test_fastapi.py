"""One worker of all runs the background task, under the servers that people use."""

from __future__ import annotations

import asyncio
import signal
import socket
import time
from functools import partial

import pytest

from incumbent.contrib import fastapi
from incumbent.contrib.fastapi import leader_lifespan
from incumbent.errors import InvalidInput
from tests.contrib.judge import acts, faults
from tests.contrib.server import UVICORN, Server, strike

SERVERS = {
    "uvicorn": f"{UVICORN} web:app",
    "uvicorn --reload": "uvicorn --port 0 --reload web:app",
    "gunicorn --preload": "gunicorn --worker-class asgi --workers 2 --preload --bind 127.0.0.1:0 web:app",
}


@pytest.mark.slow
@pytest.mark.timeout(150)
@pytest.mark.parametrize("command", SERVERS.values(), ids=SERVERS)
def test_a_worker_that_ends_is_replaced(command: str, tmp_path) -> None:
    server = Server(tmp_path, FENCED="1")
    (tmp_path / "watched.py").write_text("")
    with server.running(*command.split()) as process:
        leader = server.next_act()
        if "--reload" in command:
            (tmp_path / "watched.py").write_text("changed = True")
        else:
            strike(leader.pid, signal.SIGKILL, 0)
        following = server.next_act(leader.at_ns, leader.pid)
        assert following.token > leader.token
        process.terminate()
        process.wait(60)  # if the kill interrupted a health check, uvicorn first waits 30 s for it
    assert faults(acts(server.history)) == []


async def test_the_task_that_returns_is_not_run_again_and_one_that_fails_is(
    tmp_path, caplog, monkeypatch
) -> None:
    monkeypatch.setattr(fastapi, "STAND_AGAIN_S", 0.01)
    runs = []

    async def work(term) -> None:
        runs.append(term.token)
        if len(runs) == 1:
            raise ValueError("on purpose")

    url = f"local://{tmp_path}/x"
    one, two = (leader_lifespan(url, "e", work, ttl=30, fenced=True) for _ in range(2))
    async with one(None), two(None):
        async with asyncio.timeout(20):
            while len(runs) < 2:
                await asyncio.sleep(0.01)
        await asyncio.sleep(0.3)
        assert len(runs) == 2  # before shutdown, during which the other worker may be elected
    assert "on purpose" in caplog.text


def test_a_blocking_function_and_a_wrong_url_are_refused_at_once(tmp_path) -> None:
    with pytest.raises(InvalidInput, match="work: is not an `async def` function"):
        leader_lifespan(f"local://{tmp_path}/x", "e", time.sleep)
    with pytest.raises(InvalidInput, match="url"):
        leader_lifespan("nowhere", "e", asyncio.sleep)


def test_invalid_election_and_signature_are_rejected(tmp_path) -> None:
    with pytest.raises(InvalidInput, match="election: has 0 bytes"):
        leader_lifespan(tmp_path, "", asyncio.sleep)
    with pytest.raises(InvalidInput, match="work: cannot be called as work"):
        leader_lifespan(tmp_path, "e", lambda: asyncio.sleep(1))


@pytest.mark.parametrize("form", ["lambda", "partial", "object"])
async def test_work_may_be_any_async_callable(form, tmp_path) -> None:
    ran = asyncio.Event()

    async def work(term, event) -> None:
        event.set()

    class Work:
        async def __call__(self, term) -> None:
            ran.set()

    forms = {"lambda": lambda term: work(term, ran), "partial": partial(work, event=ran), "object": Work()}
    async with leader_lifespan(tmp_path / "x", "e", forms[form], fenced=True)(None):
        assert await asyncio.wait_for(ran.wait(), 20)


async def test_permanent_engine_error_fails_startup(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(fastapi, "STARTUP_WAIT_S", 30)
    (tmp_path / "x").touch()  # where the engine needs a directory
    with pytest.raises(InvalidInput, match="url"):
        async with leader_lifespan(f"local://{tmp_path}/x", "e", asyncio.sleep)(None):
            pass


@pytest.mark.slow
@pytest.mark.parametrize("hangs", [False, True])
async def test_unreachable_engine_does_not_prevent_startup(hangs, caplog, monkeypatch) -> None:
    monkeypatch.setattr(fastapi, "STARTUP_WAIT_S", 0.05 if hangs else 30)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if hangs:
            server.listen()
        url = f"redis://127.0.0.1:{server.getsockname()[1]}?timeout=0.3"
        async with leader_lifespan(url, "e", asyncio.sleep)(None), asyncio.timeout(20):
            while "this worker campaigns again in 2.0 s" not in caplog.text:
                await asyncio.sleep(0.01)
