"""A recipe with data refuses an engine that cannot carry it, and says what to do."""

from dataclasses import replace
from random import Random

import pytest

from incumbent.engines.api import CELL_BYTES_MIN
from incumbent.engines.redis.guarantees import guarantees as redis
from incumbent.errors import InvalidInput, Unsupported
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.cache_ring.slots import (
    SLOT_NODES_MAX,
    SLOTS,
    SlotNode,
    SlotOwner,
    SlotView,
    cache_bytes,
    encode_slots,
)
from incumbent.recipes.log.insync import REPLICAS_MAX, InSyncSet
from incumbent.recipes.partitions import Partitions
from incumbent.recipes.partitions.table import (
    EXCEPTIONS_MAX,
    GROUPS_MAX,
    PARTITION_NODES_MAX,
    PartitionGroup,
    PartitionNode,
    PartitionTable,
    encode_partitions,
    partitions_bytes,
)
from incumbent.recipes.standby import Standby
from tests.engines.stranger import StrangerEngine
from tests.leadership.lab import Lab
from tests.recipes.standby.replicas import Total
from tests.sim.loop import simulate

RECIPES = {
    "cache": lambda cluster: CacheRing(cluster, "x", node="a"),
    "partitions": lambda cluster: Partitions(cluster, "x", node="a", partitions=1),
    "standby": lambda cluster: Standby(
        cluster, "x", node="a", listen="127.0.0.1:1", directory="never-made", machine=Total()
    ),
}


def made_on(guarantees, make):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        StrangerEngine.guarantees, before = property(lambda _: guarantees), StrangerEngine.guarantees
        try:
            async with lab.connect(engine) as cluster:
                make(cluster)
        finally:
            StrangerEngine.guarantees = before

    simulate(story, seed=1)


@pytest.mark.parametrize("recipe", RECIPES)
def test_an_engine_that_forgets_has_to_be_accepted(recipe, caplog):
    with pytest.raises(Unsupported, match="accept=advisory"):
        made_on(redis(advisory=False), RECIPES[recipe])
    made_on(redis(advisory=True), RECIPES[recipe])
    assert "acknowledged data may be lost" in caplog.text


def test_what_does_not_fit_into_a_cell_is_refused_before_it_is_written():
    small = replace(redis(advisory=True), cell_bytes_max=CELL_BYTES_MIN)
    with pytest.raises(InvalidInput, match="^replicas:"):
        made_on(small, lambda c: Partitions(c, "x", node="n" * 64, partitions=1, replicas=REPLICAS_MAX))
    made_on(small, lambda c: Partitions(c, "x", node="broker-1", partitions=1, replicas=REPLICAS_MAX))
    with pytest.raises(InvalidInput, match="address"):
        made_on(small, lambda c: CacheRing(c, "x", node="a", address="n" * 2000))


@pytest.mark.parametrize("length", [12, 64])
def test_the_largest_cells_are_not_larger_than_declared(length):
    rng = Random(length)

    def name(size=length):
        return "".join(rng.choices("abcdefghijklmnopqrstuvwxyz0123456789", k=size))

    names = {name(): name() for _ in range(PARTITION_NODES_MAX)}
    for replicas in (3, REPLICAS_MAX):

        def state(replicas=replicas):
            some = rng.sample(list(names), replicas)
            has = {one: names[one] for one in some}
            return InSyncSet(epoch=rng.randrange(2**40), leader=some[0], in_sync=has)

        groups = [state() for _ in range(GROUPS_MAX)]
        table = PartitionTable(
            nodes={one: PartitionNode(name(24), name()) for one in names},
            groups=tuple(PartitionGroup(tuple(one.in_sync), one) for one in groups),
            exceptions={rng.randrange(10**7): state() for _ in range(EXCEPTIONS_MAX)},
        )
        assert len(encode_partitions(table)) <= partitions_bytes(replicas, length)
    ids = [name(24) for _ in range(SLOT_NODES_MAX)]
    nodes = {one: SlotNode(one, name(), name(), 1, "") for one in ids}
    owners = tuple(SlotOwner(rng.choice(ids), rng.randrange(2**40)) for _ in range(SLOTS))
    assert len(encode_slots(SlotView(nodes=nodes, owners=owners))) <= cache_bytes(2 * length)
