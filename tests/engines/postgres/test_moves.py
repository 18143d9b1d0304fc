"""Tokens rise over what administrators do to a PostgreSQL by the book: major upgrades, dumps, replication into another server."""

import secrets
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from incumbent.engines.api import Waiting
from incumbent.engines.postgres.engine import SCHEME
from incumbent.engines.reference import Reference
from tests.engines.leading import lead, opened, until_reached
from tests.servers.postgres import PRIMARY, Postgres, postgres

pytestmark = pytest.mark.slow
STORED = Path(__file__).parents[1] / "stored" / "postgresql-d909ef1.sql"
"""What pg_dump says of a schema that d909ef1 made on timeline 2, where somebody leads and somebody waits."""
STORED_TOKEN = 2375324916473
"""The leader's."""


@pytest.fixture
def server() -> Iterator[Postgres]:
    with postgres(fsync="off", wal_level="logical") as server:
        yield server


def next_timeline(server: Postgres) -> None:
    """As after a promotion: the end of an archive recovery."""
    server.kill()
    server.home.write(f"{PRIMARY}/recovery.signal", "")
    server.settings["restore_command"] = "false"
    server.start()
    del server.settings["restore_command"]


@pytest.mark.timeout(180)  # an upgrade starts and stops both servers several times
@pytest.mark.usefixtures("no_promotion_wait")
async def test_tokens_rise_over_a_major_upgrade_and_a_dump(server: Postgres) -> None:
    """P30, P31: pg_upgrade begins with timeline 1 again. Who was connected all the time leads on, too."""
    async with opened(f"{server.url()}?timeout=2") as engine:
        await lead(engine)
        next_timeline(server)
        _, before = await until_reached(lambda: lead(engine, "h"))
        assert before.token >> 40 == 2
        upgrade(server)
        _, upgraded = await until_reached(lambda: lead(engine, "i"))
        assert upgraded.token > before.token
        async with opened(server.url()) as newcomer:
            _, latest = await lead(newcomer, "j")
            assert latest.token >> 40 == upgraded.token >> 40, "raised once"
        server.run("pg_dump", "--schema=incumbent", "--file", str(server.home.path / "dump"), server.url())
        server.ask("DROP SCHEMA incumbent CASCADE")
        server.run("psql", "--quiet", "--file", str(server.home.path / "dump"), server.url())
        _, restored = await lead(engine, "k")
        assert restored.token > latest.token


def upgrade(server: Postgres) -> None:
    """From 15 to 15, which pg_upgrade takes as any other pair."""
    server.shut_down()
    old, new = server.data(PRIMARY), server.home.path / "new"
    server.run("initdb", "--pgdata", str(new), "--username", "postgres", "--auth", "trust", "--encoding", "UTF8",
               "--locale", "C", "--no-sync")  # fmt: skip
    programs = str(Path(server.program("postgres")).parent)
    server.run("pg_upgrade", "--old-bindir", programs, "--new-bindir", programs, "--old-datadir", str(old),
               "--new-datadir", str(new), "--username", "postgres", "--socketdir", str(server.home.path))  # fmt: skip
    old.rename(server.home.path / "old")
    new.rename(old)
    server.start()


@pytest.mark.usefixtures("no_promotion_wait")
async def test_tokens_rise_over_replication_into_another_server(server: Postgres) -> None:
    """P30: the new server has timelines of its own."""
    with postgres(fsync="off") as other:
        async with opened(server.url()) as engine, opened(other.url()):
            await lead(engine)
            next_timeline(server)
            _, before = await until_reached(lambda: lead(engine, "h"))
            server.ask("CREATE PUBLICATION everything FOR ALL TABLES")
            other.ask("TRUNCATE incumbent.meta")
            host, port = server.addresses[PRIMARY]
            other.ask(
                f"CREATE SUBSCRIPTION move CONNECTION 'host={host} port={port} user=postgres dbname=postgres' "
                "PUBLICATION everything"
            )
            other.until("SELECT 1 FROM pg_subscription_rel HAVING bool_and(srsubstate = 'r')")
            other.ask("DROP SUBSCRIPTION move")
            server.kill()
        async with opened(other.url()) as engine:
            _, after = await lead(engine, "i")
            assert after.token > before.token
            assert len((await engine.roster("h")).members) == 1


async def test_what_the_first_release_stored_opens_and_both_releases_go_on(server: Postgres) -> None:
    """Its tokens were of timeline 2, this server is at 1, and nothing in the rows says so: the incarnation is raised."""
    server.ask(STORED.read_text())
    async with opened(server.url()) as engine:
        assert (await engine.read_cell("scheduler", "note")).value == b"kept"
        assert [entry.value for entry in (await engine.roster("scheduler")).members] == [b"node-a", b"node-b"]
        _, claimed = await lead(engine)
        assert claimed.token > STORED_TOKEN
        with psycopg.connect(server.url(), autocommit=True, options="-csearch_path=incumbent") as former:
            revision, ahead = stand_as_before(former, "g")
            assert ahead is not None
            assert ahead.startswith(f"{claimed.member.revision},")
            revision, ahead = stand_as_before(former, "h")
            assert ahead is None
            session = await engine.open_session(60.0, secrets.token_hex(16))
            member, answer = await engine.stand(session, "h", "r", b"")
            assert isinstance(answer, Waiting)
            assert answer.behind == f"{revision:x}"
            await engine.leave(member)
            _, ahead = stand_as_before(former, "h")
            assert ahead is not None
            assert ahead.startswith(f"{revision},")
            assert " " not in ahead, "the first release takes no notice of the row that stays of who left"
            own = Reference.from_bytes(session.ref, SCHEME).session
            ended = former.execute(
                "SELECT r_ended FROM end_sessions_698061be(%s, '{NULL}', '{NULL}')", ([own],)
            )
            assert ended.fetchall() == [(1,)]
        assert server.ask("SELECT count(*) FROM incumbent.member WHERE session = %s", own) == [(0,)]


def stand_as_before(former: psycopg.Connection, group: str) -> tuple[int, str | None]:
    """What a process of the first release does, and what it is told: its number, and who is ahead."""
    session = secrets.token_bytes(16)
    former.execute("SELECT FROM open_session_698061be(%s, 60000000000, 0)", (session,))
    statement = "SELECT r_revision, r_ahead FROM stand_698061be(%s, %s, '', NULL, 32)"
    ((revision, ahead),) = former.execute(statement, (session, group)).fetchall()
    return revision, ahead
