"""Leaves a checked transaction in each way, lets a successor raise the fence, and then writes late.

    python leaving.py DRIVER LOGIN

It prints one line of JSON for each cell. Some drivers need another Python, so it imports nothing from the tests.
"""

import asyncio
import importlib
import json
import sqlite3
import sys
import uuid
from contextlib import closing, suppress

from incumbent.errors import EngineUnavailable
from incumbent.fencing import mysql, postgres, sql, sqlite

WAYS = ("commit", "rollback", "with", "script", "autocommit", "lost")
OLD, NEW = 1, 2


class Postgresql:
    fence = postgres.Fence
    script = "select 1; commit; begin"
    own_id = "select pg_backend_pid()"
    kill = "select pg_terminate_backend({}, 10000)"

    def __init__(self, module, login):
        self.module = importlib.import_module(module)
        self.login = login

    def connect(self, *, autocommit):
        connection = self.module.connect(**self.login)
        connection.autocommit = autocommit
        return connection

    def check(self, name):
        return sql.Check(name, paramstyle="format")

    def url(self):
        return "postgresql+psycopg://{user}@{host}:{port}/postgres".format(**self.login)


class Mysql(Postgresql):
    fence = mysql.Fence
    script = "create table if not exists other (a int)"
    own_id = "select connection_id()"
    kill = "kill {}"

    def connect(self, *, autocommit):
        return self.module.connect(**self.login, autocommit=autocommit)

    def check(self, name):
        return mysql.Check(name)

    def url(self):
        return "mysql+pymysql://{user}:{password}@{host}:{port}/{database}".format(**self.login)


class Sqlite(Postgresql):
    fence = sqlite.Fence
    script = "commit"

    def connect(self, *, autocommit):
        return sqlite3.connect(**self.login, isolation_level=None if autocommit else "", timeout=0.1)

    def check(self, name):
        return sql.Check(name, paramstyle="qmark")

    def url(self):
        return "sqlite:///{database}".format(**self.login)


def ask(database, statement):
    with closing(database.connect(autocommit=True)) as connection:
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None


class Cell:
    """One former leader. Its successor comes after it has left the transaction."""

    def __init__(self, database, way):
        self.database = database
        self.way = way
        self.name = uuid.uuid4().hex
        self.insert = f"insert into late values ('{self.name}')"
        self.is_overtaken = False

    def overtake(self):
        options = (
            {} if isinstance(self.database, Sqlite) else {"wait_s": 0.3 if self.way == "autocommit" else 10}
        )
        with closing(self.database.connect(autocommit=True)) as connection, suppress(EngineUnavailable):
            self.database.fence(connection, self.name, **options).prime(NEW)
            self.is_overtaken = True

    def report(self, form, connect):
        error = None
        try:
            form(self, connect)
        except Exception as raised:
            error = type(raised).__name__
        return {
            "form": form.__name__,
            "way": self.way,
            "error": error,
            "overtaken": self.is_overtaken,
            "stored": bool(ask(self.database, f"select 1 from late where name = '{self.name}'")),
        }


def leave(cell, connection):
    """With PEP 249. A program that loses its connection opens it again if the driver can."""
    if cell.way in ("commit", "rollback"):
        getattr(connection, cell.way)()
    elif cell.way == "with":
        with connection:
            pass
    elif cell.way == "script" and isinstance(cell.database, Sqlite):
        connection.executescript("begin")  # it commits first
    elif cell.way == "script":
        connection.cursor().execute(cell.database.script)
    elif cell.way == "lost":
        lose(cell.database, connection)
        with suppress(Exception):
            reconnect(connection)


def lose(database, connection):
    if isinstance(database, Sqlite):
        connection.close()
        return
    cursor = connection.cursor()
    cursor.execute(database.own_id)
    ask(database, database.kill.format(cursor.fetchall()[0][0]))


def reconnect(connection):
    if hasattr(connection, "ensure_connection"):
        connection.close()  # Django opens another one for the next cursor
    elif hasattr(connection, "reconnect"):
        connection.reconnect()
    else:
        connection.connect()


def write(cell, connect):
    connection = connect(autocommit=cell.way == "autocommit" or isinstance(cell.database, Sqlite))
    try:
        with cell.database.fence(connection, cell.name).write(OLD):
            leave(cell, connection)
            cell.overtake()
            with suppress(Exception):  # the fence must report it, even if the block doesn't
                connection.cursor().execute(cell.insert)
    finally:
        with suppress(Exception):
            connection.close()


def run(cell, connect):
    connection = connect(autocommit=cell.way == "autocommit")
    try:
        cell.database.check(cell.name).run(connection.cursor(), OLD)
        leave(cell, connection)
        cell.overtake()
        connection.cursor().execute(cell.insert)
        connection.commit()
    finally:
        with suppress(Exception):
            connection.close()


def write_with_sqlalchemy(cell, target, connection):
    """`target` is a session or a connection, and `connection` is what it currently uses."""
    from sqlalchemy import text

    if cell.way in ("commit", "rollback"):
        getattr(target, cell.way)()
    elif cell.way == "with":
        with target:
            pass
    elif cell.way == "script":
        connection.exec_driver_sql(cell.database.script)
    elif cell.way == "lost":
        lose(cell.database, connection.connection.dbapi_connection)
        with suppress(Exception):
            target.execute(text("select 1"))
        target.rollback()  # SQLAlchemy then connects again
    cell.overtake()
    target.execute(text(cell.insert))
    target.commit()


def sqlalchemy_engine(cell):
    from sqlalchemy import NullPool, create_engine

    options = {"isolation_level": "AUTOCOMMIT"} if cell.way == "autocommit" else {}
    return create_engine(cell.database.url(), poolclass=NullPool, **options)


def begin(cell, _):
    from incumbent.fencing.sqlalchemy import Fence

    with Fence(cell.name).begin(sqlalchemy_engine(cell), OLD) as connection:
        write_with_sqlalchemy(cell, connection, connection)


def session(cell, _):
    from sqlalchemy.orm import sessionmaker

    from incumbent.fencing.sqlalchemy import Fence

    with Fence(cell.name).begin(sessionmaker(sqlalchemy_engine(cell)), OLD) as orm:
        write_with_sqlalchemy(cell, orm, orm.connection())


async def write_with_asyncpg(cell):
    import asyncpg

    check = sql.Check(cell.name, paramstyle="dollar")
    connection = await asyncpg.connect(**cell.database.login)

    async def check_token():
        await check.run_async(connection, OLD)

    try:
        if cell.way == "autocommit":
            await check_token()
        elif cell.way == "with":
            async with connection.transaction():
                await check_token()
        else:
            transaction = connection.transaction()
            await transaction.start()
            await check_token()
            if cell.way == "script":
                await connection.execute("select 1; commit")
            elif cell.way == "lost":
                ask(cell.database, cell.database.kill.format(connection.get_server_pid()))
            else:
                await getattr(transaction, cell.way)()
        cell.overtake()
        await connection.execute(cell.insert)
    finally:
        connection.terminate()


def run_with_asyncpg(cell, _):
    asyncio.run(write_with_asyncpg(cell))


def from_django(login):
    import django
    from django.conf import settings
    from django.db.utils import ConnectionHandler

    settings.configure()
    django.setup()
    database = {key.upper(): value for key, value in login.items()}
    database |= {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}

    def connect(*, autocommit):
        return ConnectionHandler({"default": database | {"AUTOCOMMIT": autocommit}})["default"]

    return connect


def from_sqlalchemys_pool(database):
    from sqlalchemy import NullPool, create_engine

    def connect(*, autocommit):
        options = {"isolation_level": "AUTOCOMMIT"} if autocommit else {}
        return create_engine(database.url(), poolclass=NullPool, **options).raw_connection()

    return connect


DRIVERS = {
    "psycopg": (Postgresql, "psycopg", (write, run)),
    "psycopg2": (Postgresql, "psycopg2", (write, run)),
    "pg8000": (Postgresql, "pg8000.dbapi", (write, run)),
    "asyncpg": (Postgresql, "psycopg", (run_with_asyncpg,)),
    "django": (Postgresql, "psycopg", (write, run)),
    "sqlalchemy-postgresql": (Postgresql, "psycopg", (write, run, begin, session)),
    "pymysql": (Mysql, "pymysql", (write, run)),
    "connector": (Mysql, "mysql.connector", (write, run)),
    "mysqlclient": (Mysql, "MySQLdb", (write, run)),
    "sqlalchemy-mysql": (Mysql, "pymysql", (write, run, begin, session)),
    "sqlite3": (Sqlite, "sqlite3", (write, run)),
    "sqlalchemy-sqlite": (Sqlite, "sqlite3", (begin, session)),
}


def main(driver, login):
    kind, module, forms = DRIVERS[driver]
    database = kind(module, json.loads(login))
    ask(database, database.check("any").schema)
    ask(database, "create table if not exists late (name varchar(32))")
    connect = database.connect
    if driver == "django":
        connect = from_django(database.login)
    elif driver.startswith("sqlalchemy"):
        connect = from_sqlalchemys_pool(database)
    for form in forms:
        for way in WAYS:
            if (driver, way) != ("django", "with"):  # its connection is no context manager
                print(json.dumps(Cell(database, way).report(form, connect)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
