"""Nodes recognize each other by name, whichever addresses they have."""

import pytest

from incumbent.recipes.partition_logs.frames import VERSION, NodeFollows, Unwelcome
from tests.recipes.partition_logs.nodes import assert_lines, fill, running
from tests.recipes.partition_logs.test_releases import responses_until_closed

pytestmark = pytest.mark.slow


async def test_nodes_that_exchange_addresses_get_back_in_sync(tmp_path):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "before")
        await nodes.stop_all()
        nodes.addresses.update(zip("abc", [nodes.addresses[name] for name in "bca"], strict=True))
        for name in "abc":
            nodes.start(name)
            await nodes.until(lambda name=name: name in nodes.logs and nodes.logs[name]._health)
        await nodes.in_sync(*"abc")
        await fill(client, "after")
        await assert_lines(client, "before", "after")


@pytest.mark.parametrize(("node", "peer"), [("b", "c"), ("a", "a")])
async def test_a_follower_that_reaches_the_wrong_node_is_rejected(tmp_path, node, peer):
    async with running(tmp_path, "a", replicas=1, minimum=1) as nodes:
        await nodes.in_sync("a")
        hello = NodeFollows(VERSION, "lines", node, "disk", "id", peer=peer)
        frames = await responses_until_closed(nodes, "a", hello)
        assert frames == [Unwelcome("its address now belongs to the node a")]
