"""The manual's steps that keep an application's backups and migrations working beside the engine's schema."""

import re
import subprocess

import psycopg
import pytest
import sqlalchemy

import incumbent
from incumbent.fencing.postgres import Fence
from tests.engines.mysql.test_alembic import documented_filter, dropped_tables
from tests.examples import ROOT, blocks
from tests.servers.postgres import postgres

pytestmark = pytest.mark.slow


@pytest.fixture
def server():
    with postgres(fsync="off") as server:
        server.ask("CREATE ROLE app LOGIN")
        server.ask("CREATE ROLE backup LOGIN")
        server.ask("CREATE DATABASE app OWNER app")
        yield server


def url_of(server, role):
    return server.url(database="app").replace("postgres@", f"{role}@")


def run(server, role, statements):
    with psycopg.connect(url_of(server, role), autocommit=True) as connection:
        connection.execute(statements)


def take_a_lock(server):
    with incumbent.Client(url_of(server, "app"), guardian=False) as client, client.lock("order-17"):
        pass


@pytest.mark.parametrize(("role", "grant"), [("postgres", "pg_read_all_data"), ("app", "ON ALL TABLES")])
def test_a_backup_role_that_is_limited_to_public_dumps_again_after_the_documented_grant(server, role, grant):
    page = (ROOT / "docs/engines/postgresql.md").read_text()
    statements = [*blocks(ROOT / "docs/engines/postgresql.md", "sql"), *re.findall(r"`(GRANT [^`]+)`", page)]
    (documented,) = (each for each in statements if grant in each and "TO backup" in each)
    dump = server.home.path / "dump"
    run(server, "app", "CREATE TABLE orders (id int); GRANT SELECT ON orders TO backup")
    server.run("pg_dump", "--file", str(dump), url_of(server, "backup"))
    take_a_lock(server)
    with pytest.raises(subprocess.CalledProcessError):
        server.run("pg_dump", "--file", str(dump), url_of(server, "backup"))
    run(server, role, documented)
    server.run("pg_dump", "--file", str(dump), url_of(server, "backup"))
    assert "COPY incumbent.meta" in dump.read_text()


@pytest.mark.parametrize("include_schemas", [False, True])
def test_autogenerate_with_the_documented_filter_drops_only_the_applications_tables(server, include_schemas):
    take_a_lock(server)
    run(
        server,
        "app",
        "CREATE TABLE obsolete (id int); CREATE SCHEMA tenant; CREATE TABLE tenant.old (id int)",
    )
    database = sqlalchemy.create_engine(
        "postgresql+psycopg://",
        creator=lambda: psycopg.connect(url_of(server, "app")),
        poolclass=sqlalchemy.NullPool,
    )
    with psycopg.connect(url_of(server, "app")) as connection:
        Fence(connection, "jobs").create_table()
    configure = f"context.configure(include_schemas={include_schemas}, "
    with database.connect() as connection:
        unfiltered = dropped_tables(connection, f"{configure}connection=connection)")
        filtered = dropped_tables(connection, documented_filter().replace("context.configure(", configure))
    assert "incumbent_fence" in unfiltered
    assert ("member" in unfiltered) == include_schemas
    assert filtered == ({"obsolete", "old"} if include_schemas else {"obsolete"})
