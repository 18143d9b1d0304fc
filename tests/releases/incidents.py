"""Writes what 0.9.0 began to store about forced ends, lost data and very large versions, using only its API."""

from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
import pymysql

from incumbent.errors import IncumbentError
from tests.releases import failures, systems, workloads
from tests.releases.processes import until
from tests.releases.stores import STORES


async def write_forced_term(directory):
    """Force out a leader whose work has outlasted its term. Returns what `incumbent history` prints."""
    url = systems.engine(directory)
    async with workloads.connect(url) as cluster, failures.leader(url, "forced") as process:
        election = cluster.election("forced")
        await failures.until_stuck(url, "forced")
        assert (await election.operations.evict("a", force=True)).ok
        await failures.until_recorded(election, "released_ms")
        process.kill()
    return (await failures.printed("history", url, "forced"))["history"]


def ask_mysql(url, statement):
    at = urlsplit(url)
    login = {"host": at.hostname, "port": at.port, "user": at.username, "password": at.password}
    with (
        pymysql.connect(**login, database=at.path[1:], autocommit=True) as connection,
        connection.cursor() as cursor,
    ):
        cursor.execute(statement)
        return cursor.fetchall()


def mysql_records(url, prefix):
    rows = ask_mysql(url, f"SELECT content FROM incumbent_records WHERE record_key LIKE '{prefix}%'")
    return [msgspec.msgpack.decode(content) for (content,) in rows]


async def write_emptied_mysql(directory):
    """Empty the table under a client, which then stores a wait for all others. Returns that record."""

    async def stored_losses():
        with suppress(IncumbentError):
            await cluster.engine.roster("emptied")
        return mysql_records(url, "l/")

    async with STORES["mysql"](Path(directory).parent) as url, workloads.connect(url) as cluster:
        election = cluster.election("emptied", fenced=True)
        async with election.campaign():
            pass
        await failures.until_recorded(election, "reason")
        ask_mysql(url, "DELETE FROM incumbent_records")
        (loss,) = await until(stored_losses)
    return loss


async def lead_with_time_versions(directory):
    """Lead on Kubernetes with resourceVersions of 19 digits, and return the token."""
    async with STORES["kubernetes"](Path(directory).parent, versions_are_times=True) as url:
        return await workloads.lead_once(url, "a")
