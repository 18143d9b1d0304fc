"""The examples of the FastAPI guide run as pasted under `uvicorn[standard]`, which uses uvloop."""

import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.request import urlopen

import psycopg
import pytest

from incumbent.fencing.sql import Check
from tests.contrib.other_packages import UVICORN_STANDARD
from tests.contrib.server import SRC, Server
from tests.examples import ROOT, blocks
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.surroundings.programs import installed

pytestmark = [pytest.mark.slow, pytest.mark.linux]

SHOP, NESTED, TASK, CONSUMER, UNSTOPPABLE, BANK = blocks(ROOT / "docs/frameworks/fastapi.md", "python")
APPLICATION = """
import asyncio, os, types
from contextlib import asynccontextmanager
from fastapi import FastAPI
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan

async def work(*_, **__):
    print("working on", type(asyncio.get_running_loop()).__module__, flush=True)
    await asyncio.sleep(0.1)

async def start_up(): ...

url, consumer = os.environ["INCUMBENT_URL"], types.SimpleNamespace(start=work, stop=start_up)
clean_up = report = send_next = start_reminders = work
shut_down = start_up
"""
"""The names that the guide's fragments leave to the reader."""
FRAGMENTS = {
    "nested": NESTED.replace('"10m"', '"1s"'),
    "task": TASK,
    "consumer": CONSUMER,
    "unstoppable": UNSTOPPABLE,
}


@pytest.fixture(scope="module")
def database():
    with postgres(fsync="off") as server:
        yield server.url()


@pytest.fixture(scope="module", params=["redis", "postgresql"])
def url(request, database, tmp_path_factory):
    if request.param == "postgresql":
        yield database
    else:
        with redis(tmp_path_factory.mktemp("redis")) as server:
            yield server.url()


@contextmanager
def serving(program, directory, **environment):
    (directory / "main.py").write_text(program)
    path = os.pathsep.join(map(str, [installed(UVICORN_STANDARD), SRC]))
    server = Server(directory, PYTHONPATH=path, **environment)
    with server.running("uvicorn", "--port=0", "main:app") as process:
        server.wait(lambda _: "Uvicorn running" in server.log)
        yield server
        process.terminate()
        process.wait(20)
    assert "Traceback" not in server.log


def test_first_example_runs_its_job(url, tmp_path):
    with serving(SHOP, tmp_path, INCUMBENT_URL=url) as server:
        server.wait(lambda _: "cleaning up, with token" in server.log)


@pytest.mark.parametrize("name", FRAGMENTS)
def test_fragment_runs_its_work_on_uvloop(url, name, tmp_path):
    with serving(APPLICATION + FRAGMENTS[name], tmp_path, INCUMBENT_URL=url) as server:
        server.wait(lambda _: "working on uvloop" in server.log)


def test_concurrent_deposits_are_all_counted(url, database, tmp_path):
    number = int(url == database)  # each engine's tokens need their own fence
    with psycopg.connect(database) as db:
        db.execute(Check("any").schema)
        db.execute("create table if not exists account (number int, balance int)")
        db.execute("insert into account values (%s, 0)", [number])
    program = BANK.replace("blocking.connect(DATABASE_URL)", f"blocking.connect({url!r})")
    assert program != BANK
    with serving(program.replace("timeout=5", "timeout=30"), tmp_path, DATABASE_URL=database) as server:
        address = re.search(r"running on (\S+)", server.log)[1]

        def deposit(_):
            with urlopen(f"{address}/accounts/{number}/deposits?amount=1", b"") as response:
                return json.load(response)["balance"]

        with ThreadPoolExecutor(5) as pool:
            assert sorted(pool.map(deposit, range(5))) == [1, 2, 3, 4, 5]
