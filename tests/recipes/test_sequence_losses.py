"""The manual's steps after a loss of data keep tokens and sequences rising, on real engines."""

import asyncio
import re
import shlex
import shutil
from contextlib import asynccontextmanager

import pytest

import incumbent
import incumbent.blocking
from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.recipes import blocking
from incumbent.testing.kubernetes import KubernetesFake
from tests.cli.operating import command
from tests.engines.etcd import engines as etcd
from tests.engines.etcd.service import serving
from tests.engines.leading import opened
from tests.examples import ROOT, sections
from tests.recipes.issuing import issue
from tests.releases.processes import worker
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.every import EVERY
from tests.servers.mysql import mysql
from tests.servers.postgres import STANDBY, postgres
from tests.servers.redis import redis

ENGINES = [one if one == "local" else pytest.param(one, marks=pytest.mark.long) for one in EVERY]
WITHOUT_CLOCK = {"use_clock": False}  # the clock would hide whether the steps work


def assert_rising(terms):
    for values in ([token for token, *_ in terms], [number for _, *numbers in terms for number in numbers]):
        assert values == sorted(set(values))


async def lose_twice(url, lose):
    """The second loss also undoes the bump that followed the first."""
    page = (ROOT / "docs/operations/recovery.md").read_text()
    (step,) = re.findall(r"\$ incumbent (engine bump URL.*)", page)
    terms = [await issue(url, WITHOUT_CLOCK)]
    for _ in range(2):
        terms.append(await issue(url, WITHOUT_CLOCK))
        await lose()
        values = {"URL": url, "TOKEN": terms[-1][0]}
        await command(*(values.get(word, word) for word in shlex.split(step)))
        terms.append(await issue(url, WITHOUT_CLOCK))
    assert_rising(terms)


def in_thread(function, *arguments):
    return lambda: asyncio.to_thread(function, *arguments)


@asynccontextmanager
async def kubernetes(directory):
    async with KubernetesFake() as fake:
        yield fake.store, f"kubernetes://default?kubeconfig={fake.kubeconfig(directory / 'kubeconfig')}"


@pytest.mark.slow
async def test_tokens_and_numbers_rise_when_a_postgresql_dump_is_restored_twice():
    with postgres(fsync="off") as server:
        await issue(url := server.url(), WITHOUT_CLOCK)
        server.run("pg_dump", "-Fc", "-f", dump := str(server.home.path / "dump"), url)
        await lose_twice(url, in_thread(server.run, "pg_restore", "--clean", "-d", url, dump))


@pytest.mark.slow
async def test_tokens_and_numbers_rise_when_a_postgresql_schema_is_dropped_twice():
    with postgres(fsync="off") as server:
        await lose_twice(server.url(), in_thread(server.ask, "DROP SCHEMA incumbent CASCADE"))


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
async def test_tokens_and_numbers_rise_when_a_mysql_table_is_restored_emptied_or_dropped_twice():
    with mysql() as server:
        await issue(url := server.url(), WITHOUT_CLOCK)
        await lose_twice(url, in_thread(server.restore, server.dump()))
        for verb in ("TRUNCATE", "DROP"):
            await lose_twice(url, in_thread(server.ask, f"{verb} TABLE incumbent_records"))


@pytest.mark.slow
@pytest.mark.long
async def test_tokens_and_numbers_rise_when_an_etcd_snapshot_is_restored_twice(tmp_path):
    with serving(tmp_path) as service:
        await issue(url := service.url(), WITHOUT_CLOCK)
        backup = etcd.save(service, tmp_path / "backup")
        await lose_twice(url, in_thread(etcd.replace, service, tmp_path, backup))


@pytest.mark.slow
async def test_tokens_and_numbers_rise_when_a_bumped_redis_is_flushed_twice(tmp_path):
    with redis(tmp_path) as server:
        await registry.bump(url := f"{server.url()}?accept=advisory", 1 << 56)
        await lose_twice(url, in_thread(server.ask, "FLUSHALL"))


@pytest.mark.slow
@pytest.mark.parametrize("copied", [False, True])
async def test_tokens_and_numbers_rise_when_a_directory_is_deleted_or_restored_twice(
    tmp_path, copied, monkeypatch
):
    async def lose():
        shutil.rmtree(tmp_path / "e")
        if copied:
            shutil.copytree(tmp_path / "copy", tmp_path / "e")
        monkeypatch.setattr("incumbent.engines.local.directory._floors", {})  # as in a new process

    await issue(url := f"local://{tmp_path}/e", WITHOUT_CLOCK)
    shutil.copytree(tmp_path / "e", tmp_path / "copy")
    await lose_twice(url, lose)


@pytest.mark.slow
@pytest.mark.parametrize("names", [["e"], ["e", "incumbent-incarnation"]])
async def test_tokens_and_numbers_rise_when_leases_are_deleted_twice(tmp_path, names):
    async def lose():
        for name in names:
            store.delete("default", name, {})

    async with kubernetes(tmp_path) as (store, url):
        await registry.bump(url)
        await lose_twice(url, lose)


@pytest.mark.slow
async def test_the_clock_keeps_numbers_rising_after_a_deleted_lease_without_a_bump(tmp_path):
    async with kubernetes(tmp_path) as (store, url):
        before = await issue(url)
        store.delete("default", "e", {})
        assert_rising([before, await issue(url)])


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize("engine", ENGINES)
def test_the_clock_keeps_numbers_rising_after_a_lost_cell_up_to_the_last_incarnation(engine, tmp_path):
    async def scenario(url):
        terms = []
        for above in (0, 126 << 56):
            if above:
                await registry.bump(url, above)
            terms.append(await issue(url))
            async with opened(url) as opened_engine:
                await opened_engine.write_cells("e", [CellWrite("incumbent-sequence/ids", None, None)], None)
            terms.append(await issue(url))
        assert_rising(terms)
        assert 127 << 56 < terms[-1][-1] < 2**63

    with EVERY[engine](tmp_path) as url:
        asyncio.run(scenario(url))


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
async def test_the_previous_release_continues_a_sequence_that_uses_the_clock_through_a_promotion():
    """With an asynchronous standby, it rejects numbers that are far above its offset and token."""
    with postgres(standby="asynchronous", fsync="off") as server:
        url, promoted = (f"{one}?standby=asynchronous" for one in (server.url(), server.url(STANDBY)))
        async with worker(released_env(PREVIOUS)) as old:
            terms = [await old(issue, url), await issue(url)]
            terms.append(await old(issue, url))
            server.until_replicated()
            server.part()
            server.promote()
            terms.append(await issue(url))
            terms += [await old(issue, promoted), await issue(promoted)]
    assert_rising(terms)


@pytest.mark.slow
@pytest.mark.parametrize("above", [0, 2**60])
async def test_the_previous_release_and_this_one_alternate_with_their_defaults(tmp_path, above):
    url = f"local://{tmp_path}/e"
    terms = []
    async with worker(released_env(PREVIOUS)) as old:
        for _ in range(2):
            terms.append(await old(issue, url, {"above": above}))
            terms.append(await issue(url, {"above": above}))
    assert_rising(terms)


def test_a_blocking_sequence_uses_the_clock(tmp_path):
    with (
        incumbent.blocking.connect(f"local://{tmp_path}/e") as cluster,
        cluster.election("e").campaign() as term,
    ):
        assert blocking.Sequence(cluster, "e", "ids").next(term) > term.token + 10**15


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize("engine", ENGINES)
def test_workers_get_different_numbers_under_a_lock_whose_sequence_survives_the_cleanup(engine, tmp_path):
    (example,) = sections(ROOT / "docs/guides/recipes.md")["Numbers for a worker that doesn't lead"]

    async def work(url):
        async with incumbent.Client(url, ttl=5, guardian=False) as client:
            names, batches = {"client": client}, []
            for _ in range(3):
                await asyncio.to_thread(exec, example, names)
                batches.append(names["numbers"])
            for number in range(100):  # their cleanup must leave the sequence
                async with client.lock(f"other-{number}"):
                    pass
        return [number for batch in batches for number in batch]

    async def scenario(url):
        one, two = await asyncio.gather(work(url), work(url))
        assert (one, two) == (sorted(one), sorted(two))
        assert len({*one, *two}) == 600
        async with opened(url) as opened_engine:
            cell = await opened_engine.read_cell("lock/ids", "incumbent-sequence/invoices")
        assert int(cell.value.split()[0]) == max(one + two)

    with EVERY[engine](tmp_path) as url:
        asyncio.run(scenario(url))
