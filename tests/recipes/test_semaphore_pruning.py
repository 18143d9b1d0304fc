"""A semaphore's number of slots stays in the engine until it is pruned, or many other names were used since."""

import asyncio
from contextlib import closing

import pytest

import incumbent
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed
from incumbent.leadership.pruning import KeptFor, PruneOptions, prune
from incumbent.recipes import Semaphore, idle_semaphores
from incumbent.recipes import semaphore as semaphore_module
from incumbent.testing.memory import MemoryEngine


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


@pytest.fixture
def memory(monkeypatch):
    monkeypatch.setattr(idle_semaphores, "KEPT_MAX", 3)
    with closing(MemoryEngine()) as memory:
        yield memory


async def use(cluster, *names, slots=2):
    for name in names:
        async with Semaphore(cluster, str(name), slots).hold():
            pass


async def recorded(cluster):
    """The names with a stored number of slots, once the removal in progress has ended."""
    if (removing := idle_semaphores.idle_semaphores(cluster)._removing) is not None:
        await removing
    pages = cluster.engine.list_groups("semaphore/")
    return {group.name.split("/")[1] async for page in pages for group in page if group.cells}


async def test_a_forked_child_leaves_the_removal_to_its_parent(memory, monkeypatch):
    async with incumbent.connect(engine=memory.client(), ttl=60) as cluster:
        await use(cluster, 1, 2, 3)
        idle = idle_semaphores.idle_semaphores(cluster)
        with monkeypatch.context() as child:
            child.setattr(idle._owner, "_pid", 0)
            await use(cluster, 4)
            assert await recorded(cluster) == {"1", "2", "3", "4"}
        await use(cluster, 4)
        assert await recorded(cluster) == {"2", "3", "4"}


async def test_only_the_most_recently_used_names_keep_their_record(memory):
    async with incumbent.connect(engine=memory.client(), ttl=60) as cluster:
        await use(cluster, "often", 1, 2, "often", 3, 4, "often", 5)
        assert await recorded(cluster) == {"4", "often", "5"}
        with pytest.raises(InvalidInput, match="slots"):
            await use(cluster, "often", slots=3)
        await use(cluster, 1, slots=3)


@pytest.mark.parametrize("enter", [Semaphore.hold, lambda semaphore: semaphore.try_hold(0)])
async def test_a_burst_of_names_is_removed_afterwards(memory, enter):
    async def hold(cluster, name):
        async with enter(Semaphore(cluster, str(name), 1)) as slot:
            assert slot is not None

    async with incumbent.connect(engine=memory.client(), ttl=60) as cluster:
        await asyncio.gather(*(hold(cluster, name) for name in range(2 * idle_semaphores.BATCH_MAX)))
        assert len(await recorded(cluster)) == 3


async def test_the_record_stays_while_any_process_holds_a_slot(memory):
    async with (
        incumbent.connect(engine=memory.client(), ttl=60) as cluster,
        incumbent.connect(engine=memory.client(), ttl=60) as other,
    ):
        await use(cluster, "theirs")
        async with Semaphore(other, "theirs", 2).hold(), Semaphore(cluster, "ours", 2).hold():
            await use(cluster, *range(6))
            assert await recorded(cluster) == {"theirs", "ours", "3", "4", "5"}
        await use(other, *range(3, 6))  # the last user removes it
        assert "theirs" not in await recorded(other)


async def test_prune_reports_what_it_may_not_remove_and_removes_the_rest(memory, monkeypatch):
    async def only_b(group, cells):
        if "/b/" not in group:
            raise NotAllowed("grant DELETE")
        return await real(group, cells)

    async def run():
        async for name, _ in prune(
            cluster.engine, PruneOptions(include_data=True, older_than_s=0), lambda: 0
        ):
            removed.append(name)

    async with incumbent.connect(engine=memory.client(), ttl=60) as cluster:
        await use(cluster, *"abc")
        real, removed = cluster.engine.prune_group, []
        monkeypatch.setattr(cluster.engine, "prune_group", only_b)
        with pytest.raises(NotAllowed, match=r"2 unused elections were not removed.*grant DELETE"):
            await run()
        assert removed == ["semaphore/b/queue"]
        assert await recorded(cluster) == {"a", "c"}


async def test_an_object_restores_the_record_that_its_own_process_removed(memory):
    async with incumbent.connect(engine=memory.client(), ttl=60) as cluster:
        old = Semaphore(cluster, "x", 2)
        async with old.hold():
            pass
        await use(cluster, 1, 2, 3)
        assert "x" not in await recorded(cluster)
        async with old.hold():
            assert "x" in await recorded(cluster)


async def test_a_removal_that_meets_a_change_is_repeated(memory, monkeypatch):
    async with incumbent.connect(engine=memory.client(), ttl=60) as cluster:
        real = cluster.engine.prune_group

        async def changed_once(*_):
            monkeypatch.setattr(cluster.engine, "prune_group", real)
            return False

        monkeypatch.setattr(cluster.engine, "prune_group", changed_once)
        await use(cluster, *range(4))
        assert await recorded(cluster) == {"1", "2", "3"}


async def test_an_old_object_notices_that_its_name_now_has_another_number(memory, monkeypatch):
    monkeypatch.setattr(semaphore_module, "AGREED_S", 0)
    async with (
        incumbent.connect(engine=memory.client(), ttl=60) as cluster,
        incumbent.connect(engine=memory.client(), ttl=60) as other,
    ):
        old = Semaphore(other, "x", 2)
        async with old.hold():
            pass
        await use(cluster, "x", 1, 2, 3)
        assert "x" not in await recorded(cluster)
        await use(cluster, "x", slots=5)
        with pytest.raises(InvalidInput, match="^slots: .* 5;"):
            async with old.hold():
                pass


@pytest.mark.parametrize(("error", "left", "warnings"), [(EngineUnavailable, 3, 0), (NotAllowed, 6, 1)])
async def test_a_removal_is_repeated_after_an_outage_and_reported_if_rejected(
    memory, monkeypatch, caplog, error, left, warnings
):
    async def fail(*_):
        raise error("not now")

    async with incumbent.connect(engine=memory.client(), ttl=60) as cluster:
        with monkeypatch.context() as patch:
            patch.setattr(cluster.engine, "prune_group", fail)
            await use(cluster, *range(6))
            assert len(await recorded(cluster)) == 6
        await use(cluster, 6)
        assert len(await recorded(cluster)) == left
    assert (
        sum("not now" in one.getMessage() for one in caplog.records if one.levelname == "WARNING") == warnings
    )
