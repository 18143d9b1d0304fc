"""What each release since 0.5.0 stored for shards, bumps, restores, one-off jobs and evictions is still read."""

import asyncio
import shutil
from urllib.parse import urlsplit

import msgspec
import psycopg
import pymysql
import pytest

from incumbent.errors import InvalidInput
from incumbent.ids import split_token
from tests.releases import extensions, failures, formats, systems, workloads
from tests.releases.processes import WAIT_S, free_address
from tests.releases.stores import STORES
from tests.releases.test_stored_recipes import restart_and_write
from tests.releases.trees import releases, unpack

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.parametrize("version", releases("0.5.0")),
]

RESTRICTED_ROLE = """
CREATE ROLE app LOGIN;
GRANT USAGE ON SCHEMA incumbent TO app;
GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA incumbent TO app;
REVOKE EXECUTE ON FUNCTION pg_catalog.pg_walfile_name FROM PUBLIC
"""


def incarnation(token):
    return split_token(token)[0]


async def test_sharded_standby_continues_each_key_on_its_shard(version, tmp_path):
    keys = unpack(version, "sharded-standby", tmp_path)
    assert {shard for shard, _ in keys.values()} == set(range(extensions.SHARDS))
    assert {text for _, text in keys.values()} == {"abcdefghijklm"}
    for more in ("nopqrst", "uvw"):  # the second start reads what the first one migrated
        keys = {key: [shard, text + more] for key, (shard, text) in keys.items()}
        assert (
            await restart_and_write(tmp_path, extensions.start_sharded, extensions.send_keyed, more) == keys
        )


@pytest.mark.parametrize("removed", ["engine", "a"])
async def test_cell_or_directory_alone_rejects_another_number_of_shards(version, removed, tmp_path):
    unpack(version, "sharded-standby", tmp_path)
    shutil.rmtree(tmp_path / "data" / removed)
    async with workloads.connect(systems.engine(tmp_path / "data")) as cluster:
        standby = extensions.sharded_standby(cluster, tmp_path / "data", "a", free_address(), shards=2)
        with pytest.raises(InvalidInput, match=f"shards={extensions.SHARDS}"):
            await asyncio.wait_for(standby.serve(), WAIT_S)


async def test_bumped_directory_keeps_its_history_and_its_incarnation(version, tmp_path):
    before, after = unpack(version, "bumped-local", tmp_path)
    url = systems.engine(tmp_path / "data")
    token = await workloads.lead_once(url, "new")
    assert before < extensions.TOKENS_ABOVE < after < token
    assert incarnation(token) == incarnation(after)
    history = (await failures.printed("history", url, workloads.ELECTION))["history"]
    assert [record["token"] for record in history] == [before, after, token]


async def test_voter_of_a_bumped_cluster_keeps_its_incarnation(version, tmp_path):
    tokens = unpack(version, "bumped-cluster", tmp_path)
    (tmp_path / "data/voter").rename(tmp_path / "data/data")
    async with STORES["raft"](tmp_path / "data") as url:
        token = await workloads.lead_once(url, "new")
    assert tokens["before"] < extensions.TOKENS_ABOVE < tokens["after"] < token
    assert incarnation(token) == incarnation(tokens["after"])


@pytest.mark.parametrize("source", ["voter", "backups/after"])
async def test_restore_of_a_bumped_cluster_begins_a_higher_incarnation(version, source, tmp_path):
    """The source is moved away from the records of the earlier restore."""
    tokens = unpack(version, "bumped-cluster", tmp_path)
    token = await extensions.restore_and_lead((tmp_path / "data" / source).rename(tmp_path / "source"))
    assert incarnation(token) > incarnation(tokens["after"])


async def test_backup_from_before_a_bump_is_not_restored_below_an_earlier_restore(version, tmp_path):
    """Only the file `restored.incarnation` next to it shows that there was a bump."""
    tokens = unpack(version, "bumped-cluster", tmp_path)
    token = await extensions.restore_and_lead(tmp_path / "data/backups/before")
    assert incarnation(token) >= incarnation(tokens["restored"]) > incarnation(tokens["after"])


async def test_only_the_election_of_a_one_off_job_is_idle_without_a_problem(version, tmp_path):
    unpack(version, "idle-and-evicted", tmp_path)
    async with workloads.connect(systems.engine(tmp_path / "data")) as cluster:
        problems = {each.name: each.problem for each in await cluster.elections()}
        assert (problems["job"], problems["service"].code) == (None, "no_candidates")
        job = cluster.election("job", fenced=True)
        async with job.campaign():  # writes the history again
            assert [record.idle_after for record in await job.operations.history()] == [True, False]


async def test_bar_of_an_evicted_waiter_stays_when_the_settings_are_written_again(version, tmp_path):
    bar = tuple(unpack(version, "idle-and-evicted", tmp_path))
    async with workloads.connect(systems.engine(tmp_path / "data")) as cluster:
        operations = cluster.election("evicted").operations
        await operations.drain("c")
        control = await operations.control()
    assert (control.drained, control.evicted) == (("c",), (bar,))


async def test_postgresql_role_without_the_wal_functions_leads_with_the_stored_substitutes(version, tmp_path):
    stored = unpack(version, "postgresql", tmp_path)
    assert "CREATE FUNCTION incumbent.pg_walfile_name" in (tmp_path / "data/dump.json").read_text()
    async with STORES["postgresql"](tmp_path) as url:
        first = await workloads.lead_once(url, "owner")  # creates the other functions of this release
        with psycopg.connect(url) as connection:
            connection.execute(RESTRICTED_ROLE)
        second = await workloads.lead_once(url.replace("postgres@", "app@"), "restricted")
    assert stored["history"][-1][0] < first < second


def mysql_meta(url):
    at = urlsplit(url)
    login = {"host": at.hostname, "port": at.port, "user": at.username, "password": at.password}
    with pymysql.connect(**login, database=at.path[1:]) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT content FROM incumbent_records WHERE record_key = 'meta'")
        return msgspec.msgpack.decode(cursor.fetchone()[0])


async def test_mysql_keeps_its_addresses_and_former_servers_when_it_writes_the_meta_record(version, tmp_path):
    token = unpack(version, "replaced-mysql", tmp_path)
    async with STORES["mysql"](tmp_path) as url:
        before = mysql_meta(url)
        assert await workloads.lead_once(url, "new") > token
        await formats.prune_all(url, workloads.ELECTION)  # raises the floor in the meta record
        after = mysql_meta(url)
    assert after["changes"] > before["changes"]
    assert before["addresses"]
    assert {*before["addresses"]} <= {*after["addresses"]}
    assert after["former_servers"] == before["former_servers"] == [extensions.FORMER_MYSQL_UUID]
