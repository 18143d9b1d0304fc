"""The examples on the page of fencing run, each on its own resource, and its limits are those of the source."""

import importlib
import inspect
import os
import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine

import incumbent
from incumbent.errors import StaleToken
from incumbent.fencing import asgi, files, memory, redisscript, rule, spool
from incumbent.fencing.limits import MAX_IDLE_S
from tests.contrib.other_packages import FLASK
from tests.examples import ROOT, blocks, run, sections
from tests.fencing.databases import Run
from tests.fencing.packages import S3
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.surroundings.programs import SRC, installed

PAGE = ROOT / "docs/guides/fencing.md"
SECTIONS = sections(PAGE)
MODULES = sorted(path.stem for path in (ROOT / "src/incumbent/fencing").glob("[a-z]*.py"))
TOKEN = 7
FIRST = blocks(PAGE, "python")[0]
WRITE = FIRST[FIRST.index("with client.lock") :].replace('client.lock("report") as term, ', "")
"""The transaction of the first example, which the page doesn't repeat for the other databases."""


async def run_section(title: str, /, *replaced: tuple[str, str], **given: Any) -> dict[str, Any]:
    """Run a section's blocks one after the other, with what the page takes for granted."""
    names = {"term": SimpleNamespace(token=TOKEN), "now": 1.5, "state": {"runs": 3}} | given
    for number, block in enumerate(SECTIONS[title]):
        names = await run(block, *(replaced if number == 0 else ()), **names)
    return names


def refuses(fence: Any) -> None:
    assert fence.highest() == TOKEN
    with pytest.raises(StaleToken), fence.write(TOKEN - 1):
        pass


async def test_the_common_interface() -> None:
    names = await run_section("The common interface", fence=memory.Fence("e"), read=dict)
    refuses(names["fence"])


async def test_sqlite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with closing(sqlite3_with_runs("orders.db")):
        names = await run(WRITE, ("%s", "?"), **await run_section("SQLite"))
    with closing(names["connection"]) as connection:
        assert connection.execute("select at from runs").fetchall() == [(1.5,)]
        refuses(names["fence"])


def sqlite3_with_runs(path: str) -> sqlite3.Connection:
    connection = sqlite3.connect(path)
    connection.execute("create table runs (at real)")
    return connection


@pytest.mark.slow
async def test_postgresql() -> None:
    with postgres(fsync="off") as server, psycopg.connect(server.url()) as connection:
        server.ask("create table runs (at float)")
        names = await run(FIRST, ("postgresql://app@db.internal/app", server.url()), now=1.5)
        with names["client"], closing(names["fence"]) as fence:
            token = names["term"].token
            with connection.transaction(), connection.cursor() as cursor:
                fence.check(cursor, token)
                cursor.execute("insert into runs (at) values (2.5)")
            assert server.ask("select at from runs order by at") == [(1.5,), (2.5,)]
            assert fence.highest() == token
            with pytest.raises(StaleToken), fence.write(token - 1):
                pass


@pytest.mark.slow
async def test_sqlalchemy_and_asyncpg(async_drivers):
    with postgres(fsync="off") as server:
        server.ask("create table runs (at int primary key)")
        url = server.url().replace("postgresql", "postgresql+psycopg", 1)
        engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
        async_engine = create_async_engine(url, poolclass=sqlalchemy.NullPool)
        first, second = SECTIONS["SQLAlchemy"]
        names = await run(first, engine=engine, term=SimpleNamespace(token=TOKEN), now=1)
        await run(second, **names | {"async_engine": async_engine, "Run": Run, "now": 2})
        connection = await importlib.import_module("asyncpg").connect(server.url())
        try:
            await run_section("In your own transaction", connection=connection, now=4)
        finally:
            await connection.close()
        assert server.ask("select at from runs order by at") == [(1,), (2,), (3,), (4,)]
        assert server.ask("select token from incumbent_fence") == [(TOKEN,)]


def test_a_conditional_update_rejects_a_lower_token():
    (update,) = blocks(PAGE, "sql")
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("create table orders as select 1 as id, 'new' as status, 0 as token")
        for token, matches in ((7, 1), (8, 1), (8, 1), (7, 0)):
            assert database.execute(update, {"id": 1, "status": token, "token": token}).rowcount == matches
        assert database.execute("select status from orders").fetchall() == [(8,)]


ON_S3 = """
import boto3, moto
from botocore.exceptions import ClientError

with moto.mock_aws():
    s3 = boto3.client("s3", region_name="us-east-1")
    s3.create_bucket(Bucket="orders")
    s3.put_object(Bucket="orders", Key="1", Body='{"token": "0"}', IfNoneMatch="*")
    save(s3, "orders", "1", "same", 7)

    class Paused:
        get_object = s3.get_object

        def put_object(self, **arguments):
            save(s3, "orders", "1", "same", 8)  # the successor changes nothing but the token
            s3.put_object(**arguments)

    for client in (Paused(), s3):
        try:
            save(client, "orders", "1", "late", 7)
        except ClientError as error:
            print(error.response["Error"]["Code"])
        except StaleToken:
            print("StaleToken")
    print(json.load(s3.get_object(Bucket="orders", Key="1")["Body"])["data"])
"""


def output_of(program, packages):
    env = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, (SRC, installed(packages))))}
    return subprocess.check_output([sys.executable, "-c", program], env=env, text=True).split()


@pytest.mark.long
def test_the_recipe_for_s3_rejects_a_writer_that_is_paused_after_its_read():
    (recipe,) = SECTIONS["Other stores"]
    assert output_of(recipe + ON_S3, S3) == ["PreconditionFailed", "StaleToken", "same"]


IN_FLASK = """
import flask
from incumbent.fencing import memory, wsgi

flask_app = flask.Flask("app")
flask_app.wsgi_app = wsgi.Fenced(flask_app.wsgi_app, memory.Fence("scheduler"))
{handler}

@flask_app.post("/")
def write():
    raise StaleToken("scheduler", 7, 9)

print(flask_app.test_client().post("/", headers={{"Fencing-Token": "7"}}).status_code)
"""


@pytest.mark.slow
def test_the_handler_for_flask_gives_412():
    assert output_of(IN_FLASK.format(handler=SECTIONS["HTTP"][1]), FLASK) == ["412"]


IN_DJANGO = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.test import RequestFactory
from django.urls import path
from incumbent.fencing import memory, wsgi

def write(request):
    raise StaleToken("scheduler", 7, 9)

urlpatterns = [path("", write)]
settings.configure(ROOT_URLCONF="__main__", MIDDLEWARE=["__main__.StaleTokenMiddleware"], ALLOWED_HOSTS=["*"])
environ = RequestFactory().post("/", headers={"Fencing-Token": "7"}).environ
wsgi.Fenced(get_wsgi_application(), memory.Fence("scheduler"))(environ, lambda status, _: print(status))
"""


@pytest.mark.slow
def test_the_middleware_for_django_gives_412():
    output = subprocess.check_output([sys.executable, "-c", SECTIONS["HTTP"][2] + IN_DJANGO], text=True)
    assert output == "412 Precondition Failed\n"


def test_the_idle_limits_are_the_default_and_below_the_clients_ttl():
    limits = re.findall(r"(?:`max_idle_s`, by default |_timeout = )(\d+)", PAGE.read_text())
    assert list(map(int, limits)) == [MAX_IDLE_S] * 3
    assert inspect.signature(incumbent.Client).parameters["ttl"].default > MAX_IDLE_S


@pytest.mark.slow
async def test_redis(tmp_path: Path) -> None:
    with redis(tmp_path) as server:
        host, port = server.url().removeprefix("redis://").removesuffix("/0").split(":")
        names = await run_section("Redis", ('host="redis.internal"', f'host="{host}", port={port}'))
        assert server.ask("GET", "{orders}:count") == b"5"
        refuses(names["fence"])
        names["server"].close()


async def test_files(tmp_path: Path) -> None:
    names = await run_section("Files", ("/var/lib/app", str(tmp_path)))
    assert (tmp_path / "state.json").read_text() == '{"runs": 3}'
    refuses(names["fence"])
    with names["fence"].write(TOKEN):
        pass
    assert (tmp_path / "state.json").read_text() == '{"runs": 3}'
    with names["fence"].write(TOKEN) as file:
        file.write(b"")
    assert (tmp_path / "state.json").read_text() == ""


async def test_http(tmp_path: Path) -> None:
    names = await run(SECTIONS["HTTP"][0], ("/var/lib/app", str(tmp_path)), app=None, login=lambda app: app)
    assert isinstance(names["app"], asgi.Fenced)


def test_the_limits_are_those_of_the_source() -> None:
    _, _, limits = PAGE.read_text().partition("\n## Errors and limits\n")
    assert f"`max_body_bytes` ({spool.MAX_BODY_BYTES >> 20} MiB)" in PAGE.read_text()
    assert rule.TOKEN_MAX == 2**63 - 1
    for limit in (
        f"{files.DRAFT_BYTES_MAX >> 30} GiB in a file",
        f"{redisscript.CALLS_MAX:,} commands of {redisscript.ARGUMENTS_MAX:,} words",
        f"{redisscript.BODY_BYTES_MAX >> 10} KiB of Lua",
    ):
        assert limit in " ".join(limits.split())


def test_the_rule_stands_in_each_language_once() -> None:
    """SQL and Lua say what rule.py says; a fence that compared tokens by itself would be another rule."""
    comparing = re.compile(r"\btoken\b\s*[<>]=?|[<>]=?\s*\btoken\b")
    found = [m for m in MODULES if comparing.search((ROOT / f"src/incumbent/fencing/{m}.py").read_text())]
    assert found == ["mysql", "redisscript", "rule", "sql"]
