"""The engine and the disks disagree, on real connections and disks."""

import asyncio
import re
import shutil
from contextlib import suppress

import pytest

from incumbent.engines.api import CellWrite
from incumbent.errors import StorageCorrupt, VersionConflict
from incumbent.recipes.partition_logs.journal import SharedJournal
from tests.recipes.partition_logs.nodes import (
    append,
    assert_lines,
    damage,
    fill,
    records_of,
    running,
    set_aside,
)

pytestmark = pytest.mark.slow


async def restore_backup_that_trusts_a(nodes, client):
    """Only b and c have the lines "second"."""
    engine, backup = nodes.path / "engine", nodes.path / "backup"
    await fill(client, "first")
    await nodes.in_sync("a", "b", "c")
    await nodes.stop_all("cba")
    shutil.copytree(engine, backup, ignore=shutil.ignore_patterns("wake"))
    shutil.copytree(nodes.path / "a", nodes.path / "image")
    for name in "abc":
        nodes.start(name)
    await nodes.in_sync("a", "b", "c")
    await nodes.stop("a")
    await fill(client, "second")
    await nodes.in_sync("b", "c")
    await nodes.stop_all()
    for lost, saved in ((engine, backup), (nodes.path / "a", nodes.path / "image")):
        shutil.rmtree(lost)
        saved.rename(lost)


async def test_stale_node_that_starts_first_after_a_restore_erases_nothing(tmp_path):
    """P60. It leads alone, and appends a record in the newest epoch of all."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await restore_backup_that_trusts_a(nodes, client)
        nodes.start("a")
        await nodes.in_sync("a")
        waiting = asyncio.create_task(append(client, 0, "third", within_s=60))
        await nodes.until(lambda: b"third" in [one for _, one in records_of(nodes.log("a", 0)).values()])
        nodes.start("b")
        await nodes.until(lambda: "the copies of c are needed" in nodes.table().problem)
        assert not nodes.table().at(0).leader
        nodes.start("c")
        await waiting
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first", "second")
        assert (nodes.table().forced, nodes.table().problem) == (0, "")


async def test_copies_that_both_acknowledged_records_need_force_and_the_losers_are_set_aside(
    tmp_path, caplog
):
    async with running(tmp_path, minimum=1) as nodes, nodes.client() as client:
        await restore_backup_that_trusts_a(nodes, client)
        nodes.start("a")
        await fill(client, "other")
        nodes.start("b")
        nodes.start("c")
        await nodes.until(lambda: "the copies hold different records" in nodes.table().problem)
        assert not any(state.leader for state in nodes.table().states())
        await nodes.stop("b")
        nodes.start("b", unclean=True)
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first", "second")
        await nodes.until(lambda: set_aside(tmp_path / "a") == [f"other {number}" for number in range(6)])
        assert "may have been acknowledged were set aside" in caplog.text


async def test_empty_disk_does_not_win_after_the_engine_was_emptied(tmp_path):
    """P60."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        await nodes.stop_all()
        shutil.rmtree(tmp_path / "engine")
        shutil.rmtree(tmp_path / "b")
        for name in "abc":
            nodes.start(name)
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first")


async def start_again_with_only_the_directory_of_a(nodes, client):
    await fill(client, "old")
    await nodes.in_sync("a", "b", "c")
    await nodes.stop_all()
    for lost in ("engine", "b", "c"):
        shutil.rmtree(nodes.path / lost)
    for name in "abc":
        nodes.start(name)
    await nodes.until(lambda: nodes.table() and "disks of b, c are new" in nodes.table().problem)
    assert not any(state.leader for state in nodes.table().states())


async def test_forced_empty_node_wins_and_the_other_records_are_set_aside(tmp_path, caplog):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await start_again_with_only_the_directory_of_a(nodes, client)
        await nodes.stop("b")
        nodes.start("b", unclean=True)
        await fill(client, "new")
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "new")
        await nodes.until(lambda: set_aside(tmp_path / "a") == [f"old {number}" for number in range(6)])
        assert set(re.findall(r"(\w+) was forced to lead", caplog.text)) == {"b"}


async def test_directory_from_an_earlier_use_of_the_name_is_neither_served_nor_erased(tmp_path):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await start_again_with_only_the_directory_of_a(nodes, client)
        await nodes.stop("a")
        nodes.start("a", unclean=True)
        await assert_lines(client, "old")


async def test_follower_disputes_a_leader_that_silently_lost_committed_records(tmp_path):
    """P60."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        for name in ("first", "second", "third"):
            await fill(client, name)
        await nodes.in_sync("a", "b", "c")
        await nodes.stop_all("cba")
        disk = SharedJournal(tmp_path / "a", "lines", "a")
        disk[0].restart()
        disk.changed(0)
        await disk.write()
        disk.close()
        nodes.start("a")
        await nodes.in_sync("a")
        nodes.start("b")
        nodes.start("c")
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first", "second", "third")


@pytest.mark.parametrize("torn", ["a", "abc"])
async def test_node_that_cut_its_last_write_waits_for_the_others(tmp_path, torn):
    """P60. If all did, as after a power failure, they resume without force."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        await nodes.stop_all("cba")
        for name in torn:
            disk = SharedJournal(tmp_path / name, "lines", name)
            disk[0].log.append(disk[0].log.newest, [b"last write"])
            disk.changed(0)
            await disk.write()
            disk.close()
            damage(max((tmp_path / name / "log").iterdir()), b"last write")
        nodes.start("a")
        await nodes.in_sync()
        nodes.start("b")
        nodes.start("c")
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first")
        assert not nodes.table().forced


@pytest.mark.parametrize(
    ("file", "text"),
    [("records.sqlite", b"first 0"), ("log/0000000001.segment", b"INCLOG"), ("identity.json", b"cluster")],
)
async def test_damaged_journal_is_set_aside_and_copied_again(tmp_path, file, text):
    """P60. Damage to an old record is found when it is read, and the client does not notice."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        await nodes.stop("a")
        SharedJournal(tmp_path / "a", "lines", "a").close()  # archives all records
        damage(tmp_path / "a" / file, text)
        nodes.start("a")
        for _ in range(2):
            await nodes.in_sync("a", "b", "c")
            await nodes.until(lambda: client.table.at(0).leader == "a" and 0 in nodes.logs["a"]._led.led)
            await assert_lines(client, "first")
        assert (tmp_path / "a" / "aside-1" / file).exists()


async def test_only_copy_is_not_set_aside(tmp_path):
    SharedJournal(tmp_path / "a", "lines", "a").close()
    damage(tmp_path / "a" / "records.sqlite", b"SQLite format")
    async with running(tmp_path, "a", replicas=1, minimum=1) as nodes:
        with pytest.raises(StorageCorrupt):
            await nodes.tasks.pop("a")


async def test_table_is_deleted_while_the_nodes_run(tmp_path):
    """P60."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        await nodes.stop("a")
        await fill(client, "second")
        await nodes.in_sync("b", "c")
        engine = nodes.logs["b"]._cluster.engine
        while (cell := await engine.read_cell("lines", "partitions")).value:
            with suppress(VersionConflict):
                await engine.write_cells("lines", [CellWrite("partitions", None, cell.version)], None)
                break
        nodes.start("a")
        await nodes.until(lambda: nodes.table().voided)
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first", "second")
