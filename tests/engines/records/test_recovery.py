"""Without an operator, clients follow a server at its predecessor's address, and continue after a loss of data."""

import asyncio
from contextlib import suppress

import pytest
from msgspec import msgpack

from incumbent.engines.known_wait import is_known_wait
from incumbent.engines.records import model
from incumbent.engines.records.restores import ADDRESSES_MAX, DAY_MS, ORIGIN_MS
from incumbent.errors import EngineUnavailable, IncarnationChanged, SessionGone
from tests.engines.leading import lead
from tests.engines.records.store import Server
from tests.engines.records.test_engine import simulated


async def started(world, ttl=5):
    world.server.address = b"primary"
    engine = world.engine()
    return engine, *await lead(engine, ttl=ttl)


def other_server(world, address, *, replicates=False):
    server = Server("z", world.server.records)
    server.address = address
    if replicates:
        server.records = world.server.records
    return server


def client_of(world, server):
    engine = world.engine()
    engine.store.raw.only_server = server
    return engine


async def next_token(engine, group="next", within_s=60):
    """None if it never leads."""
    for _ in range(within_s):
        with suppress(EngineUnavailable, IncarnationChanged, SessionGone):
            return (await lead(engine, group, ttl=5))[1].token
        await asyncio.sleep(1)
    return None


def stored_meta(world):
    return model.decoded(world.server.records[model.META].content, model.MetaRecord)


# --- another server ---------------------------------------------------------------------------------------------------


@simulated
async def test_a_new_client_follows_a_server_at_the_same_address_after_two_leases(world):
    _, _, before = await started(world, ttl=20)
    world.promote(world.server.records)
    with pytest.raises(EngineUnavailable) as raised:
        await lead(engine := world.engine())
    assert is_known_wait(raised.value)
    assert await next_token(engine, within_s=39) is None
    assert await next_token(engine, within_s=4) > before.token


@simulated
async def test_a_running_client_follows_although_an_earlier_release_dropped_the_addresses(world):
    engine, _, before = await started(world)
    found = world.server.records[model.META]
    fields = msgpack.decode(found.content)
    del fields["addresses"], fields["former_servers"]
    world.promote(world.server.records | {model.META: found._replace(content=msgpack.encode(fields))})
    assert await next_token(world.engine()) is None
    assert await next_token(engine) > before.token


@pytest.mark.parametrize("is_empty", [False, True])
@simulated
async def test_a_server_at_its_own_address_confirms_nothing_while_the_primary_is_down(world, is_empty):
    engine, _, _ = await started(world)
    world.server = other_server(world, b"replica")
    if is_empty:
        world.server.records = {}
    copy = dict(world.server.records)
    assert await next_token(engine) is None
    assert is_empty or await next_token(world.engine()) is None
    assert world.server.records == copy


@simulated
async def test_a_former_primary_confirms_nothing_at_its_own_address(world):
    engine, _, _ = await started(world)
    await client_of(world, other_server(world, b"second", replicates=True)).store.bump()
    assert [await next_token(engine), await next_token(world.engine())] == [None, None]


@simulated
async def test_an_outdated_copy_confirms_nothing_to_a_client_that_knows_a_later_owner(world):
    engine, _, _ = await started(world)
    outdated = other_server(world, b"primary")
    world.promote(world.server.records)
    world.server.address = b"second"
    await engine.store.bump()
    assert await next_token(engine, "moved")
    world.server = outdated
    assert await next_token(engine) is None


@simulated
async def test_a_replica_at_the_same_address_is_rejected_while_renewals_arrive(world):
    engine, session, _ = await started(world)
    rival = client_of(world, other_server(world, b"primary", replicates=True))
    for _ in range(20):
        await engine.renew(session)
        with pytest.raises(EngineUnavailable) as raised:
            await lead(rival)
        await asyncio.sleep(2)
    assert not is_known_wait(raised.value)


@simulated
async def test_a_copy_at_the_same_address_is_rejected_while_the_owner_responds_too(world):
    engine, _, _ = await started(world)
    copy = other_server(world, b"primary")
    for _ in range(20):
        engine.store.raw.server = copy
        assert await next_token(engine, within_s=1) is None
        assert (await engine.store.read()).view.server == world.server.name


@pytest.mark.parametrize("follows_promotions", [False, True])
@simulated
async def test_two_primaries_that_share_their_writes_settle_on_one_owner(world, follows_promotions):
    async def campaign(engine):
        while True:
            with suppress(EngineUnavailable, IncarnationChanged, SessionGone):
                session = await engine.open_session(5, str(world.rng.random()))
                while True:
                    await asyncio.sleep(1)
                    await engine.renew(session)
            await asyncio.sleep(0.5)

    world.follows_promotions = follows_promotions
    await (await started(world))[0].close()
    second = client_of(world, other_server(world, b"primary", replicates=True))
    await next_token(second, within_s=1 if follows_promotions else 6)
    assert stored_meta(world).server == "z"
    first = asyncio.create_task(campaign(world.engine()))
    await asyncio.sleep(7)  # the wait, and a pause between attempts
    with suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(first, campaign(second)), 60)
    assert stored_meta(world).epoch == 1


@simulated
async def test_one_of_several_primaries_takes_over_only_from_a_retired_owner(world):
    world.follows_promotions = world.has_peers = True
    await started(world)
    engine = client_of(world, other_server(world, b"second", replicates=True))
    assert await next_token(engine) is None
    world.retired.add(world.server.name)
    assert await next_token(engine)


@simulated
async def test_many_addresses_leave_only_the_latest_in_the_record(world):
    for number in range(2 * ADDRESSES_MAX):
        world.server.address = b"%d" % number
        await world.engine().open_session(5, str(number))
    assert len(stored_meta(world).addresses) == ADDRESSES_MAX
    assert world.server.address in stored_meta(world).addresses


# --- loss of data -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "lost", ["everything", "bump", "session", "renewal", "everything, before a newcomer"]
)
@simulated
async def test_clients_that_saw_lost_data_wait_for_its_leases_and_continue_above_it(world, lost):
    """P31."""
    await started(world)
    backups = {"bump": dict(world.server.records)}
    await world.engine().store.bump()
    backups["session"] = dict(world.server.records)
    engines = [world.engine() for _ in range(3)]
    terms = [await lead(engine, str(number), ttl=20) for number, engine in enumerate(engines)]
    backups["renewal"] = dict(world.server.records)
    for engine, (session, _) in zip(engines, terms, strict=True):
        await engine.renew(session)
    world.server.records = backups.get(lost, {})
    if "newcomer" in lost:
        await lead(world.engine(), ttl=5)
    with pytest.raises(IncarnationChanged) as raised:
        await engines[0].renew(terms[0][0])
    assert is_known_wait(raised.value)
    for engine, (session, _) in zip(engines[1:], terms[1:], strict=True):
        with pytest.raises((IncarnationChanged, SessionGone)):  # the first may have begun a new epoch
            await engine.renew(session)
    assert not any(await asyncio.gather(*(next_token(engine, within_s=19) for engine in engines)))
    tokens = await asyncio.gather(*(next_token(engine, f"next {n}", 8) for n, engine in enumerate(engines)))
    assert min(tokens) > max(claimed.token for _, claimed in terms)
    assert stored_meta(world).era == (1, 2)


@pytest.mark.parametrize("address", [b"primary", b""], ids=["plain", "standby=none"])
@pytest.mark.parametrize("lost", ["everything", "session", "renewal"])
@pytest.mark.parametrize("call", ["renew", "claim"])
@simulated
async def test_a_newcomer_waits_as_soon_as_another_client_has_noticed_a_loss(world, address, lost, call):
    """P31: that client makes no further request."""
    world.server.address = address
    await lead(earlier := world.engine(), "earlier", ttl=5)
    await earlier.close()
    backups = {"session": dict(world.server.records)}
    session, claimed = await lead(engine := world.engine(), ttl=20)
    backups["renewal"] = dict(world.server.records)
    await engine.renew(session)
    world.server.records = backups.get(lost, {})
    with pytest.raises(IncarnationChanged):
        await (engine.renew(session) if call == "renew" else engine.claim(claimed.member))
    await engine.close()
    newcomer = world.engine()
    assert await next_token(newcomer, within_s=19) is None
    assert 0 < (await newcomer.roster("g")).wait_s <= 1
    assert await next_token(newcomer, within_s=3)
    assert (await newcomer.roster("g")).wait_s == 0
    assert not any(key.startswith(model.LOSSES) for key in world.server.records)


@pytest.mark.parametrize("has_newcomer", [False, True])
@simulated
async def test_a_client_that_knew_only_short_leases_does_not_shorten_the_wait(world, has_newcomer):
    short, _, _ = await started(world, ttl=1)
    session, _ = await lead(long := world.engine(), "long", ttl=40)
    world.server.records = {}
    with pytest.raises(IncarnationChanged):
        await long.renew(session)
    await long.close()
    if has_newcomer:
        assert await next_token(world.engine(), within_s=1) is None
    assert await next_token(short, within_s=38) is None
    assert await next_token(short)


@simulated
async def test_a_loss_that_was_noticed_long_ago_delays_no_newcomer(world):
    engine, session, _ = await started(world)
    world.server.records = {}
    for _ in range(3):
        with pytest.raises(IncarnationChanged):
            await engine.renew(session)
    assert [key[:2] for key in world.server.records] == [model.LOSSES]
    await engine.close()
    await asyncio.sleep(11)
    assert await next_token(world.engine(), within_s=1)


@simulated
async def test_a_table_that_a_newcomer_created_in_a_later_epoch_still_waits_for_earlier_leases(world):
    engine, _, _ = await started(world, ttl=20)
    world.server.records, world.wall_offset_ms = {}, ORIGIN_MS + 9 * DAY_MS
    await lead(world.engine(), ttl=5)
    assert await next_token(engine, within_s=19) is None
    assert await next_token(engine)


@simulated
async def test_a_response_from_before_the_recovery_confirms_nothing(world):
    engine, session, _ = await started(world)
    backup = dict(world.server.records)
    await engine.renew(session)
    world.server.records = backup
    early = await engine.store.read()
    with pytest.raises(IncarnationChanged):
        await engine.renew(session)
    assert await next_token(engine)
    with pytest.raises(IncarnationChanged):
        engine.store.check(early.view)


@simulated
async def test_a_client_does_not_alternate_between_unrelated_servers_at_one_address(world):
    engine, _, _ = await started(world)
    first = world.server
    world.promote({})
    await lead(world.engine(), ttl=5)
    assert await next_token(engine)
    world.server = first
    assert await next_token(engine) is None


@pytest.mark.parametrize(("promotions", "later_ms"), [(0, 1000), (2, 2 * DAY_MS)])
@simulated
async def test_tokens_rise_after_a_loss_that_nobody_saw(world, promotions, later_ms):
    world.wall_offset_ms = ORIGIN_MS + 400 * DAY_MS
    engine, _, claimed = await started(world)
    before = claimed.token
    for number in range(promotions):
        world.promote(world.server.records)
        before = await next_token(engine, str(number))
    await engine.close()
    world.server.records, world.wall_offset_ms = {}, world.wall_offset_ms + later_ms
    assert await next_token(world.engine()) > before


@simulated
async def test_a_clock_that_is_centuries_ahead_leaves_epochs_for_promotions(world):
    world.wall_offset_ms = 10 * ORIGIN_MS
    await started(world)
    assert stored_meta(world).epoch < model.EPOCH_MAX * 3 // 4


@simulated
async def test_a_restored_backup_on_another_server_waits_for_lost_leases(world):
    engine, *_ = await started(world, ttl=1)
    await engine.close()
    engine = world.engine()
    await lead(engine, "long", ttl=40)
    world.promote({})
    await lead(world.engine(), ttl=1)
    world.promote(world.server.records)
    assert await next_token(engine, within_s=38) is None
    assert await next_token(engine)
