"""Nodes of a cache: each key is served by one of them, whoever joins, leaves or is cut off."""

import asyncio
from contextlib import AsyncExitStack, aclosing

import pytest

from incumbent.engines.api import Cell
from incumbent.errors import InvalidInput, NotOwner, OutcomeUnknown, VersionConflict
from incumbent.recipes.cache_ring import CacheRing, slots
from incumbent.recipes.cache_ring import node as cache_ring
from incumbent.recipes.cache_ring.slots import SlotView, encode_slots
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate

KEYS = [b"key/%d" % number for number in range(40)]


def served_by(rings, key):
    found = []
    for ring in rings:
        try:
            ring.serve(key)
        except NotOwner:
            continue
        found.append(ring)
    return found


def test_every_key_is_served_by_one_node_and_requests_are_told_where():
    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            rings = []
            for name in "abc":
                cluster = await stack.enter_async_context(lab.connect())
                rings.append(CacheRing(cluster, "cache", node=name, address=f"{name}:1"))
                await stack.enter_async_context(rings[-1].join())
            await until(
                lambda: all(
                    len(ring.view.nodes) == 3 and not any(o.next for o in ring.view.owners) for ring in rings
                )
            )
            assert {served_by(rings, key)[0].address for key in KEYS} == {"a:1", "b:1", "c:1"}
            key = KEYS[0]
            (owner,) = served_by(rings, key)
            epoch = owner.view.at(key).epoch
            assert (await owner.admit(key, epoch)).epoch == epoch
            other = next(ring for ring in rings if ring is not owner)
            with pytest.raises(NotOwner) as told:
                await other.admit(key, epoch)
            assert (told.value.address, told.value.epoch) == (owner.address, epoch)
            with pytest.raises(NotOwner) as told:
                await owner.admit(key, epoch - 1)
            assert not told.value.behind
            with pytest.raises(NotOwner) as told:
                await owner.admit(key, epoch + 10**9)
            assert told.value.behind

    simulate(story, seed=1)


def test_a_node_that_is_cut_off_stops_before_another_one_serves_its_keys():
    """P67."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as one, lab.connect() as two:
            a, b = CacheRing(one, "cache", node="a"), CacheRing(two, "cache", node="b")
            async with a.join(), b.join():
                await until(
                    lambda: all(
                        len(r.view.nodes) == 2 and not any(o.next for o in r.view.owners) for r in (a, b)
                    )
                )
                mine = next(key for key in KEYS if served_by([a, b], key) == [a])
                kept = a.serve(mine)
                cut(engine)
                began = lab.now_s
                while served_by([a, b], mine) != [b]:
                    assert len(served_by([a, b], mine)) < 2
                    assert lab.now_s < began + 3 * TTL_S
                    await asyncio.sleep(0.01)
                mend(engine)
                with pytest.raises(NotOwner):
                    kept.check()
                await until(lambda: len(a.view.nodes) == 2 and len(served_by([a, b], KEYS[1])) == 1)
                assert all(len(served_by([a, b], key)) <= 1 for key in KEYS)

    simulate(story, seed=2)


def test_a_value_from_before_the_slot_was_lost_and_regained_is_void():
    """P67: the node reads behind the cache, is cut off while another one changes the key, and owns it again when the answer comes."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as one, lab.connect() as two:
            a, b = CacheRing(one, "cache", node="a"), CacheRing(two, "cache", node="b")
            async with a.join():
                async with b.join():
                    await until(
                        lambda: (
                            {served_by([a, b], key)[0] for key in KEYS if served_by([a, b], key)} == {a, b}
                        )
                    )
                    mine = next(key for key in KEYS if served_by([a, b], key) == [a])
                    reading = a.serve(mine)
                    cut(engine)
                    await until(lambda: served_by([a, b], mine) == [b])
                    mend(engine)
                    cut(engine, "roster", "read_cell")  # it joins again, and still knows the former view
                    for _ in range(20):
                        await asyncio.sleep(TTL_S / 10)
                        assert a not in served_by([a, b], mine)
                    mend(engine)
                await until(lambda: served_by([a], mine) == [a])
                with pytest.raises(NotOwner):
                    reading.check()

    simulate(story, seed=6)


def test_a_node_gives_slots_away_that_it_was_asked_for_while_its_lease_had_lapsed():
    """An engine that changes its own leader lets sessions live on. So the lease comes back, and the view that asked does not come again."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with AsyncExitStack() as stack:
            rings = {}
            for name, its in (("coordinator", None), ("a", engine)):
                cluster = await stack.enter_async_context(lab.connect(its))
                rings[name] = CacheRing(cluster, "cache", node=name)
                await stack.enter_async_context(rings[name].join())
                await until(lambda: len(rings["coordinator"].view.nodes) == len(rings))
            a = rings["a"]
            await until(lambda: any(served_by([a], key) for key in KEYS))
            for session in lab.store.sessions.values():
                session.release_delay = 10 * TTL_S
            cut(engine, "renew")
            await until(lambda: a._here == "")
            cluster = await stack.enter_async_context(lab.connect())
            await stack.enter_async_context(CacheRing(cluster, "cache", node="new").join())
            await until(lambda: len(a.view.nodes) == 3)
            mend(engine)
            await until(lambda: a._here != "" and not any(one.next for one in a.view.owners))

    simulate(story, seed=8)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_chance_takes_calls_from_nodes_and_every_slot_gets_an_owner_again(seed):
    """P67. Two nodes at a time have trouble with the engine, which ends their sessions or lets them live on."""

    async def story(sim):
        lab = Lab(sim)
        engines, rings = {name: lab.engine() for name in "abcd"}, []
        async with AsyncExitStack() as stack:
            for name, engine in engines.items():
                cluster = await stack.enter_async_context(lab.connect(engine))
                rings.append(CacheRing(cluster, "cache", node=name))
                await stack.enter_async_context(rings[-1].join())
            for _ in range(12):
                for session in lab.store.sessions.values():
                    session.release_delay = sim.rng.choice((0, 3 * TTL_S))
                hurt = [engines[name] for name in sim.rng.sample("abcd", 2)]
                for engine in hurt:
                    cut(engine, *sim.rng.choice(((), ("renew",), ("roster", "read_cell"), ("update",))))
                until_s = lab.now_s + sim.rng.uniform(TTL_S / 2, 2 * TTL_S)
                while lab.now_s < until_s:
                    assert all(len(served_by(rings, key)) <= 1 for key in KEYS)
                    await asyncio.sleep(0.2)
                for engine in hurt:
                    mend(engine)
                await until(lambda: all(len(served_by(rings, key)) == 1 for key in KEYS))

    simulate(story, seed=seed)


def test_a_view_that_is_written_late_is_refused():
    """P66: its coordinator got no answer, and has decided anew since."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        write, late = engine.write_cells, []

        async def lose(group, writes, claimed):
            if not late and claimed is not None:
                late.append((group, writes, claimed))
                raise OutcomeUnknown("reply lost")
            return await write(group, writes, claimed)

        engine.write_cells = lose
        async with lab.connect(engine) as cluster:
            ring = CacheRing(cluster, "cache", node="a")
            async with ring.join():
                await until(lambda: ring.view.nodes)
                with pytest.raises(VersionConflict):
                    await write(*late[0])

    simulate(story, seed=7)


def test_one_node_too_many_waits_for_a_place(monkeypatch):
    """It must not stop the coordinator."""
    monkeypatch.setattr(cache_ring, "SLOT_NODES_MAX", 2)
    monkeypatch.setattr(slots, "SLOT_NODES_MAX", 2)

    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            rings = []
            for name in "abc":
                cluster = await stack.enter_async_context(lab.connect())
                rings.append(CacheRing(cluster, "cache", node=name))
            a, b, c = rings
            async with a.join():
                async with b.join():
                    await stack.enter_async_context(c.join())
                    await until(lambda: len(c.view.nodes) == 2)
                    assert not any(served_by([c], key) for key in KEYS)
                await until(lambda: any(served_by([c], key) for key in KEYS))

    simulate(story, seed=4)


def test_views_go_on_after_the_engine_was_restored_from_a_backup():
    """The versions of its cells are lower then."""

    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster:
            ring = CacheRing(cluster, "cache", node="a")
            async with ring.join():
                await until(lambda: ring.view.nodes)
            async with aclosing(ring.views()) as views:
                assert await anext(views) == ring.view
                restored = SlotView(version=ring.view.version + 10**6)
                lab.store.groups["cache"].cells[cache_ring.SLOTS_CELL] = Cell(encode_slots(restored), 1)
                assert await asyncio.wait_for(anext(views), 3 * TTL_S) == restored

    simulate(story, seed=5)


def test_a_weight_out_of_bounds_is_refused():
    async def story(sim):
        async with Lab(sim).connect() as cluster:
            with pytest.raises(InvalidInput, match="weight"):
                CacheRing(cluster, "cache", node="a", weight=0)

    simulate(story, seed=3)
