"""A waiter is skipped only before its claim, in orders of events that the random seeds seldom produce."""

import asyncio

import pytest

from incumbent.engines.api import Claimed
from incumbent.errors import IncarnationChanged, MemberGone
from tests.engines.leading import lead
from tests.engines.records.test_engine import simulated


async def first_waiter(world):
    """A client, with its session and a member that has become first without claiming."""
    holder, engine = world.engine(), world.engine()
    _, claimed = await lead(holder)
    session = await engine.open_session(60, "waiter")
    member, _ = await engine.stand(session, "g", "r", b"")
    await holder.leave(claimed.member)
    return engine, session, member


async def skip(engine, member):
    return await engine.skip(member.group, member.id, member.revision)


def before_next_write(engine, happen):
    write = engine.store.raw.write

    async def late(*arguments, **options):
        engine.store.raw.write = write
        await happen()
        return await write(*arguments, **options)

    engine.store.raw.write = late


@simulated
async def test_a_claim_fails_if_a_skip_comes_between_its_read_and_its_write(world):
    engine, _, member = await first_waiter(world)
    before_next_write(engine, lambda: skip(world.engine(), member))
    with pytest.raises(MemberGone):
        await engine.claim(member)


@pytest.mark.parametrize("restart_loses_it", [False, True])
@simulated
async def test_a_skip_fails_if_a_claim_comes_between_its_read_and_its_write(world, restart_loses_it):
    async def claim():
        backup = dict(world.server.records)
        assert isinstance(await engine.claim(member), Claimed)
        if restart_loses_it:
            world.server.records, world.server.run = backup, b"second"

    engine, _, member = await first_waiter(world)
    before_next_write(skipper := world.engine(), claim)
    assert not await skip(skipper, member)
    assert len((await skipper.roster("g")).members) == 1


@simulated
async def test_a_claim_fails_if_a_promotion_comes_between_its_read_and_its_write(world):
    """The former primary still has the mark."""

    async def promote(_):
        world.promote(world.server.records)
        return False

    world.follows_promotions = True
    engine, _, member = await first_waiter(world)
    engine.store.raw.instead_of_write = promote
    with pytest.raises(IncarnationChanged):
        await engine.claim(member)


@pytest.mark.parametrize("loss", ["restart", "promotion", "bump"])
@simulated
async def test_a_member_whose_claim_was_lost_is_not_skipped(world, loss):
    world.follows_promotions = True
    engine, _, member = await first_waiter(world)
    backup, skipper = dict(world.server.records), world.engine()
    await engine.claim(member)
    world.server.records = backup
    if loss == "restart":
        world.server.run = b"second"
    elif loss == "promotion":
        world.promote(backup)
    else:
        await world.engine().store.bump()
    assert not await skip(skipper, member)
    assert [each.is_skippable for each in (await skipper.roster("g")).members] == [False]


@simulated
async def test_a_client_that_notices_a_restore_without_a_restart_does_not_skip(world):
    engine, _, member = await first_waiter(world)
    backup, skipper = dict(world.server.records), world.engine()
    await engine.claim(member)
    await skipper.stand(await skipper.open_session(60, "skipper"), "g", "r", b"")
    world.server.records = backup
    with pytest.raises(IncarnationChanged):
        await skip(skipper, member)


@simulated
async def test_a_repeated_stand_removes_the_mark_and_never_sets_it_again(world):
    engine, session, member = await first_waiter(world)
    await (other := world.engine()).stand(await other.open_session(60, "other"), "g", "r", b"")
    for _ in range(2):
        assert isinstance((await engine.stand(session, "g", "r", b""))[1], Claimed)
        assert not await skip(other, member)


@simulated
async def test_a_member_that_only_joins_is_not_skipped(world):
    await lead(engine := world.engine())
    assert not await skip(engine, await engine.join(await engine.open_session(60, "b"), "g", "r", b""))


@simulated
async def test_a_skipped_waiter_is_woken_and_leaves_no_record(world):
    holder, engine, skipper = world.engine(), world.engine(), world.engine()
    _, claimed = await lead(holder)
    member, answer = await engine.stand(await engine.open_session(60, "waiter"), "g", "r", b"")
    await holder.leave(claimed.member)
    assert await skip(skipper, member)
    await asyncio.wait_for(anext(engine.watch("g", answer.cursor)), 1)
    await skipper.close()
    assert b"g/g" not in world.server.records


@simulated
async def test_the_successor_of_an_ended_session_removes_it_and_the_mark_with_one_write(world):
    engine, writes = world.engine(), []
    session, _ = await lead(engine)
    members = [(await engine.stand(await engine.open_session(60, name), "g", "r", b""))[0] for name in "ab"]
    await engine.end_session(session.ref)
    world.server.on_change = lambda _, key, *__: writes.append(key)
    assert isinstance(await engine.claim(members[0]), Claimed)
    assert writes == [b"g/g"]
    assert [each.is_skippable for each in (await engine.roster("g")).members] == [False, True]
