"""Old records leave memory and the journal, and read the same from the archive."""

import _sqlite3
import asyncio
import ctypes
import shutil
import time
from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest

from incumbent.errors import StorageCorrupt
from incumbent.recipes.partition_logs import archive
from incumbent.recipes.partition_logs import journal as journals
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.storage import files
from tests.recipes.partition_logs.nodes import damage, records_of, set_aside

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _small_files(monkeypatch):
    monkeypatch.setattr(files, "ZEROS_BYTES", 4096)
    monkeypatch.setattr(journals, "JOURNAL_SEGMENT_BYTES", 8192)
    monkeypatch.setattr(archive, "CHUNK_RECORDS_MAX", 4)


def opened(path):
    return closing(SharedJournal(path, "lines", "a"))


async def store(journal, payloads, number=0):
    journal[number].log.append(1, payloads)
    journal.changed(number)
    await journal.write()
    await journal.checkpoint()


def size_of(path):
    return sum(one.stat().st_size for one in path.rglob("*") if one.is_file())


@pytest.mark.parametrize("seed", range(4))
async def test_random_changes_during_writes_and_checkpoints_match_a_model(tmp_path, seed, monkeypatch):
    monkeypatch.setattr(journals, "BATCH_BYTES_MAX", 1000)
    rng, models, epoch = Random(seed), [{}, {}], 1

    def check():
        assert [records_of(journal[number].log) for number in (0, 1)] == models

    def change():
        nonlocal epoch
        number, chance = rng.randrange(2), rng.random()
        log, model = journal[number].log, models[number]
        offset = rng.randint(log.start, log.end)
        if chance < 0.2:
            log.cut(offset)
            models[number], epoch = {at: one for at, one in model.items() if at < offset}, epoch + 1
        elif chance < 0.3:
            log.forget(offset)
            models[number] = {at: one for at, one in model.items() if at >= offset}
        elif chance < 0.34:
            journal[number].restart(rng.randrange(50), epoch)
            assert journal[number].stored == 0
            model.clear()
        else:
            payloads = [rng.randbytes(20) for _ in range(rng.randint(1, 9))]
            model.update({at: (epoch, one) for at, one in enumerate(payloads, log.end)})
            log.append(epoch, payloads)
        journal.changed(number)
        check()

    for _ in range(5):
        with opened(tmp_path) as journal:
            check()
            for _ in range(12):
                change()
                steps = rng.sample([journal.write, journal.checkpoint], rng.randint(1, 2))
                running = asyncio.gather(*(step() for step in steps))
                await asyncio.sleep(0)
                change()
                change()
                await running
                check()
            while journal.behind:
                await journal.write()


async def test_memory_is_bounded_while_writing_and_after_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "CHECKPOINT_BYTES", 20_000)
    with opened(tmp_path) as journal:
        archiving = asyncio.create_task(journal.keep_archiving())
        for _ in range(60):
            journal[0].log.append(1, [bytes(1000)] * 10)
            journal.changed(0)
            await journal.write()
            assert len(journal[0].log.in_memory) <= 40
        await journal.checkpoint()
        archiving.cancel()
        assert size_of(tmp_path / "log") < 40_000
    with opened(tmp_path) as journal:
        assert len(journal[0].log.read(0, 1000).payloads) == 600
        assert not journal[0].log.in_memory


@pytest.mark.parametrize("drops_all", [False, True])
async def test_deleted_records_free_the_disk_in_steps(tmp_path, monkeypatch, drops_all):
    monkeypatch.setattr(archive, "DELETED_BYTES_MAX", 300_000)
    database = tmp_path / archive.FILE_NAME
    with opened(tmp_path) as journal:
        await store(journal, [bytes(10_000)] * 100)
        await store(journal, [b"kept"], number=1)
        journal[0].restart() if drops_all else journal[0].log.forget(100)
        await store(journal, [])
        assert database.stat().st_size > 500_000
        while journal._archive.is_deleting:
            await journal.checkpoint()
        assert database.stat().st_size < 50_000
        assert records_of(journal[1].log) == {0: (1, b"kept")}


async def test_retention_never_deletes_within_its_limits(tmp_path, monkeypatch):
    with opened(tmp_path) as journal:
        with monkeypatch.context() as patch:
            patch.setattr(archive, "time", SimpleNamespace(time=lambda: time.time() - 7200))
            await store(journal, [bytes(100)] * 8)
        await store(journal, [bytes(100)] * 12)
    with opened(tmp_path) as journal:
        for size, age_s, offset in [
            (None, None, 0), (2000, None, 0), (801, None, 8), (800, None, 12), (1, None, 16),
            (None, 9000, 0), (None, 3600, 8), (None, 1e-9, 20), (2000, 3600, 8), (800, 3600, 12),
        ]:  # fmt: skip
            assert await journal.first_retained(size, age_s) == {0: offset}


async def test_records_are_set_aside_although_the_process_ends_first(tmp_path):
    with opened(tmp_path) as journal:
        await store(journal, [b"one", b"two", b"", b"three"])
        journal[0].log.cut(1)
        journal[0].sets_aside = True
        journal.changed(0)
        await journal.write()
    with opened(tmp_path):
        assert set_aside(tmp_path) == ["three", "two"]


@pytest.mark.parametrize("fault", ["record", "header", "missing", "older", "cut", "no journal"])
async def test_damage_is_detected(tmp_path, fault):
    home, database = tmp_path / "a", tmp_path / "a" / archive.FILE_NAME
    with opened(home) as journal:
        await store(journal, [b"first record"])
        older = database.read_bytes()
        await store(journal, [b"second record"])
    {
        "record": lambda: damage(database, b"first record"),
        "header": lambda: damage(database, b"SQLite format"),
        "missing": database.unlink,
        "older": lambda: database.write_bytes(older),
        "cut": lambda: database.write_bytes(database.read_bytes()[:-4096]),
        "no journal": lambda: shutil.rmtree(home / "log"),
    }[fault]()
    with pytest.raises(StorageCorrupt), opened(home) as journal:
        records_of(journal[0].log)


async def test_sqlite_keeps_no_chunks_in_memory_after_writing_or_reading_them(tmp_path):
    try:
        used = ctypes.CDLL(_sqlite3.__file__).sqlite3_memory_used
    except AttributeError, OSError:
        pytest.skip("this Python does not export SQLite's functions")
    used.restype, payloads = ctypes.c_int64, [b"x" * 10_000] * 200
    with opened(tmp_path) as journal:
        if not (before := used()):
            pytest.skip("this SQLite does not count its memory")
        await store(journal, payloads)
        assert used() - before < 500_000
        assert list(records_of(journal[0].log)) == list(range(200))
        assert used() - before < 500_000
