"""A semaphore's number of slots stays in the engine until it is pruned."""

import pytest

import incumbent
from incumbent.leadership.pruning import KeptFor, PruneOptions, prune
from incumbent.recipes import Semaphore


@pytest.mark.slow
async def test_prune_removes_generated_semaphores_that_are_not_in_use(tmp_path):
    options = PruneOptions(prefix="semaphore/tenant-", include_data=True, older_than_s=0)
    async with incumbent.connect(f"local://{tmp_path}/elections", ttl=60) as cluster:

        async def with_data():
            pages = cluster.engine.list_groups("semaphore/")
            return {group.name async for page in pages for group in page if group.cells}

        semaphores = [Semaphore(cluster, f"tenant-{number}", 2) for number in range(3)]
        for semaphore in semaphores:
            async with semaphore.hold():
                pass
        assert len(await with_data()) == 3

        async with semaphores[0].hold():
            kept = {name: why async for name, why in prune(cluster.engine, options, lambda: 0)}
        assert kept["semaphore/tenant-0/queue"] is KeptFor.IN_USE
        assert await with_data() == {"semaphore/tenant-0/queue"}

        # An object from before the prune and a new one still share the same two slots.
        async with semaphores[1].hold() as old, Semaphore(cluster, "tenant-1", 2).hold() as new:
            assert {old.number, new.number} == {0, 1}
