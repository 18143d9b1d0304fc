"""Recipes open the directories and cells in the formats that were introduced after 0.2.0."""

import pytest

from incumbent.errors import Compacted
from tests.recipes.partition_logs.nodes import append, call, first_from, running
from tests.releases import formats, outcomes, systems
from tests.releases.processes import free_address, held
from tests.releases.test_stored_recipes import restart_and_write
from tests.releases.trees import releases, unpack

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


async def test_partition_logs_read_the_archive_and_the_journal_of_format_2(tmp_path):
    partitions = unpack(".", "partition-logs-296f3de", tmp_path)
    assert [len(records) for records in partitions] == [2] * 6
    archive = (tmp_path / "data/a/records.sqlite").read_bytes()
    assert b"archived 0" in archive
    assert b"recent 0" not in archive
    async with running(tmp_path / "data") as nodes, nodes.client() as client:
        for number, records in enumerate(partitions):
            assert await append(client, number, "new") > records[-1][0]
            for offset, line in records:
                assert await first_from(client, number, offset) == [offset, line]


async def test_standby_continues_from_the_extended_format(tmp_path):
    assert unpack(".", "standby-296f3de", tmp_path) == "abcdefghijklm"
    assert await restart_and_write(tmp_path, systems.start_standby, systems.send, "no") == "abcdefghijklmno"


@pytest.mark.parametrize("version", releases("0.3.0"))
async def test_truncated_log_keeps_its_start_and_its_records(version, tmp_path):
    deleted, records = unpack(version, "truncated-log", tmp_path)
    assert b"archived" in (tmp_path / "data/a/records.sqlite").read_bytes()
    async with running(tmp_path / "data") as nodes, nodes.client() as client:
        assert await append(client, 0, "new") > records[-1][0]
        for offset, line in records:
            assert await first_from(client, 0, offset) == [offset, line]
        with pytest.raises(Compacted):
            await call(client, 0, "read", deleted)


@pytest.mark.parametrize("version", releases("0.3.0"))
async def test_standby_keeps_its_rejections_replay_window_and_lag(version, tmp_path):
    """The state machine no longer raises, so only the stored rejection keeps "!" out of its state."""
    stored, directory = unpack(version, "standby-rejections", tmp_path), tmp_path / "data"
    assert list(stored["lag"]) == ["c"]
    assert await formats.published_lag(directory, stored["token"]) == stored["lag"]
    addresses = [free_address(), free_address()]
    async with held:
        for node, address in zip("ab", addresses, strict=True):
            await systems.start_standby(directory, node, address)
        text = await systems.send(addresses, "p")
        assert text == "abcdefghijklmnop"
        assert await formats.replay(addresses, "p") == [*stored["outputs"], text]


@pytest.mark.parametrize("version", releases("0.3.0"))
async def test_last_runs_are_listed_and_once_per_continues_from_them(version, tmp_path):
    stored, directory = unpack(version, "runs", tmp_path), tmp_path / "data"
    assert await formats.read_runs(directory) == stored
    for name in ("once", "schedule/report", "beat"):  # the cells last-runs, last-tick and last-ticks
        ((_, last_ms, next_ms, host),) = stored[name]
        assert host
        assert last_ms < next_ms
    ((_, last_ms, next_ms, _),) = stored["once"]
    assert await formats.run_once_per(directory, last_ms / 1000 + 60) == 75
    assert await formats.run_once_per(directory, next_ms / 1000) == 7


@pytest.mark.parametrize("version", releases("0.8.0"))
async def test_runs_keep_their_outcomes_errors_and_durations(version, tmp_path):
    stored = unpack(version, "outcomes", tmp_path)
    assert {job: facts[0] for job, facts in stored.items()} == outcomes.OUTCOMES
    assert await outcomes.read_outcomes(tmp_path / "data") == stored
