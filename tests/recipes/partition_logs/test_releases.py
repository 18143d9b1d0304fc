"""Nodes that are too old are rejected, and the directories of release 0.2.0 are upgraded."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack

import msgspec
import pytest

from incumbent.net.framing import LENGTH_BYTES
from incumbent.recipes.log.messages import LogPosition
from incumbent.recipes.log.releases import PREVIOUS_RELEASE
from incumbent.recipes.partition_logs.frames import CODEC, VERSION, LogFrame, NodeFollows, Unwelcome
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.leading import NodeStream
from tests.recipes.partition_logs.nodes import append, assert_lines, call, fill, first_from, read, running
from tests.releases.trees import released_env

FIRST_FRAME_OF_0_8_0 = ["node", 1, "lines", "b", "disk", "id", True, 1, "a"]
OLD_NODE = """
import asyncio, pathlib, sys
from tests.recipes.partition_logs.nodes import Nodes
path, name, address = sys.argv[1:]
nodes = Nodes(pathlib.Path(path))
nodes.addresses[name] = address
asyncio.run(nodes._serve(name, nodes.path / name, nodes.options))
"""


async def responses_until_closed(nodes, name, *frames):
    """A frame can also be the list of its fields."""
    responses = []
    stream = NodeStream(lambda _, frame: responses.append(frame))
    host, port = nodes.addresses[name].split(":")
    await asyncio.get_running_loop().create_connection(lambda: stream, host, int(port))
    for frame in frames:
        stream.send(frame)
    await nodes.until(stream.closed.is_set, 10)
    return responses


def test_the_first_frame_has_the_fields_that_the_previous_release_reads():
    encoded = CODEC.encode(NodeFollows(VERSION, "lines", "b", "disk", "id", peer="a"))
    assert msgspec.msgpack.decode(encoded[LENGTH_BYTES:]) == FIRST_FRAME_OF_0_8_0


def test_the_first_frame_of_a_later_release_may_have_more_fields():
    hello = CODEC.decode(msgspec.msgpack.encode([*FIRST_FRAME_OF_0_8_0, "later"]))
    assert hello == NodeFollows(VERSION, "lines", "b", "disk", "id", peer="a")


@pytest.mark.slow
@pytest.mark.parametrize("fields", [7, 8], ids=["0.2.0", "0.3.0 and 0.4.0"])
async def test_an_old_follower_is_rejected_before_it_receives_records(tmp_path, fields):
    async with running(tmp_path, "a", replicas=1, minimum=1) as nodes:
        await nodes.in_sync("a")
        position = LogFrame(0, LogPosition(nodes.table().at(0).epoch, 0, 0))
        assert await responses_until_closed(nodes, "a", FIRST_FRAME_OF_0_8_0[:fields], position) == [
            Unwelcome(
                "the follower runs incumbent 0.4.0 or earlier, but the oldest supported release is "
                f"{PREVIOUS_RELEASE}; upgrade it, and keep its directory"
            )
        ]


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


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
async def test_old_journals_keep_all_records_without_a_comparison(tmp_path, start_old, caplog):
    async with running(tmp_path, "") as nodes, nodes.client() as client:
        old = [start_old(nodes, name) for name in "abc"]
        await fill(client, "old")
        for process in old:
            kill(process)
        for name in "abc":
            nodes.start(name)
        await nodes.in_sync("a", "b", "c")
        await fill(client, "new")
        kept = await append(client, 0, "kept")
        await call(client, 0, "truncate", kept)
        assert await first_from(client, 0, kept) == [kept, "kept"]
        for number in range(1, 6):
            assert await read(client, number, 2) == [f"old {number}", f"new {number}"]
        assert "disagree" not in caplog.text


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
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


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
async def test_old_release_rejects_an_upgraded_directory(tmp_path, start_old):
    SharedJournal(tmp_path / "a", "lines", "a").close()
    async with running(tmp_path, "") as nodes:
        _, errors = start_old(nodes, "a", stderr=subprocess.PIPE).communicate(timeout=60)
    assert b"use the release that wrote it" in errors
