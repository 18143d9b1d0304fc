"""Nodes recognize each other by name, whichever addresses they have."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack

import pytest

from incumbent.recipes.partition_logs.frames import VERSION, NodeFollows, Unwelcome
from incumbent.recipes.partition_logs.leading import NodeStream
from tests.recipes.partition_logs.nodes import assert_lines, fill, running
from tests.recipes.partition_logs.test_upgrade import OLD_NODE
from tests.releases.trees import released_env

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("old", ["", pytest.param("c", marks=pytest.mark.long)])
async def test_nodes_that_exchange_addresses_get_back_in_sync(tmp_path, old):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "before")
        await nodes.stop_all()
        nodes.addresses.update(zip("abc", [nodes.addresses[name] for name in "bca"], strict=True))
        with ExitStack() as stack:
            for name in "abc":
                if name == old:
                    command = [sys.executable, "-c", OLD_NODE, tmp_path, name, nodes.addresses[name]]
                    process = stack.enter_context(subprocess.Popen(command, env=released_env("0.4.0")))
                    stack.callback(process.kill)
                else:
                    nodes.start(name)
                    await nodes.until(lambda name=name: name in nodes.logs and nodes.logs[name]._health)
            await nodes.in_sync(*"abc")
            await fill(client, "after")
            await assert_lines(client, "before", "after")


@pytest.mark.parametrize(("node", "peer"), [("b", "c"), ("a", "")])
async def test_a_follower_that_reaches_the_wrong_node_is_rejected(tmp_path, node, peer):
    async with running(tmp_path, "a", replicas=1, minimum=1) as nodes:
        await nodes.in_sync("a")
        frames = []
        stream = NodeStream(lambda _, frame: frames.append(frame))
        host, port = nodes.addresses["a"].split(":")
        await asyncio.get_running_loop().create_connection(lambda: stream, host, int(port))
        stream.send(NodeFollows(VERSION, "lines", node, "disk", "id", peer=peer))
        await nodes.until(stream.closed.is_set, 10)
        assert frames == [Unwelcome("its address now belongs to the node a")]
