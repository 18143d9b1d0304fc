"""The examples of the FastAPI guide run as pasted under `uvicorn[standard]`, which uses uvloop."""

import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.request import urlopen

import psycopg
import pytest

import incumbent
from incumbent.fencing.sql import Check
from tests.contrib.other_packages import UVICORN_STANDARD
from tests.contrib.server import SRC, Server
from tests.examples import ROOT, blocks
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.surroundings.programs import installed

pytestmark = [pytest.mark.slow, pytest.mark.linux]

SHOP, NESTED, TASK, CONSUMER = blocks(ROOT / "docs/frameworks/fastapi.md", "python")
UNSTOPPABLE = 'app = FastAPI(lifespan=leader_lifespan(client, "x", lambda term: work(), exit_with_term=True))'
BANK = (ROOT / "examples/fastapi/bank/main.py").read_text()
APPLICATION = """
import asyncio, os, types, incumbent
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from fastapi import FastAPI
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan

async def work(*_, **__):
    print("working on", type(asyncio.get_running_loop()).__module__, flush=True)
    await asyncio.sleep(0.1)

async def start_up(): ...

client = incumbent.Client(os.environ["INCUMBENT_URL"])
consumer = types.SimpleNamespace(start=work, stop=start_up)
clean_up = report = send_next = work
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


def test_first_example_runs_its_job_and_locks_the_order(url, tmp_path):
    with serving(SHOP.replace("timeout=5", "timeout=0"), tmp_path, INCUMBENT_URL=url) as server:
        server.wait(lambda _: "cleaning up, with token" in server.log)
        address = re.search(r"running on (\S+)", server.log)[1] + "/orders/1/shipments"
        with incumbent.Client(url) as other, other.lock("order-1") as term:
            with pytest.raises(HTTPError, match="503") as rejected:
                urlopen(address, b"")
            rejected.value.close()
        with urlopen(address, b"") as response:
            assert json.load(response)["token"] > term.token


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
    program = BANK.replace("Client(DATABASE_URL)", f"Client({url!r})")
    assert program != BANK
    with serving(program.replace("timeout=5", "timeout=30"), tmp_path, DATABASE_URL=database) as server:
        address = re.search(r"running on (\S+)", server.log)[1]

        def deposit(_):
            with urlopen(f"{address}/accounts/{number}/deposits?amount=1", b"") as response:
                return json.load(response)["balance"]

        with ThreadPoolExecutor(5) as pool:
            assert sorted(pool.map(deposit, range(5))) == [1, 2, 3, 4, 5]
