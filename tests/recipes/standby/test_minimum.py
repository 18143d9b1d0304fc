"""A standby needs two copies by default, and a group that is too small explains what to do."""

import asyncio

import pytest

from incumbent.errors import InvalidInput
from incumbent.recipes.standby.status import read_standby_status
from tests.recipes.standby.replicas import Steady, steady
from tests.recipes.standby.test_sharded import Nodes

ADVICE = "minimum=1 and lower_minimum=True"


class DefaultReplicas(Steady):
    minimum = None


class DefaultNodes(Nodes):
    minimum = None


async def test_command_waits_for_a_second_replica_by_default(tmp_path):
    """P61."""
    async with steady(tmp_path, "a", kind=DefaultReplicas) as replicas:
        await replicas.in_sync("a")
        sent = asyncio.create_task(replicas.send(b"1"))
        await asyncio.wait([sent], timeout=0.2)
        assert not sent.done()
        assert replicas.standbys["a"].status().minimum == 2
        replicas.start("b")
        assert await sent == 1


async def test_single_replica_reports_options_that_let_it_serve(tmp_path):
    async with steady(tmp_path, "a", kind=DefaultReplicas) as replicas:
        await replicas.in_sync("a")
        assert ADVICE in replicas.standbys["a"].status().problem
        async with replicas.connect("operator") as cluster:
            assert ADVICE in (await read_standby_status(cluster.engine, "standby/total")).blocked
        await replicas.stop("a")
        replicas.start("a", minimum=1, lower_minimum=True)
        assert await replicas.send(b"1") == 1


async def test_shards_need_two_copies_by_default(tmp_path):
    """P61."""
    async with steady(tmp_path, "a", kind=DefaultNodes, shards=1) as nodes:
        await nodes.until(lambda: nodes.standbys and nodes.standbys["a"].status().active)
        assert ADVICE in nodes.standbys["a"].status().problem


@pytest.mark.parametrize(("names", "options"), [("a", {}), ("ab", {"minimum": 3})])
async def test_fewer_nodes_than_the_minimum_are_rejected(tmp_path, names, options):
    with pytest.raises(InvalidInput, match=f"^minimum: .* pass minimum={len(names)} "):
        await asyncio.wait_for(DefaultNodes(tmp_path)._serve("a", {"nodes": names, **options}), 5)
    assert not (tmp_path / "a").exists()
