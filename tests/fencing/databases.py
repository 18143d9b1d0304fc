"""Each kind of SQL database, with the tables that the tests of the SQLAlchemy fence use."""

from contextlib import contextmanager

from sqlalchemy import NullPool, create_engine, make_url, text
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from incumbent.fencing.sqlalchemy import Fence
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres

NAME = "scheduler"
SERVERS = ("postgresql", "mysql")
KINDS = (*SERVERS, "sqlite")


class Base(DeclarativeBase):
    pass


class Run(Base):
    __tablename__ = "runs"
    at: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)


def insert(at):
    return text(f"insert into runs values ({at})")


class Database:
    """Looks at the database through connections of its own."""

    def __init__(self, url, administer=None):
        self.url = make_url(url)
        self.kind = self.url.get_backend_name()
        self.engine = create_engine(url, poolclass=NullPool)
        self.administer = administer or self.ask

    def reset(self):
        self.administer("drop table if exists incumbent_fence")
        self.administer("drop table if exists runs")
        with self.engine.begin() as connection:
            Base.metadata.create_all(connection)
            Fence(NAME).create_table(connection)

    def ask(self, statement):
        with self.engine.begin() as connection:
            result = connection.execute(text(statement))
            return result.scalars().all() if result.returns_rows else None

    def runs(self):
        return self.ask("select at from runs order by at")

    def prime(self, token):
        with Fence(NAME, wait_s=20).begin(self.engine, token):
            pass

    @property
    def settings(self):
        """The query for the connection's id, and for the settings that a fence changes."""
        if self.kind == "mysql":
            return text(
                "select connection_id(), @@wait_timeout, @@innodb_lock_wait_timeout, @@lock_wait_timeout"
            )
        return text(
            "select pg_backend_pid(), current_setting('idle_in_transaction_session_timeout'), "
            "current_setting('lock_timeout')"
        )

    def disconnect(self, number):
        self.ask(
            f"kill {number}" if self.kind == "mysql" else f"select pg_terminate_backend({number}, 10000)"
        )


@contextmanager
def started(kind, directory):
    if kind == "postgresql":
        with postgres(fsync="off") as server:
            yield Database(server.url().replace("postgresql", "postgresql+psycopg", 1))
    elif kind == "mysql":
        with mysql(innodb_flush_log_at_trx_commit=2, sync_binlog=0) as server:
            yield Database(server.url().replace("mysql", "mysql+pymysql", 1), server.ask)
    else:
        yield Database(f"sqlite:///{directory / 'orders.db'}")
