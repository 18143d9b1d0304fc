"""The programs with locks in docs/guides/locks.md and in the FastAPI guide run as pasted."""

import asyncio
import json
import subprocess
import sys
from contextlib import nullcontext

import psycopg
import pytest

import incumbent.blocking
from incumbent.fencing.sql import Check
from incumbent.recipes import Lock
from tests.examples import ROOT, programs, run, sections
from tests.servers.postgres import postgres

LOCKS = ROOT / "docs/guides/locks.md"
REFERENCE = sections(ROOT / "docs/reference/locks.md")


@pytest.mark.slow
def test_copies_of_the_counter_take_turns(tmp_path):
    (program,) = programs(LOCKS)
    program.save(tmp_path)
    copies = [
        subprocess.Popen([sys.executable, program.name], cwd=tmp_path, stdout=subprocess.PIPE)
        for _ in range(3)
    ]
    printed = [int(line) for copy in copies for line in copy.communicate(timeout=50)[0].split()]
    assert sorted(printed) == list(range(1, 61))


@pytest.mark.parametrize("title", ["Limit the wait", "When a lock is lost", "Without a block"])
async def test_an_example_of_the_guide_works_under_its_lock_and_releases_it(tmp_path, title):
    (block,), held = sections(LOCKS)[title], []

    def work(*_, **__):
        held.append(bool(cluster.election("lock/backup").leader()))

    with incumbent.blocking.connect(tmp_path) as cluster:
        names = {"incumbent": incumbent, "Lock": Lock, "cluster": cluster, "lock": Lock(cluster, "backup")}
        await asyncio.to_thread(exec, block, names | {"back_up": work, "send": work, "outbox": [1]})
        work()
    assert held == [True, False]


async def test_the_example_of_try_hold(tmp_path):
    tokens = []

    async def back_up(fencing_token):
        tokens.append(fencing_token)

    with incumbent.blocking.connect(tmp_path) as cluster:
        await run(REFERENCE["Busy, or unreachable?"][0], Lock=Lock, cluster=cluster, back_up=back_up)
    assert len(tokens) == 1


async def test_the_example_of_max_hold(tmp_path):
    (block,) = REFERENCE["A limit for hung holders"]
    calls = []
    with incumbent.blocking.connect(tmp_path) as cluster:
        await run(block, Lock=Lock, cluster=cluster, export=lambda **given: calls.append(given))
    assert len(calls) == 1


@pytest.mark.parametrize("end", ["disconnect", "loss"])
async def test_the_locked_stream_is_closed_before_its_lock_is_released(tmp_path, end):
    (block,) = REFERENCE["Streams"]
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

    with incumbent.blocking.connect(tmp_path, ttl=30) as cluster:
        election = cluster.election("lock/export")
        with pytest.raises(incumbent.LeadershipLost) if end == "loss" else nullcontext():
            await response(Lock(cluster, "export", holder="a"), rows())({"type": "http"}, receive, send)
        assert holders == ["a"]
        async with Lock(cluster, "export").try_hold(10) as term:
            assert term is not None
            impatient, messages = (
                (await run(block, ("try_hold(5)", "try_hold(0)")))["LockedStream"],
                asyncio.Queue(),
            )
            await impatient(Lock(cluster, "export"), rows())({"type": "http"}, receive, messages.put)
            assert messages.get_nowait()["status"] == 503


async def deposit(app):
    scope = {
        "type": "http",
        "method": "POST",
        "path": "/accounts/1/deposits",
        "query_string": b"amount=1",
        "headers": [],
    }
    messages = asyncio.Queue()
    await app(scope, asyncio.Event().wait, messages.put)
    return (await messages.get())["status"], json.loads((await messages.get())["body"])


@pytest.mark.slow
async def test_the_fastapi_handler(monkeypatch):
    program = (ROOT / "examples/fastapi/bank/main.py").read_text()
    with postgres(fsync="off") as server, psycopg.connect(server.url(), autocommit=True) as db:
        db.execute(Check("any").schema)
        db.execute("create table account as select 1 as number, 0 as balance")
        monkeypatch.setenv("DATABASE_URL", server.url())
        names = await run(program, ("timeout=5", "timeout=30"))
        app, cluster = names["app"], names["client"]
        with cluster:
            responses = await asyncio.gather(*(deposit(app) for _ in range(10)))
            assert sorted(body["balance"] for _, body in responses) == list(range(1, 11))

            with db.transaction():
                db.execute("select from account for update")
                request = asyncio.create_task(deposit(app))
                election = cluster.election("lock/account-1")
                while not (holder := election.leader()):
                    await asyncio.sleep(0.01)
                await asyncio.to_thread(election.operations.evict, holder.candidate)
                assert (await request)[0] == 500

            Check("lock/account-1", paramstyle="pyformat").run(db.cursor(), 2**62)
            assert (await deposit(app))[0] == 503
            assert db.execute("select balance from account").fetchone() == (10,)
