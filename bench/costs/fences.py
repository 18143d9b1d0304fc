"""Measures an insert in `fence.write()`, and in SQLAlchemy's `fence.begin()`, on each SQL database, beside the same insert without a fence.

The servers run on loopback without fsync, which would hide the fence's cost. SQLite runs with its defaults, and without fsync
too. To compare with a release, use `bench.against_release`.
"""

import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import psycopg
from sqlalchemy import StaticPool, create_engine
from tests.servers.mysql import mysql as mysql_server
from tests.servers.postgres import postgres as postgres_server

from bench.support.report import case, parser, show
from incumbent.fencing import mysql, postgres, sqlalchemy, sqlite

INSERT = "insert into runs values (1)"
WARM_UP = 20
URLS = {"postgresql": "postgresql+psycopg://", "mysql": "mysql+pymysql://", "sqlite": "sqlite://"}


@contextmanager
def on_postgresql() -> Iterator[tuple[Any, Any]]:
    with postgres_server(fsync="off") as server, closing(psycopg.connect(server.url())) as connection:
        fence = postgres.Fence(connection, "bench")
        fence.create_table()
        yield connection, fence


@contextmanager
def on_mysql() -> Iterator[tuple[Any, Any]]:
    with (
        mysql_server(innodb_flush_log_at_trx_commit=2, sync_binlog=0) as server,
        closing(server.connect()) as connection,
    ):
        fence = mysql.Fence(connection, "bench")
        fence.create_table()
        yield connection, fence


@contextmanager
def on_sqlite(settings: str) -> Iterator[tuple[Any, Any]]:
    with (
        TemporaryDirectory() as directory,
        closing(sqlite3.connect(Path(directory, "bench.db"), isolation_level=None)) as connection,
    ):
        connection.executescript(settings)
        yield connection, sqlite.Fence(connection, "bench")


DATABASES = {
    "postgresql": on_postgresql,
    "mysql": on_mysql,
    "sqlite": partial(on_sqlite, ""),
    "sqlite-no-fsync": partial(on_sqlite, "pragma journal_mode = wal; pragma synchronous = off"),
}


def measure(name: str, inserts: int) -> list[dict[str, Any]]:
    with DATABASES[name]() as (connection, fence):
        connection.cursor().execute("create table runs (at integer)")
        connection.commit()

        def fenced() -> None:
            with fence.write(1) as cursor:
                cursor.execute(INSERT)

        def plain() -> None:
            connection.cursor().execute(INSERT)
            connection.commit()

        return compare(name, fenced, plain, inserts) + with_sqlalchemy(name, connection, inserts)


def with_sqlalchemy(name: str, connection: Any, inserts: int) -> list[dict[str, Any]]:
    if isinstance(connection, sqlite3.Connection):
        connection.isolation_level = ""  # SQLAlchemy relies on the driver to begin transactions
    engine = create_engine(URLS[name.partition("-")[0]], creator=lambda: connection, poolclass=StaticPool)
    fence = sqlalchemy.Fence("bench")

    def fenced() -> None:
        with fence.begin(engine, 1) as writer:
            writer.exec_driver_sql(INSERT)

    def plain() -> None:
        with engine.begin() as writer:
            writer.exec_driver_sql(INSERT)

    return compare(f"{name}+sqlalchemy", fenced, plain, inserts)


def compare(
    name: str, fenced: Callable[[], None], plain: Callable[[], None], inserts: int
) -> list[dict[str, Any]]:
    fenced_ms = []
    plain_ms = []
    for _ in range(WARM_UP + inserts):
        began = time.perf_counter()
        fenced()
        between = time.perf_counter()
        plain()
        plain_ms.append((time.perf_counter() - between) * 1000)
        fenced_ms.append((between - began) * 1000)
    del fenced_ms[:WARM_UP], plain_ms[:WARM_UP]
    ratio = round(median(fenced_ms) / median(plain_ms), 2)
    return [case(f"{name} fenced", fenced_ms, to_unfenced=ratio), case(f"{name} unfenced", plain_ms)]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--inserts", type=int, default=2000, help="of each kind (2000)")
    arguments.add_argument("--only", choices=DATABASES, help="one database")
    options = arguments.parse_args()
    if options.inserts < 1:
        arguments.error("--inserts: pass 1 or more")
    names = [options.only] if options.only else DATABASES
    show("fences", [row for name in names for row in measure(name, options.inserts)], as_json=options.json)


if __name__ == "__main__":
    main()
