"""No acknowledged command is lost when the engine forgets or a journal is damaged."""

import shutil

import pytest

from incumbent.engines.api import CellWrite
from incumbent.recipes.log import lineage
from incumbent.recipes.log.aside import UNFINISHED
from incumbent.recipes.standby import standby
from incumbent.recipes.standby.cell import CELL
from incumbent.recipes.standby.status import read_standby_status
from tests.engines.stranger import StrangerEngine, StrangerStore
from tests.recipes.standby.replicas import steady
from tests.recipes.standby.test_faults import OnStranger

pytestmark = pytest.mark.slow
GROUP = "standby/total"


async def back_up(replicas):
    async with replicas.connect("a") as cluster:
        return (await cluster.engine.read_cell(GROUP, CELL)).value


async def restore(replicas, backup):
    async with replicas.connect("a") as cluster:
        await cluster.engine.write_cells(GROUP, [CellWrite(CELL, backup, None)], None)


async def restore_with_stale(replicas, stale):
    """Leave `stale` as the leader with a total of 1. The others are stopped, and have 11."""
    await replicas.send(b"1")
    backup = await back_up(replicas)
    await replicas.stop(stale)
    assert await replicas.send(b"10") == 11
    await replicas.stop_all()
    await restore(replicas, backup)
    replicas.start(stale, patience=0.2)
    await replicas.until(lambda: replicas.active == stale)


def segment(directory):
    return max((directory / "log").glob("*.segment"))


def flip(path, offset):
    data = bytearray(path.read_bytes())
    data[offset] ^= 0xFF
    path.write_bytes(data)


def tear(directory, command):
    """Make the write that holds `command` the last one, and damage it."""
    data = segment(directory).read_bytes()
    segment(directory).write_bytes(data[: data.rindex(command)].ljust(len(data), b"\0"))


@pytest.mark.parametrize(("stale", "minimum", "every"), [("a", 2, 1000), ("c", 2, 3), ("a", 1, 1000)])
async def test_restored_engine_loses_nothing(tmp_path, stale, minimum, every, caplog):
    """P60 P69."""
    async with steady(tmp_path, "", minimum=minimum, snapshot_every=every) as replicas:
        await replicas.start_in_order("abc")
        await restore_with_stale(replicas, stale)
        for name in set("abc") - {stale}:
            replicas.start(name)
        await replicas.until(lambda: "aside-N" in caplog.text)
        assert await replicas.send(b"0") == 11
        await replicas.until(lambda: replicas.machines[stale].total == 11)
        assert list(tmp_path.glob("*/aside-*")) == [tmp_path / stale / "aside-1"]


async def test_follower_stores_evidence_of_a_smaller_set_before_it_acknowledges(tmp_path):
    """P60: even if it never reads that version of the cell."""
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("abc")
        replicas.standbys["b"]._heard = lambda *_, **__: None
        await restore_with_stale(replicas, "c")
        replicas.start("b")
        await replicas.until(lambda: "waiting for a to start" in replicas.standbys["c"]._known.problem)
        replicas.start("a")
        assert await replicas.send(b"0") == 11


@pytest.mark.parametrize("loses_disk", [False, True])
async def test_emptied_engine_loses_nothing(tmp_path, loses_disk):
    """P60."""
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("abc")
        await replicas.send(b"7")
        await replicas.stop_all()
        shutil.rmtree(tmp_path / "engine")
        if loses_disk:
            shutil.rmtree(tmp_path / "a")
        replicas.start("a")
        await replicas.until(lambda: replicas.active or not loses_disk)
        for name in "bc":
            replicas.start(name)
        assert await replicas.send(b"1") == 8
        await replicas.in_sync(*"abc")


async def test_cell_restored_under_running_replicas_loses_nothing(tmp_path):
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("abc")
        backup = await back_up(replicas)
        await replicas.stop("c")
        await replicas.send(b"7")
        await restore(replicas, backup)
        await replicas.until(lambda: replicas.active is None)
        replicas.start("c")
        assert await replicas.send(b"1") == 8


async def test_reused_tokens_block_leadership_until_the_engine_is_bumped(tmp_path, caplog):
    async with steady(tmp_path, "", kind=OnStranger) as replicas:
        replicas.store.revision = 10_000
        replicas.start("a")
        await replicas.send(b"7")
        await replicas.stop_all()
        emptied = StrangerStore(replicas.store.now_ns)
        replicas.engines["a"] = StrangerEngine(emptied)
        replicas.start("a")
        await replicas.until(lambda: "incumbent engine bump" in caplog.text)
        assert replicas.active is None
        emptied.revision = 20_000
        assert await replicas.send(b"1") == 8


@pytest.mark.parametrize("name_reused", [False, True])
async def test_diverged_logs_wait_for_an_operator(tmp_path, name_reused, caplog):
    """P69."""
    async with steady(tmp_path, "") as replicas:
        if name_reused:
            replicas.start("b")
            await replicas.send(b"11")
            await replicas.stop_all()
            shutil.rmtree(tmp_path / "engine")
            replicas.start("a")
        else:
            await replicas.start_in_order("ab")
            await restore_with_stale(replicas, "a")
        await replicas.send(b"314159")
        replicas.start("b")
        await replicas.until(lambda: "diverged" in caplog.text)
        assert replicas.active is None
        assert not list(tmp_path.glob("*/aside-*"))
        async with replicas.connect("a") as cluster:
            status = await read_standby_status(cluster.engine, GROUP)
        assert "diverged" in status.blocked
        assert "force=True" in status.blocked
        await replicas.stop("b")
        replicas.start("b", force=True)
        assert await replicas.send(b"0") == 11
        await replicas.in_sync("a", "b")
        assert b"314159" in segment(tmp_path / "a/aside-1").read_bytes()


async def test_replica_with_damaged_last_write_does_not_lead(tmp_path, caplog):
    """P60."""
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("ab")
        await replicas.send(b"314159")
        await replicas.stop_all()
        tear(tmp_path / "a", b"314159")
        replicas.start("a")
        await replicas.until(lambda: "waiting for b to start" in caplog.text)
        await replicas.stop("a")
        replicas.start("a")  # this start finds no damage
        await replicas.until(lambda: replicas.standbys["a"].status().minimum)
        assert replicas.standbys["a"]._state.journal.head.torn
        replicas.start("b")
        assert await replicas.send(b"0") == 314159
        await replicas.until(lambda: not replicas.standbys["a"]._state.journal.head.torn)


@pytest.mark.parametrize("names", ["a", "abc"])
async def test_power_failure_that_tears_every_journal_needs_no_operator(tmp_path, names):
    async with steady(tmp_path, "", minimum=len(names)) as replicas:
        await replicas.start_in_order(names)
        await replicas.send(b"7")
        await replicas.stop_all()
        for name in names:
            flip(segment(tmp_path / name), len(segment(tmp_path / name).read_bytes().rstrip(b"\0")) + 64)
            replicas.start(name)
        assert await replicas.send(b"1") == 8


DAMAGE = {
    "record": lambda home: flip(segment(home), segment(home).read_bytes().index(b"314159")),
    "header": lambda home: flip(segment(home), 20),
    "snapshot": lambda home: [path.write_bytes(b"") for path in home.glob("snapshots/*.snapshot")],
    "identity": lambda home: flip(home / "identity.json", 20),
    "interrupted move": lambda home: (home / UNFINISHED).mkdir(),
}


@pytest.mark.parametrize("damage", DAMAGE)
async def test_damaged_journal_is_set_aside_inside_the_directory(tmp_path, damage):
    home = tmp_path / "a"
    (home / "lost+found").mkdir(parents=True)  # as on a mount point
    inode = home.stat().st_ino
    async with steady(tmp_path, "", minimum=2, snapshot_every=4) as replicas:
        await replicas.start_in_order("ab")
        await replicas.send(b"314159")
        await replicas.send(b"1")
        await replicas.until(lambda: replicas.standbys["a"]._state._former_end)
        await replicas.stop_all()
        DAMAGE[damage](home)
        for name in "ab":
            replicas.start(name)
        assert await replicas.send(b"0") == 314160
        assert replicas.active == "b"
        assert segment(home / "aside-1").exists()
        assert home.stat().st_ino == inode


async def test_journal_older_than_the_lineage_is_set_aside(tmp_path, monkeypatch):
    for module in (lineage, standby):
        monkeypatch.setattr(module, "TERMS_MAX", 2)
    async with steady(tmp_path, "") as replicas:
        await replicas.start_in_order("ab")
        await replicas.stop("b")
        for _ in range(2):
            await replicas.send(b"1")
            await replicas.stop("a")
            replicas.start("a")
        await replicas.send(b"1")
        replicas.start("b")
        await replicas.until(lambda: replicas.machines["b"].total == 3)
        assert (tmp_path / "b/aside-1").exists()
