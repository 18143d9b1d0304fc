"""Backups, too many clients, and a client that finds no leader."""

import asyncio
import shutil

import pytest

from incumbent.errors import InvalidInput, OutcomeUnknown
from incumbent.net import listener
from incumbent.recipes.partition_logs import client as clients
from tests.recipes.partition_logs.nodes import append, assert_lines, fill, running

pytestmark = pytest.mark.slow


async def test_backup_of_one_node_during_writes_is_restored_onto_empty_nodes(tmp_path):
    async with running(tmp_path, patience=1) as nodes:
        async with nodes.client() as client:
            await nodes.in_sync(*"abc")
            await fill(client, "before")
            await nodes.in_sync(*"abc")
            await nodes.stop("c")
            copying = asyncio.to_thread(shutil.copytree, tmp_path / "c", tmp_path / "backup")
            await asyncio.gather(copying, fill(client, "during"))
            nodes.start("c")
            await nodes.in_sync(*"abc")
        await nodes.stop_all()
        for name in ("engine", *"abc"):
            shutil.rmtree(tmp_path / name)
        shutil.copytree(tmp_path / "backup", tmp_path / "c")
        nodes.start("c", unclean=True)
        await nodes.until(lambda: "c" in nodes.logs and nodes._is_named("c"))
        for name in "ab":
            nodes.start(name)
        await nodes.in_sync(*"abc")
        async with nodes.client() as client:
            await fill(client, "after")
            await assert_lines(client, "before", "after")


async def test_nodes_without_spare_descriptors_reject_clients_and_accept_followers(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "descriptors_max", lambda: 4)
    async with running(tmp_path) as nodes:
        await nodes.in_sync(*"abc")
        async with nodes.client() as client:
            with pytest.raises((InvalidInput, OutcomeUnknown), match="too many clients"):
                await append(client, 0, "line")


async def test_client_that_finds_no_leader_warns_once(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(clients, "NO_LEADER_S", 0.05)
    async with running(tmp_path, "") as nodes, nodes.client() as client:
        asking = asyncio.create_task(append(client, 3, "line"))
        await nodes.until(lambda: "no leader" in caplog.text)
        await asyncio.sleep(0.2)
        asking.cancel()
    assert caplog.text.count("no leader found for partition 3") == 1
