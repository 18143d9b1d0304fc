"""A client continues the count of an earlier one from its mark. The rules are those of `engines.expiry`."""

import asyncio
from contextlib import suppress

import pytest
from msgspec import msgpack

from incumbent.engines.overdue import LOOK_EVERY_S
from incumbent.engines.records import cleanup, model
from incumbent.errors import EngineUnavailable, OutcomeUnknown
from tests.engines.leading import lead
from tests.engines.records.test_engine import simulated

TTL_S = 30
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def without_cleanup(monkeypatch):
    """It would end dead sessions by itself."""
    monkeypatch.setattr(cleanup, "PATROL_EVERY_S", 1e6)


async def silent_holder(world, *, allows_marks=True):
    """Returns its session, which a new engine can renew."""
    engine = world.engine()
    engine.overdue_marks.is_enabled = allows_marks
    session, _ = await lead(engine, ttl=TTL_S)
    await engine.close()
    return session


async def wait_s(world, *, uses_marks=True):
    """How long a new client would wait for the holder. It only lives for two reads."""
    engine = world.engine()
    engine.overdue_marks.is_enabled = uses_marks
    await engine.roster("g")
    members = (await engine.roster("g")).members
    await engine.close()
    return members[0].expires_in and round(members[0].expires_in) if members else 0


async def renew(world, session):
    engine = world.engine()
    await engine.renew(session)
    await engine.close()


async def marked_holder(world):
    session = await silent_holder(world)
    await asyncio.sleep(100)
    assert await wait_s(world) == TTL_S
    return session


async def active_client(world, ttl=TTL_S):
    engine = world.engine()
    session = await engine.open_session(ttl, world.rng.randbytes(16).hex())

    async def keep():
        while True:
            await asyncio.sleep(ttl / 3)
            with suppress(EngineUnavailable, OutcomeUnknown):
                await engine.renew(session)

    engine.renewing = asyncio.create_task(keep())
    return engine


async def close(*engines):
    for engine in engines:
        engine.renewing.cancel()
        await engine.close()


@simulated
async def test_brief_clients_end_a_session_one_ttl_after_the_first_found_it_overdue(world):
    await marked_holder(world)
    await asyncio.sleep(TTL_S - 2)
    assert await wait_s(world) == 2
    await asyncio.sleep(2)
    assert await wait_s(world) == 0


@pytest.mark.parametrize("event", ["renewal", "restart", "bump", "promotion"])
@simulated
async def test_a_mark_is_void_after(world, event):
    world.follows_promotions = True
    session = await marked_holder(world)
    if event == "renewal":
        await renew(world, session)
    elif event == "restart":
        world.server.run = b"another"
    elif event == "bump":
        await world.engine().store.bump()
    else:
        world.promote(world.server.records)
        await world.engine().store.read(to_write=True)
    await asyncio.sleep(100)
    assert await wait_s(world) == TTL_S


def restart(world):
    world.server.run = world.rng.randbytes(4)


@pytest.mark.parametrize("restarts", [1, 7])
@simulated
async def test_restarts_void_no_mark_once_the_first_is_eight_leases_old(world, restarts):
    await marked_holder(world)
    for _ in range(restarts):
        await asyncio.sleep((8 * TTL_S - 2) / restarts)
        restart(world)
        assert await wait_s(world) == TTL_S
    await asyncio.sleep(2)
    restart(world)
    assert await wait_s(world) == 0


@simulated
async def test_a_client_that_noticed_the_server_sleeping_uses_an_old_first_mark(world):
    await marked_holder(world)
    warm = world.engine()
    await warm.roster("g")
    await asyncio.sleep(8 * TTL_S)
    warm.store.sightings.failed()
    restart(world)
    assert not (await warm.roster("g")).members


@pytest.mark.parametrize("event", ["renewal", "promotion", "server_offset_ms", "wall_offset_ms"])
@simulated
async def test_a_first_mark_does_not_count_after(world, event):
    world.follows_promotions = True
    session = await marked_holder(world)
    if event == "renewal":
        await renew(world, session)
    elif event == "promotion":
        world.promote(world.server.records)
        await world.engine().store.read(to_write=True)
    if event.endswith("_ms"):
        setattr(world, event, HOUR_MS)
    else:
        await asyncio.sleep(20 * TTL_S)
    restart(world)
    assert await wait_s(world) == TTL_S


@simulated
async def test_a_holder_that_was_never_marked_has_its_ttl_after_any_downtime(world):
    await silent_holder(world)
    await asyncio.sleep(100 * TTL_S)
    restart(world)
    assert await wait_s(world) == TTL_S


@pytest.mark.parametrize("who", ["holder", "caller", "earlier release"])
@simulated
async def test_marks_are_not_used_unless_both_sides_allow_them(world, who):
    await silent_holder(world, allows_marks=who != "holder")
    for key, found in world.server.records.items():
        if who == "earlier release" and key.startswith(model.SESSIONS):
            fields = {
                k: v for k, v in msgpack.decode(found.content).items() if k not in ("server_ms", "mark")
            }
            world.server.records[key] = found._replace(content=msgpack.encode(fields))
    await asyncio.sleep(100)
    await wait_s(world)
    await asyncio.sleep(100)
    assert await wait_s(world, uses_marks=who != "caller") == TTL_S


@pytest.mark.parametrize(
    "clocks", [["server_offset_ms"], ["wall_offset_ms"], ["server_offset_ms", "wall_offset_ms"]]
)
@pytest.mark.parametrize("silent_s", [1, TTL_S / 2, TTL_S - 3])
@simulated
async def test_one_step_of_a_clock_ends_no_live_session(world, clocks, silent_s):
    await silent_holder(world)
    await asyncio.sleep(silent_s)
    await wait_s(world)
    for clock in clocks:
        setattr(world, clock, HOUR_MS)
    assert 0 not in [await wait_s(world) for _ in range(3)]


@pytest.mark.parametrize("clock", ["server_offset_ms", "wall_offset_ms"])
@simulated
async def test_a_mark_does_not_age_by_one_clock_alone(world, clock):
    await marked_holder(world)
    setattr(world, clock, HOUR_MS)
    assert await wait_s(world) != 0


@simulated
async def test_a_mark_from_before_the_server_stepped_back_is_replaced(world):
    await marked_holder(world)
    world.server_offset_ms = -HOUR_MS
    await wait_s(world)
    await asyncio.sleep(TTL_S)
    assert await wait_s(world) == 0


@simulated
async def test_a_waiter_that_noticed_an_outage_keeps_its_own_count(world):
    await marked_holder(world)
    waiter = world.engine()
    await waiter.roster("g")
    waiter.store.raw.paused_until_s = world.sim.loop.time() + 2 * TTL_S
    await waiter.roster("g")
    assert (await waiter.roster("g")).members[0].expires_in > TTL_S - 1


@pytest.mark.parametrize("after_s", [TTL_S + 1, 40, 52])
@simulated
async def test_an_active_client_counts_for_a_name_that_nobody_waits_for(world, after_s):
    """The count begins at most one look after a missed renewal."""
    active = await active_client(world)
    await silent_holder(world)
    await asyncio.sleep(after_s)
    await wait_s(world)
    await asyncio.sleep(max(0, 0.4 * TTL_S + LOOK_EVERY_S + TTL_S - after_s))
    assert await wait_s(world) == 0
    await close(active)


@simulated
async def test_a_holder_that_returns_before_anybody_wants_its_place_keeps_it(world):
    active = await active_client(world)
    session = await silent_holder(world)
    await asyncio.sleep(20 * TTL_S)
    await renew(world, session)
    assert await wait_s(world) is None
    await close(active)


@pytest.mark.parametrize("outage", ["pause", "blocked writes"])
@simulated
async def test_an_outage_does_not_count_for_a_mark(world, outage):
    """The active client renews too rarely to notice it that way."""
    active = await active_client(world, ttl=3600)
    await silent_holder(world)
    await asyncio.sleep(0.4 * TTL_S + LOOK_EVERY_S + 1)
    store, until_s = active.store.raw, world.sim.loop.time() + 2 * TTL_S
    change = store._change

    async def blocked(*arguments):
        await asyncio.sleep(until_s - world.sim.loop.time())
        return await change(*arguments)

    if outage == "pause":
        store.paused_until_s = until_s
    else:
        store._change = blocked
    await asyncio.sleep(2 * TTL_S + 1)
    assert await wait_s(world) >= TTL_S - 1
    await close(active)


@simulated
async def test_looking_for_overdue_sessions_does_not_hide_stalled_commits_from_a_waiter(world):
    """As during MariaDB's BLOCK_COMMIT, a write that changes nothing still succeeds."""
    waiter = await active_client(world)
    await silent_holder(world)
    store, until_s = waiter.store.raw, world.sim.loop.time() + 1.5 * TTL_S
    write = store.write

    async def stalled(*arguments, **options):
        if world.sim.loop.time() < until_s:
            await asyncio.sleep(min(5, until_s - world.sim.loop.time()))
            raise OutcomeUnknown("no response")
        return await write(*arguments, **options)

    store.write = stalled
    while world.sim.loop.time() < until_s + 2:
        await asyncio.sleep(1)
        assert (await waiter.roster("g")).members
    await close(waiter)


@pytest.mark.parametrize("leases", [2, 10])
@simulated
async def test_a_write_that_hangs_leaves_no_valid_mark(world, leases):
    await silent_holder(world)
    await asyncio.sleep(100)
    engine = world.engine()

    async def hang(apply):
        world.sim.loop.call_later(leases * TTL_S, apply)
        raise OutcomeUnknown("no response")

    engine.store.raw.instead_of_write = hang
    await engine.roster("g")
    await engine.close()
    await asyncio.sleep(leases * TTL_S + 1)
    assert await wait_s(world) == TTL_S


@simulated
async def test_an_observer_ends_no_session_while_only_deletions_succeed(world):
    await silent_holder(world, allows_marks=False)
    observer = world.engine()

    async def reject(_apply):
        raise EngineUnavailable("the table is full")

    with observer.idle:  # as during a watch; otherwise each pause would restart its count
        await observer.roster("g")
        await asyncio.sleep(TTL_S)
        observer.store.raw.instead_of_write = reject
        with pytest.raises(EngineUnavailable):
            await observer.roster("g")
        assert (await observer.roster("g")).members
        await asyncio.sleep(TTL_S)
        assert not (await observer.roster("g")).members


@simulated
async def test_a_fleet_looks_no_more_often_than_a_few_clients(world):
    async def scans(size):
        world.server.records.clear()
        fleet, count = [await active_client(world) for _ in range(size)], 0
        await asyncio.sleep(LOOK_EVERY_S + 1)

        def counting(scan):
            def counted(*arguments):
                nonlocal count
                count += 1
                return scan(*arguments)

            return counted

        for engine in fleet:
            engine.store.raw.scan = counting(engine.store.raw.scan)
        await asyncio.sleep(300)
        await close(*fleet)
        return count

    assert 0 < await scans(64) < 1.2 * await scans(8)
