"""Rare orders of events that the random seeds seldom or never produce: restores, promotions and repeated writes."""

import asyncio
import inspect
import json
from contextlib import aclosing
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from msgspec import msgpack

import incumbent
from incumbent.engines.api import Cell, CellWrite, Claimed, StoredGroup, Waiting
from incumbent.engines.records import cleanup, model
from incumbent.engines.records.store import VersionedRecord
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    InvalidInput,
    NotAllowed,
    NotFirst,
    OutcomeUnknown,
    SessionGone,
    Unsupported,
)
from incumbent.leadership.support.environment import Environment
from tests.engines.leading import lead
from tests.engines.records.store import Server, World
from tests.sim.loop import simulate

WRITE = [CellWrite("c", b"v", None)]


def simulated(test):
    """Run a test in virtual time. It gets a `World` as its first argument."""

    def run(**arguments):
        simulate(lambda sim: test(World(sim), **arguments))

    run.__signature__ = (found := inspect.signature(test)).replace(
        parameters=[*found.parameters.values()][1:]
    )
    run.__doc__ = test.__doc__
    return run


async def opened_after_wait(engine, ttl=5.0):
    while True:
        try:
            return await engine.open_session(ttl, f"after {asyncio.get_running_loop().time()}")
        except EngineUnavailable:
            await asyncio.sleep(0.1)


@pytest.mark.parametrize("first", ["holder", "waiter", "patrol"])
@simulated
async def test_a_session_has_its_own_ttl_after_a_restart(world, first):
    holder, waiter = world.engine(), world.engine()
    session, _ = await lead(holder, ttl=20)
    member, _ = await waiter.stand(await waiter.open_session(60, "b"), "g", "r", b"")
    holder.store.raw.is_closed = waiter.store.raw.is_closed = True
    await asyncio.sleep(1000)
    world.server.run = b"second"
    holder.store.raw.is_closed = waiter.store.raw.is_closed = False
    if first == "holder":
        await holder.renew(session)
    elif first == "patrol":
        await waiter._cleanup.patrol()
    for pause_s in (10, 9, 2):  # too short for the waiter to become idle
        assert isinstance(await waiter.claim(member), Waiting)
        await asyncio.sleep(pause_s)
    assert isinstance(await waiter.claim(member), Claimed)


@simulated
async def test_a_session_has_its_own_ttl_after_a_restart_during_which_no_request_failed(world):
    holder, waiter = world.engine(), world.engine()
    await lead(holder, ttl=20)
    await holder.close()
    member, _ = await waiter.stand(await waiter.open_session(600, "b"), "g", "r", b"")
    await asyncio.sleep(15)
    world.server.run = b"second"
    for pause_s in (19, 2):
        assert isinstance(await waiter.claim(member), Waiting)
        await asyncio.sleep(pause_s)
    assert isinstance(await waiter.claim(member), Claimed)


@pytest.mark.parametrize("looks", [False, True])
@simulated
async def test_a_session_has_its_own_ttl_after_an_outage_without_a_restart(world, looks):
    """A waiter that doesn't look for overdue sessions sends nothing, and only notices the outage's end."""
    holder, waiter = world.engine(), world.engine()
    waiter.overdue_marks.is_enabled = looks
    await lead(holder, ttl=20)
    await holder.close()
    member, _ = await waiter.stand(await waiter.open_session(600, "b"), "g", "r", b"")
    waiter.store.raw.is_closed = True
    await asyncio.sleep(25)
    with pytest.raises(EngineUnavailable):
        await waiter.store.read()
    waiter.store.raw.is_closed = False
    for pause_s in (19, 2):
        assert isinstance(await waiter.claim(member), Waiting)
        await asyncio.sleep(pause_s)
    assert isinstance(await waiter.claim(member), Claimed)


@pytest.mark.parametrize("noticed_by", ["a renewal", "a mark", "the expiry"])
@simulated
async def test_a_session_has_its_own_ttl_after_writes_were_blocked(world, noticed_by):
    async def blocked(request, *arguments, **options):
        await asyncio.sleep(until_s - now_s())
        return await request(*arguments, **options)

    holder, waiter, now_s = world.engine(), world.engine(), asyncio.get_running_loop().time
    waiter.overdue_marks.is_enabled = noticed_by != "the expiry"
    await lead(holder, ttl=20)
    await holder.close()
    member, _ = await waiter.stand(session := await waiter.open_session(600, "b"), "g", "r", b"")
    raw, until_s = waiter.store.raw, now_s() + (19 if noticed_by == "a renewal" else 40)
    raw.write, raw.delete = partial(blocked, raw.write), partial(blocked, raw.delete)
    renewal = asyncio.create_task(waiter.renew(session) if noticed_by == "a renewal" else asyncio.sleep(0))
    while isinstance(await waiter.claim(member), Waiting):
        await asyncio.sleep(1)
    assert 20 <= now_s() - until_s <= 22
    await renewal


async def idle_observer(world):
    """It has seen the holder once, more than a TTL ago."""
    holder = world.engine()
    await lead(holder, ttl=30)
    await holder.close()
    observer = world.engine()
    assert (await observer.roster("g")).members
    await asyncio.sleep(40)
    return observer


@simulated
async def test_an_observer_that_was_idle_gives_a_session_its_own_ttl(world):
    """Writes may have been blocked for all that time."""
    observer = await idle_observer(world)
    for _ in range(3):
        assert (await observer.roster("g")).members
        await asyncio.sleep(11)
    assert not (await observer.roster("g")).members


@simulated
async def test_an_observer_that_was_idle_and_may_only_read_sees_no_dead_holder(world):
    observer = await idle_observer(world)
    observer.store.raw.write = observer.store.raw.delete = AsyncMock(side_effect=NotAllowed("SELECT only"))
    assert not (await observer.roster("g")).members


@simulated
async def test_a_dead_holder_expires_although_the_nodes_of_a_cluster_respond_in_turn(world):
    holder, waiter = world.engine(), world.engine()
    await lead(holder, ttl=5)
    await holder.close()
    member, answer = await waiter.stand(await waiter.open_session(60, "b"), "g", "r", b"")
    for second in range(9):
        world.server.run = b"%d" % (second % 3)
        await asyncio.sleep(1)
        answer = await waiter.claim(member)
    assert isinstance(answer, Claimed)


@simulated
async def test_a_renewal_fails_if_its_session_ends_between_its_read_and_its_write(world):
    """P10."""
    holder = world.engine()
    session, _ = await lead(holder)
    write = holder.store.raw.write

    async def write_after_end(server, key, *arguments, **options):
        del world.server.records[key]
        return await write(server, key, *arguments, **options)

    holder.store.raw.write = write_after_end
    with pytest.raises(SessionGone):
        await holder.renew(session)


# --- restores ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("backup_before", ["anything", "session", "join", "renewal"])
@simulated
async def test_a_restore_stops_a_client_until_the_incarnation_is_raised(world, backup_before):
    """P31."""
    engine, backups = world.engine(), {"anything": {}}
    await lead(world.engine(), "other")
    backups["session"] = dict(world.server.records)
    session = await engine.open_session(60, "a")
    backups["join"] = dict(world.server.records)
    member, before = await engine.stand(session, "g", "r", b"")
    backups["renewal"] = dict(world.server.records)
    if backup_before == "renewal":
        await engine.renew(session)
    world.server.records = backups[backup_before]
    for call in (lambda: engine.claim(member), lambda: engine.renew(session), lambda: lead(engine)):
        with pytest.raises(IncarnationChanged):
            await call()
    assert await world.engine().store.bump() == 1
    assert (await lead(engine, "new"))[1].token > before.token


@simulated
async def test_a_backup_from_before_an_idle_session_is_detected(world):
    other, engine = world.engine(), world.engine()
    await other.renew(await other.open_session(60, "other"))
    backup = dict(world.server.records)
    session = await engine.open_session(60, "a")
    world.server.records = backup
    with pytest.raises(IncarnationChanged):
        await engine.renew(session)


@simulated
async def test_losing_a_write_that_was_only_read_is_no_restore(world):
    """InnoDB can show a commit before it is on disk."""
    engine = world.engine()
    session, claimed = await lead(engine)
    durable = dict(world.server.records)
    await world.engine().join(await world.engine().open_session(60, "b"), "g", "r", b"")
    assert len((await engine.roster("g")).members) == 2
    world.server.records = durable
    await engine.renew(session)
    assert await engine.claim(claimed.member) == claimed


@simulated
async def test_a_bump_ends_terms_but_their_leases_are_awaited(world):
    engine, heir = world.engine(), world.engine()
    session, claimed = await lead(engine, ttl=5)
    await heir.store.bump()
    for call in (lambda: engine.renew(session), lambda: engine.claim(claimed.member)):
        with pytest.raises(IncarnationChanged):
            await call()
    member, answer = await heir.stand(await heir.open_session(60, "b"), "g", "r", b"")
    assert isinstance(answer, Waiting)
    await asyncio.sleep(5.1)
    assert (await heir.claim(member)).token > claimed.token


# --- promotions -------------------------------------------------------------------------------------------------------


@simulated
async def test_another_server_confirms_nothing_unless_promotions_were_declared(world):
    engine = world.engine()
    session, claimed = await lead(engine, ttl=5)
    world.promote(copy := dict(world.server.records))
    for call in (
        lambda: engine.renew(session),
        lambda: engine.leave(claimed.member),
        lambda: lead(world.engine()),
    ):
        with pytest.raises(EngineUnavailable):
            await call()
    assert world.server.records == copy
    await world.engine().store.bump()
    assert (await lead(world.engine(), "new"))[1].token > claimed.token


@simulated
async def test_observers_leave_a_promoted_server_alone(world):
    world.follows_promotions = True
    await lead(leader := world.engine(), ttl=1)
    await leader.close()
    world.promote(copy := dict(world.server.records))
    observer = world.engine()
    for _ in range(2):
        assert len((await observer.roster("g")).members) == 1
        assert [page async for page in observer.list_groups()] == [[StoredGroup("g", ())]]
        await asyncio.sleep(2)
    assert world.server.records == copy


@simulated
async def test_a_promoted_server_waits_for_the_longest_lease_it_knows(world):
    world.follows_promotions, now_s = True, world.sim.loop.time
    old, new = world.engine(), world.engine()
    session = await old.open_session(30, "a")
    copy = dict(world.server.records)
    _, lost = await old.stand(session, "g", "r", b"")
    (lost_cell,) = await old.write_cells("g", WRITE, lost)
    world.promote(copy)
    began_s = now_s()
    _, claimed = await new.stand(await opened_after_wait(new), "g", "r", b"")
    assert 30 <= now_s() - began_s < 31
    assert claimed.token > lost.token
    assert (await new.write_cells("g", WRITE, claimed))[0].version > lost_cell.version
    await asyncio.sleep(31)
    await lead(world.engine(), "a new process doesn't wait", ttl=5)


@simulated
async def test_a_client_does_not_return_to_a_former_primary(world):
    world.follows_promotions = True
    engine, former = world.engine(), world.server
    await lead(engine, ttl=1)
    world.promote(former.records)
    session = await opened_after_wait(engine)
    engine.store.raw.server = former
    with pytest.raises(EngineUnavailable, match="was replaced"):
        await engine.renew(session)
    await engine.renew(session)


@simulated
async def test_tokens_rise_if_a_second_replica_missed_the_first_promotion(world):
    world.follows_promotions = True
    engine, tokens = world.engine(), []
    await engine.open_session(1, "a")
    copy = dict(world.server.records)
    for _ in range(2):
        world.promote(copy)
        _, claimed = await engine.stand(await opened_after_wait(engine), "g", "r", b"")
        tokens.append(claimed.token)
    assert tokens[0] < tokens[1]


@simulated
async def test_a_guarded_write_is_rejected_if_a_promotion_follows_its_claim(world):
    world.follows_promotions = True
    engine = world.engine()
    _, claimed = await lead(engine)
    claim = engine.claim

    async def claim_and_promote(member):
        await claim(member)
        world.promote(world.server.records)

    engine.claim = claim_and_promote
    with pytest.raises(NotFirst):
        await engine.write_cells("g", WRITE, claimed)


@simulated
async def test_a_guarded_write_is_rejected_if_its_member_is_removed_while_it_is_in_flight(world):
    engine = world.engine()
    _, claimed = await lead(engine)

    async def remove_first(write):
        await world.engine().leave(claimed.member)
        return write()

    engine.store.raw.instead_of_write = remove_first
    with pytest.raises(NotFirst):
        await engine.write_cells("g", WRITE, claimed)


# --- repeated writes --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("between", ["nothing", "a write", "many writes", "a promotion", "an outage"])
@simulated
async def test_a_repeated_write_is_never_reported_as_rejected(world, between):
    world.follows_promotions = True
    engine, other = world.engine(), world.engine()
    (cell,) = await engine.write_cells("g", WRITE, None)

    async def repeat(write):
        copy = dict(world.server.records)
        assert write()
        for _ in range({"a write": 1, "many writes": model.ANCESTORS_MAX + 1}.get(between, 0)):
            await other.write_cells("g", WRITE, None)
        if between == "a promotion":
            world.promote(copy)
        engine.store.raw.is_closed = between == "an outage"
        return False

    engine.store.raw.instead_of_write = repeat
    writing = engine.write_cells("g", [CellWrite("c", b"mine", cell.version)], None)
    if between in ("nothing", "a write"):
        assert await writing == (Cell(b"mine", cell.version + 1),)
    else:
        with pytest.raises(OutcomeUnknown):
            await writing


@simulated
async def test_a_repeated_join_is_acknowledged_by_a_write_of_its_own(world):
    engine = world.engine()
    session, claimed = await lead(engine)
    before = world.server.records[model.group_key("g")].version
    assert await engine.join(session, "g", "r", b"") == claimed.member
    assert world.server.records[model.group_key("g")].version != before


@simulated
async def test_a_request_that_is_repeated_after_its_session_ended_opens_another(world):
    engine = world.engine()
    ended = await engine.open_session(60, "same")
    await engine.end_session(ended.ref)
    await engine.open_session(60, "same")
    with pytest.raises(SessionGone):
        await engine.renew(ended)


# --- limits and load --------------------------------------------------------------------------------------------------


@simulated
async def test_large_cells_leave_room_for_members(world):
    engine = world.engine()
    engine.store.raw.record_bytes_max = 4000
    await engine.write_cells("g", [CellWrite("a", bytes(2900), None)], None)
    with pytest.raises(InvalidInput, match="at most 3000 bytes"):
        await engine.write_cells("g", [CellWrite("b", bytes(200), None)], None)
    await lead(engine)
    with pytest.raises(InvalidInput, match="at most 4000 bytes"):
        await engine.join(await engine.open_session(60, "b"), "g", "r", bytes(2000))
    assert len((await engine.roster("g")).members) == 1


@simulated
async def test_a_reader_without_the_right_to_delete_omits_a_dead_holder(world):
    await lead(holder := world.engine(), ttl=1)
    await holder.close()
    reader = world.engine()
    reader.store.raw.is_read_only = True
    assert (await reader.roster("g")).members
    await asyncio.sleep(1.1)
    assert not (await reader.roster("g")).members


@simulated
async def test_released_names_leave_at_most_one_batch(world, monkeypatch):
    monkeypatch.setattr(cleanup, "BATCH", 8)
    engine, tokens = world.engine(), {}
    session = await engine.open_session(600, "a")
    for name in [*map(str, range(30))] * 2:
        member, claimed = await engine.stand(session, name, "r", b"")
        assert claimed.token > tokens.get(name, 0)
        tokens[name] = claimed.token
        await engine.leave(member)
        assert len(world.server.records) <= 2 + cleanup.BATCH
    await engine.close()
    assert len(world.server.records) == 2


@simulated
async def test_a_patrol_keeps_live_members_and_cells(world):
    engine = world.engine()
    await engine.write_cells("large", [CellWrite("c", bytes(cleanup.SCANNED_BYTES_MAX), None)], None)
    await engine.write_cells("small", WRITE, None)
    dead, _ = await lead(engine, "mixed")
    await engine.join(await engine.open_session(600, "live"), "mixed", "r", b"")
    await engine.join(dead, "abandoned", "r", b"")
    await engine.end_session(dead.ref)
    await asyncio.sleep(cleanup.PATROL_EVERY_S + 1)
    assert [group.name async for page in engine.list_groups() for group in page] == [
        "large",
        "mixed",
        "small",
    ]


@simulated
async def test_a_change_far_ahead_wakes_no_waiting_member(world):
    engine = world.engine()
    joined = [await engine.stand(await engine.open_session(600, str(n)), "g", "r", b"") for n in range(5)]
    async with aclosing(engine.watch("g", joined[4][1].cursor)) as watch:
        woken = asyncio.ensure_future(anext(watch))
        await engine.leave(joined[1][0])
        await asyncio.sleep(1)
        assert not woken.done()
        await engine.leave(joined[3][0])
        await asyncio.wait_for(woken, 1)


@pytest.mark.slow
@simulated
async def test_waiting_in_many_elections_takes_few_requests(world):
    """Requests are counted in virtual time, so this doesn't depend on the machine's speed."""
    holder, engine, names = world.engine(), world.engine(), [f"e{n}" for n in range(100)]
    session = await holder.open_session(3600, "holder")
    for name in names:
        await holder.join(session, name, "r", b"")
    environment = Environment(world.sim.clock, world.sim.deadlines, world.rng)

    async def wait(cluster, name):
        async with cluster.election(name).campaign():
            pytest.fail("the holder still leads")

    async with incumbent.connect(engine=engine, world=environment) as cluster:
        tasks = [asyncio.create_task(wait(cluster, name)) for name in names]
        await asyncio.sleep(10)
        before = engine.store.raw.requests
        await asyncio.sleep(30)
        assert engine.store.raw.requests - before <= 10 * 30
        assert not any(task.done() for task in tasks)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


# --- stored data ------------------------------------------------------------------------------------------------------


@simulated
async def test_records_of_format_1_open_whole(world):
    stored = json.loads(Path(__file__).with_name("format-1.json").read_text())
    records = {
        bytes.fromhex(key): VersionedRecord(*map(bytes.fromhex, rest)) for key, *rest in stored["records"]
    }
    world.server = Server("a", records)
    engine = world.engine()
    roster = await engine.roster("scheduler")
    assert (roster.token, [entry.value for entry in roster.members]) == (
        stored["token"],
        [b"first", b"second"],
    )
    assert (await engine.read_cell("ü" * 100, "c")).value == b"kept"
    assert (await lead(engine, "deleted"))[1].token > stored["deleted_token"]
    member, _ = await engine.stand(await engine.open_session(600, "new"), "scheduler", "r", b"")
    await engine.roster("scheduler")
    await asyncio.sleep(61)
    assert isinstance(claimed := await engine.claim(member), Claimed)
    assert claimed.token > stored["token"]


@pytest.mark.parametrize("content", [msgpack.encode({"format": 2}), b"garbage"])
@simulated
async def test_an_unknown_format_is_rejected(world, content):
    world.server.records[model.META] = VersionedRecord(content, bytes(8))
    with pytest.raises(Unsupported, match="upgrade"):
        await lead(world.engine())
    assert len(world.server.records) == 1


@pytest.mark.parametrize(("later_writes", "result"), [(1, True), (model.ANCESTORS_MAX + 1, None)])
@simulated
async def test_a_leave_whose_write_is_repeated_never_returns_false(world, later_writes, result):
    engine, other = world.engine(), world.engine()
    _, claimed = await lead(engine)

    async def repeat(write):
        assert write()
        for _ in range(later_writes):
            await other.write_cells("g", WRITE, None)
        return write()

    engine.store.raw.instead_of_write = repeat
    assert await engine.leave(claimed.member) is result
    assert await engine.leave(claimed.member) is False
