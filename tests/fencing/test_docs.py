"""The examples on the page of fencing run, each on its own resource, and its limits are those of the source."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg
import pytest
import sqlalchemy

from incumbent.errors import StaleToken
from incumbent.fencing import asgi, files, memory, redisscript, rule
from incumbent.fencing.sql import Check
from tests.examples import ROOT, blocks, run, sections
from tests.servers.postgres import postgres
from tests.servers.redis import redis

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


async def test_sqlalchemy(tmp_path: Path) -> None:
    engine = sqlalchemy.create_engine(f"sqlite:///{tmp_path}/orders.db")
    with engine.begin() as connection:
        connection.execute(sqlalchemy.text("create table runs (at real)"))
        connection.execute(sqlalchemy.text(Check("scheduler").schema))
    await run(
        SECTIONS["In your own transaction"][0], engine=engine, term=SimpleNamespace(token=TOKEN), now=1.5
    )
    with engine.begin() as connection:
        assert connection.execute(sqlalchemy.text("select at from runs")).all() == [(1.5,)]
    engine.dispose()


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


async def test_http(tmp_path: Path) -> None:
    names = await run_section("HTTP", ("/var/lib/app", str(tmp_path)), app=None, login=lambda app: app)
    assert isinstance(names["app"], asgi.Fenced)


def test_the_limits_are_those_of_the_source() -> None:
    _, _, limits = PAGE.read_text().partition("\n## Errors and limits\n")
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
