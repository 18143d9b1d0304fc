"""The engine on a server that rejects the WAL functions for everyone, as Aurora does, or for some roles."""

import asyncio
import secrets
from contextlib import contextmanager

import psycopg
import pytest

from incumbent.engines import registry
from incumbent.engines.postgres import look
from incumbent.errors import EngineUnavailable, NotAllowed
from incumbent.testing import CHECKS, run_check
from tests.engines.leading import ended_by_the_guardian, incarnation_raised, lead, opened, until_reached
from tests.engines.postgres.one_term import token_of_one_term
from tests.engines.postgres.test_conformance import PostgresHarness
from tests.releases.processes import worker
from tests.releases.trees import PREVIOUS, env_of, released_tree
from tests.servers.pgbouncer import pgbouncer
from tests.servers.postgres import STANDBY, postgres

pytestmark = pytest.mark.slow
RESTRICT = """
CREATE ROLE app LOGIN;
ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO app;
ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO app;
REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC
"""


def restricted(url):
    return url.replace("postgres@", "app@")


@contextmanager
def like_aurora(server):
    server.ask(
        "ALTER FUNCTION pg_current_wal_flush_lsn RENAME TO hidden; "
        "CREATE FUNCTION pg_catalog.pg_current_wal_flush_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS "
        "$$BEGIN RAISE 'this needs another wal_level' USING ERRCODE = '55000'; END$$"
    )
    try:
        yield
    finally:
        server.ask(
            "DROP FUNCTION pg_current_wal_flush_lsn; ALTER FUNCTION hidden RENAME TO pg_current_wal_flush_lsn"
        )


@pytest.fixture(scope="module")
def server():
    with postgres(fsync="off") as server:
        server.ask(RESTRICT)
        yield server


@pytest.fixture
def aurora(server):
    with like_aurora(server):
        yield server


@pytest.fixture
def pair():
    with postgres(standby="asynchronous", fsync="off") as server:
        server.ask(RESTRICT)
        yield server


@pytest.mark.long
@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
async def test_the_engine_conforms_without_the_wal_functions(check, aurora):
    if skipped := await run_check(check, PostgresHarness(aurora, aurora.url(), 0.3)):
        pytest.skip(skipped)


@pytest.mark.parametrize("scenario", [ended_by_the_guardian, incarnation_raised])
async def test_the_guardian_and_a_bump_work_without_the_wal_functions(scenario, aurora):
    async with opened(url := aurora.new_url()) as engine:
        await scenario(engine, url)


async def test_tokens_are_not_declared_to_rise_across_an_asynchronous_failover(aurora):
    for standby, rise in (("none", True), ("asynchronous", False)):
        async with opened(f"{aurora.url()}?standby={standby}") as engine:
            assert (engine.guarantees.fenced, engine.guarantees.survives_pause) == (rise, rise)
    found = {finding.code for finding in (await registry.examine(aurora.url())).findings}
    assert found == {"postgresql-fsync-off", "postgresql-hidden-wal"}


async def test_a_leader_keeps_its_token_when_restarts_hide_and_restore_the_wal_functions(server):
    async def restart():
        server.shut_down()
        server.start()
        await until_reached(lambda: engine.renew(session))
        assert await engine.claim(claimed.member) == claimed

    async with opened(server.new_url()) as engine:
        session, claimed = await lead(engine)
        with like_aurora(server):
            await restart()
        await restart()


async def test_roles_with_and_without_the_wal_functions_share_a_pooled_connection(server):
    with pgbouncer(server, pool_size=1) as pool:
        url = f"{pool.url}?schema=pooled"
        tokens = [await token_of_one_term(each) for each in [url, f"{url}&assume_role=app"] * 8]
    assert tokens == sorted(set(tokens))


async def test_a_restricted_role_needs_the_owner_to_connect_to_a_schema_without_the_substitutes(server):
    url = f"{server.url()}?schema=older"
    before = await token_of_one_term(url)
    server.ask(
        "DROP FUNCTION older.pg_walfile_name, older.pg_current_wal_flush_lsn, older.pg_postmaster_start_time"
    )
    for connect in (registry.connect, look):
        with pytest.raises(NotAllowed, match="connect once as its owner"):
            await connect(restricted(url))
    async with opened(url):
        assert await token_of_one_term(restricted(url)) > before


@pytest.mark.parametrize("release", ["current", pytest.param(PREVIOUS, marks=pytest.mark.long)])
async def test_tokens_rise_among_all_roles_if_a_restricted_one_is_first_after_a_promotion(pair, release):
    async with worker(None if release == "current" else env_of(released_tree(release))) as call:
        tokens = [await call(token_of_one_term, pair.url()), await token_of_one_term(pair.url())]
        pair.part()
        pair.promote()
        for _ in range(2):
            tokens.append(await token_of_one_term(restricted(pair.url(STANDBY))))
            tokens.append(await call(token_of_one_term, pair.url(STANDBY)))
    assert tokens == sorted(set(tokens))


async def test_a_claim_is_rolled_back_if_another_role_records_a_promotion_meanwhile(pair):
    await token_of_one_term(pair.url())
    pair.part()
    pair.promote()
    url = pair.url(STANDBY)
    async with opened(f"{restricted(url)}?timeout=30") as engine:
        session = await engine.open_session(1.0, secrets.token_hex(16))
        engine._expiry_task.cancel()
        with psycopg.connect(url) as blocker:
            blocker.execute("SELECT FROM incumbent.session FOR UPDATE")
            stand = asyncio.create_task(engine.stand(session, "g", "r", b""))
            await asyncio.to_thread(pair.until, "SELECT 1 FROM pg_locks WHERE NOT granted", STANDBY)
            await token_of_one_term(url)
        with pytest.raises(EngineUnavailable, match="recorded a promotion"):
            await stand


async def test_a_restricted_role_does_not_read_from_a_standby(pair):
    await token_of_one_term(pair.url())
    pair.until("SELECT 1 FROM pg_namespace WHERE nspname = 'incumbent'", STANDBY)
    async with opened(restricted(pair.url())) as engine:
        pair.kill()
        pair.kill(STANDBY)
        pair.addresses[STANDBY] = pair.addresses["primary"]
        pair.start(STANDBY)
        with pytest.raises(EngineUnavailable, match="standby"):
            await engine.roster("g")
