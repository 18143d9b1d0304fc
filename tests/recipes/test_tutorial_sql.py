"""The SQL in docs/data works on SQLite and on PostgreSQL, and rejects a former owner's write."""

import re
import sqlite3
from contextlib import closing

import psycopg
import pytest

from incumbent.demo.cache import store
from tests.examples import ROOT, blocks
from tests.servers.postgres import postgres

(WRITE,) = [block for page in (ROOT / "docs/data").glob("*.md") for block in blocks(page, "sql")]
"""A further statement on these pages needs a test here."""


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.slow)])
def database(request):
    """A connection, and the statement with its driver's placeholders."""
    if request.param == "sqlite":
        with closing(sqlite3.connect(":memory:")) as connection:
            yield connection, WRITE
    else:
        with postgres(fsync="off") as server, psycopg.connect(server.url()) as connection:
            yield connection, re.sub(r":(\w+)", r"%(\1)s", WRITE)


def test_a_write_is_rejected_once_a_later_owner_has_written_or_loaded_the_key(database):
    connection, statement = database
    connection.execute("create table entries (key text primary key, value text, epoch bigint)")

    def is_accepted(key, value, epoch):
        return connection.execute(statement, {"key": key, "value": value, "epoch": epoch}).rowcount == 1

    assert is_accepted("written", "Rome", 1)
    assert is_accepted("written", "Oslo", 2)
    assert is_accepted("written", "Bern", 2)
    assert is_accepted("loaded", "Lima", 1)
    assert is_accepted("loaded", None, 2)
    assert is_accepted("missing", None, 2)
    assert [key for key in ("written", "loaded", "missing") if is_accepted(key, "Cairo", 1)] == []
    rows = connection.execute("select * from entries order by key").fetchall()
    assert rows == [("loaded", "Lima", 2), ("missing", None, 2), ("written", "Bern", 2)]


def test_the_complete_example_uses_the_statement_of_the_tutorial():
    assert store.WRITE.split() == WRITE.split()
