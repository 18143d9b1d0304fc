"""Recipes and integrations continue from the journals and cells that each release wrote."""

import pytest

from incumbent.errors import StaleToken
from tests.releases import systems
from tests.releases.processes import free_address, worker
from tests.releases.trees import releases, unpack

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.parametrize("version", releases("0.2.0")),
]


async def restart_and_write(directory, start, write, text):
    addresses = [free_address(), free_address()]
    async with worker() as call:
        for node, address in zip("ab", addresses, strict=True):
            await call(start, directory / "data", node, address)
        return await write(addresses, text)


async def test_standby_continues_from_its_snapshot_and_journal(version, tmp_path):
    text = unpack(version, "standby", tmp_path)
    assert text == "abcdefghijklm"
    for more in ("nopqrst", "uvw"):  # the second start reads what the first one migrated
        text += more
        assert await restart_and_write(tmp_path, systems.start_standby, systems.send, more) == text


async def test_partition_logs_keep_records_and_offsets(version, tmp_path):
    before = unpack(version, "partition-logs", tmp_path)
    assert [len(each["records"]) for each in before] == [2] * systems.PARTITIONS
    for text in ("upgraded", "restarted"):
        after = await restart_and_write(tmp_path, systems.start_broker, systems.append, text)
        for old, new in zip(before, after, strict=True):
            assert new["records"][:-1] == old["records"]
            assert new["epoch"] > old["epoch"]
        before = after


async def test_cache_keys_keep_their_slots_and_epochs_rise(version, tmp_path):
    before = unpack(version, "cache", tmp_path)
    async with worker() as call:
        after = await call(systems.serve_all_keys, tmp_path / "data", "b")
    for key, (slot, epoch) in after.items():
        assert slot == before[key][0]
        assert epoch > before[key][1]


@pytest.mark.parametrize(
    ("name", "run"), [("apscheduler", systems.run_apscheduler), ("celery", systems.run_celery)]
)
async def test_scheduler_does_not_repeat_a_recorded_run(version, name, run, tmp_path):
    assert unpack(version, name, tmp_path) == ["old"]
    async with worker() as call:
        assert await call(run, tmp_path / "data", ["old", "new"]) == ["new"]
        assert sorted(await call(run, tmp_path / "empty", ["old", "new"])) == ["new", "old"]


async def test_endpoint_slice_annotation_still_fences(version, tmp_path):
    stored = unpack(version, "endpoint-slice", tmp_path)
    ((key, token),) = stored["metadata"]["annotations"].items()
    updated = await systems.publish_endpoint(tmp_path / "data", stored)
    assert int(updated["metadata"]["annotations"][key]) > int(token)
    stored["metadata"]["annotations"][key] = str(1 << 62)
    with pytest.raises(StaleToken):
        await systems.publish_endpoint(tmp_path / "data", stored)
