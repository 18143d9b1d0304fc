"""Recipes open directories in the formats that were introduced between releases."""

from __future__ import annotations

import pytest

from tests.recipes.partition_logs.nodes import append, call, running
from tests.releases import systems
from tests.releases.test_stored_recipes import restart_and_write
from tests.releases.trees import unpack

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
                assert (await call(client, number, "read", offset))[0] == [offset, line]


async def test_standby_continues_from_the_extended_format(tmp_path):
    assert unpack(".", "standby-296f3de", tmp_path) == "abcdefghijklm"
    assert await restart_and_write(tmp_path, systems.start_standby, systems.send, "no") == "abcdefghijklmno"
