"""One worker of all runs the background task, under the servers that people use."""

import asyncio
import signal
import socket
import time
from contextlib import suppress
from functools import partial
from types import SimpleNamespace

import pytest
from fastapi import FastAPI

import incumbent
from incumbent.contrib import fastapi
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan
from incumbent.errors import InvalidInput
from tests.contrib.judge import acts, faults
from tests.contrib.server import UVICORN, Server, strike
from tests.examples import ROOT, blocks
from tests.leadership.campaign.test_work import Service
from tests.leadership.lab import until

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
        if "gunicorn" in command:  # a worker that is still starting misses SIGTERM, and is killed 30 s later
            server.wait(lambda _: server.log.count("ASGI server listening") == 3)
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


@pytest.mark.parametrize("form", ["async function", "object", "class"])
async def test_context_manager_is_exited_at_shutdown(form, tmp_path) -> None:
    service = Service()
    async with leader_lifespan(tmp_path, "e", service.work(form), ttl=30, fenced=True)(None):
        await until(lambda: service.log)
    assert service.log == ["start", "stop"]


async def test_task_that_the_work_leaves_is_reported_while_the_worker_leads(tmp_path, caplog) -> None:
    tasks = []

    async def work(term) -> None:
        tasks.append(asyncio.create_task(asyncio.sleep(100), name="reminders"))

    async with leader_lifespan(tmp_path, "e", work, ttl=30, fenced=True)(None):
        await until(lambda: "left task 'reminders' (sleep) running" in caplog.text)
    assert tasks[0].cancel()


async def test_work_that_catches_its_cancellation_gives_up_the_term(tmp_path) -> None:
    started = asyncio.Event()

    async def work(term) -> None:
        started.set()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(100)

    async with asyncio.timeout(20), leader_lifespan(tmp_path, "e", work, ttl=30, fenced=True)(None):
        await started.wait()
    async with incumbent.connect(tmp_path) as cluster:
        assert await cluster.election("e").leader() is None


@pytest.mark.slow
@pytest.mark.timeout(150)
@pytest.mark.parametrize("name", [pytest.param("uvicorn", marks=pytest.mark.long), "gunicorn --preload"])
def test_worker_exits_with_its_term_and_is_replaced(name, tmp_path) -> None:
    server = Server(tmp_path)

    def leaders(history) -> set[int]:
        return {act.pid for act in history if act.what == "act"}

    with (
        server.running(*SERVERS[name].replace("web:", "unstoppable:").split()) as process,
        incumbent.blocking.connect(server.url) as cluster,
    ):
        election = cluster.election("web")
        for count in (1, 2):
            server.wait(
                lambda history, n=count: len(leaders(history)) == n and len(election.candidates()) == 2
            )
            assert election.operations.resign().ok
        server.wait(lambda history: len(leaders(history)) == 3)  # of two workers, so one is a replacement
        server.wait(lambda _: len(election.candidates()) == 2)
        process.terminate()
        process.wait(60)
    assert faults(acts(server.history)) == []
    assert server.log.count("exits with its term") == server.log.count("exits with its term (resigned)") == 2
    assert "left thread" not in server.log


async def test_schedule_runs_each_tick_on_one_worker_and_survives_an_error(
    tmp_path, caplog, monkeypatch
) -> None:
    monkeypatch.setattr(fastapi, "STAND_AGAIN_S", 0.01)
    ticks = []

    async def work(tick, term) -> None:
        ticks.append(tick.at)
        if len(ticks) == 2:
            raise ValueError("on purpose")

    lifespan = schedule_lifespan(tmp_path, "s", work, every=0.02, ttl=30, fenced=True)
    async with lifespan(None), lifespan(None):
        await until(lambda: len(ticks) > 4 and "on purpose" in caplog.text)
    assert ticks == sorted(set(ticks))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"cron": "daily"}, "cron"),
        ({"every": 1, "missed": "some"}, "missed: is 'some'"),
        ({"every": 1, "name": ""}, "name: has 0 bytes"),
        ({"every": 1, "work": print}, "work: is not an `async def` function"),
        ({"every": 1, "work": lambda term: None}, r"cannot be called as work\(tick, term\)"),
    ],
)
def test_invalid_schedule_is_rejected_on_import(arguments, message, tmp_path) -> None:
    with pytest.raises(InvalidInput, match=message):
        schedule_lifespan(tmp_path, **({"name": "s", "work": asyncio.sleep} | arguments))


async def test_fragments_of_the_guide_run(tmp_path) -> None:
    calls = []

    def record(name):
        async def call(*_, **__) -> None:
            await asyncio.sleep(0.001)
            calls.append(name)  # last, because a start that is cancelled needs no stop

        return call

    names = {name: record(name) for name in ("clean_up", "report", "start_up", "shut_down", "send_next")}
    names |= {"consumer": SimpleNamespace(start=record("start"), stop=record("stop")), "incumbent": incumbent}
    names |= {"FastAPI": FastAPI, "client": incumbent.Client(tmp_path), **vars(fastapi)}
    texts = blocks(ROOT / "docs/frameworks/fastapi.md", "python")
    for expected, source in [
        ("start_up", "start_up"),
        ("send_next", "send_next"),
        ("start", "consumer.start"),
    ]:
        exec(next(text for text in texts if source in text), names)
        async with names["app"].router.lifespan_context(names["app"]):
            await until(partial(calls.count, expected))
    await names["client"].close_async()
    assert {"shut_down", "stop"} <= set(calls)
