"""Nodes of release 0.2.0 are upgraded one at a time, while the new ones truncate their logs."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack

import pytest

from incumbent.recipes.partition_logs.journal import SharedJournal
from tests.recipes.partition_logs.nodes import append, assert_lines, call, fill, read, running
from tests.releases.trees import released_env

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(180)]

OLD_NODE = """
import asyncio, pathlib, sys
from tests.recipes.partition_logs.nodes import Nodes
path, name, address = sys.argv[1:]
nodes = Nodes(pathlib.Path(path))
nodes.addresses[name] = address
asyncio.run(nodes._serve(name, nodes.path / name, nodes.options))
"""


@pytest.fixture
def start_old():
    with ExitStack() as stack:

        def start(nodes, name, **options):
            command = [sys.executable, "-c", OLD_NODE, nodes.path, name, nodes.addresses[name]]
            process = stack.enter_context(subprocess.Popen(command, env=released_env("0.2.0"), **options))
            stack.callback(process.kill)
            return process

        yield start


def kill(process):
    process.kill()
    process.wait()


async def test_rolling_upgrade_keeps_all_records_and_compares_nothing(tmp_path, start_old, caplog):
    async with running(tmp_path, "") as nodes, nodes.client() as client:
        old = {name: start_old(nodes, name) for name in "abc"}
        await fill(client, "old")
        for name in "abc":
            kill(old[name])
            nodes.start(name)
            await nodes.in_sync("a", "b", "c")
            await nodes.until(lambda: client.table.at(0).leader == "a")
            await fill(client, name)
            kept = await append(client, 0, f"kept {name}")
            await call(client, 0, "truncate", kept)
        assert (await call(client, 0, "read", kept))[0] == [kept, "kept c"]
        for number in range(1, 6):
            assert await read(client, number, 4) == [f"{name} {number}" for name in ("old", *"abc")]
        assert "disagree" not in caplog.text


async def test_old_journals_are_compared_after_the_engine_was_emptied(tmp_path, start_old):
    """P60."""
    async with running(tmp_path, "") as nodes, nodes.client() as client:
        old = {name: start_old(nodes, name) for name in "abc"}
        await fill(client, "first")
        kill(old.pop("a"))
        await fill(client, "second")
        for process in old.values():
            kill(process)
        (tmp_path / "engine").rename(tmp_path / "lost")
        for name in "abc":
            nodes.start(name)
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first", "second")


async def test_old_release_rejects_an_upgraded_directory(tmp_path, start_old):
    SharedJournal(tmp_path / "a", "lines", "a").close()
    async with running(tmp_path, "") as nodes:
        _, errors = start_old(nodes, "a", stderr=subprocess.PIPE).communicate(timeout=60)
    assert b"use the release that wrote it" in errors
