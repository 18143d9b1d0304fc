"""The programs with locks in docs/guides/locks.md and in the FastAPI guide run as pasted."""

import asyncio
import json
import subprocess
import sys

import psycopg
import pytest

import incumbent.blocking
from incumbent.fencing.sql import Check
from tests.examples import ROOT, programs, run, sections
from tests.servers.postgres import postgres

LOCKS = ROOT / "docs/guides/locks.md"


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


@pytest.mark.parametrize("title", ["Timeouts", "When a lock is lost", "Without a block"])
async def test_an_example_of_the_guide_works_under_its_lock_and_releases_it(tmp_path, title):
    (block,), held = sections(LOCKS)[title], []

    def work(*_, **__):
        held.append(bool(client.election("lock/backup").leader()))

    with incumbent.Client(tmp_path) as client:
        names = {"incumbent": incumbent, "client": client}
        await asyncio.to_thread(exec, block, names | {"back_up": work, "send": work, "outbox": [1]})
        work()
    assert held == [True, False]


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

            with db.transaction():
                Check("lock/account-1", paramstyle="pyformat").run(db.cursor(), 2**62)
            assert (await deposit(app))[0] == 503
            assert db.execute("select balance from account").fetchone() == (10,)
