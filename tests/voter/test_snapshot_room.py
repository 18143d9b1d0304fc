"""A requested snapshot doesn't stop a voter whose disk is full, and a failure names its cause."""

import asyncio
import errno
import os
import shutil
from types import SimpleNamespace

import pytest

from incumbent.errors import EngineUnavailable, StorageFailed
from incumbent.kv.api import PutKey
from incumbent.storage.log import RESERVE_BYTES
from incumbent.storage.snapshots import UnfinishedSnapshot
from incumbent.voter.client.operator import Operator
from tests.voter.cluster import CLUSTER, Cluster, cluster

VALUE = bytes(100_000)


def fail_snapshots(patch):
    def append(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    patch.setattr(UnfinishedSnapshot, "append", append)


async def fetch_state(voters):
    deadline = asyncio.get_running_loop().time() + 20
    return await Operator(CLUSTER, list(voters.addresses.values()), deadline).fetch_state()


async def test_voter_without_room_rejects_a_snapshot_and_continues(tmp_path, monkeypatch):
    async with cluster(tmp_path, "a") as voters, voters.client() as client:
        await client.submit(PutKey(b"k", VALUE), timeout=20)
        with monkeypatch.context() as patch:
            fail_snapshots(patch)
            patch.setattr(
                shutil, "disk_usage", lambda _: SimpleNamespace(free=RESERVE_BYTES + len(VALUE) // 2)
            )
            with pytest.raises(EngineUnavailable, match=r"too full for a snapshot: .* bytes free, and needs"):
                await fetch_state(voters)
            await client.submit(PutKey(b"later", b""), timeout=20)
        _, state = await fetch_state(voters)
        assert VALUE in state
        assert b"later" in state


async def test_snapshot_whose_write_fails_reports_that_error(tmp_path, monkeypatch):
    voters = Cluster(tmp_path, "a")
    await voters.start()
    fail_snapshots(monkeypatch)
    try:
        with pytest.raises(EngineUnavailable, match=r"stopped before the snapshot .* the disk is full"):
            await voters.voters["a"].driver.take_snapshot()
    finally:
        with pytest.raises(StorageFailed):
            await voters.stop()
