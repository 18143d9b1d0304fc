"""Restores, read-only servers and replicas, on real servers. `tests/engines/records` has the rarer orders of events."""

import asyncio

import pytest

from incumbent.engines import registry
from incumbent.engines.mysql import store
from incumbent.errors import EngineUnavailable, IncarnationChanged, OutcomeUnknown
from tests.engines.leading import lead, opened, until_reached
from tests.engines.topologies.balancer import balancer
from tests.net.ports import free_addresses
from tests.servers.mysql import PRIMARY, REPLICA, mysql

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(120)]


@pytest.fixture(scope="module")
def server():
    with mysql(replica=True, performance_schema="ON") as server:
        yield server


async def codes(url):
    return {finding.code for finding in (await registry.examine(url)).findings}


@pytest.mark.parametrize("loss", ["restored", "TRUNCATE TABLE", "DROP TABLE"])
async def test_with_standby_none_nobody_leads_after_a_loss_of_data_until_the_bump(
    server, url, loss, monkeypatch
):
    """P31."""
    monkeypatch.setattr(store, "MISSING_S_MIN", 0)
    table = url.rpartition("=")[2]
    async with opened(url + "&standby=none") as engine:
        await lead(engine, "earlier")
        backup = server.dump(table)
        session, claimed = await lead(engine)
        server.restore(backup) if loss == "restored" else server.ask(f"{loss} {table}")
        for call in (lambda: engine.renew(session), lambda: lead(engine)):
            with pytest.raises(IncarnationChanged, match="raise the incarnation|engine bump"):
                await call()
        assert await registry.bump(url) == 1
        assert (await lead(engine))[1].token > claimed.token


async def test_a_dump_that_is_being_loaded_meets_neither_a_new_table_nor_any_of_its_keys(server, url, engine):
    session, _ = await lead(engine)
    table, definition, rows = server.dump(url.rpartition("=")[2])
    for statement in (f"DROP TABLE {table}", definition):
        server.ask(statement)
        for _ in range(3):
            with pytest.raises(IncarnationChanged):
                await engine.renew(session)
    for row in rows:
        server.ask(f"INSERT INTO {table} VALUES (%s, %s, %s)", *row)


async def test_a_user_who_cannot_create_a_dropped_table_is_told_to_bump(server, url, engine, monkeypatch):
    monkeypatch.setattr(store, "MISSING_S_MIN", 0)
    server.grant("narrow", "SELECT, INSERT, UPDATE, DELETE")
    async with opened(url.replace("//app", "//narrow")) as narrow:
        _, claimed = await lead(narrow)
        server.ask(f"DROP TABLE {url.rpartition('=')[2]}")
        with pytest.raises(IncarnationChanged, match="bump URL --above TOKEN` as a user with CREATE"):
            await lead(narrow)
        await registry.bump(url)
        assert (await lead(narrow))[1].token > claimed.token


async def test_a_read_only_server_confirms_nothing_even_to_an_administrator(server):
    server.grant("admin", "ALL", "*.*")
    url = server.new_url(user="admin")
    async with opened(url) as one, opened(url) as two, opened(url) as three:
        _, leaving = await lead(three, "three")
        (session, _), (_, claimed) = await lead(one, "one"), await lead(two, "two")
        server.ask("SET GLOBAL read_only = ON")
        try:
            for call in (
                lambda: one.renew(session),
                lambda: two.claim(claimed.member),
                lambda: registry.bump(url),
            ):
                with pytest.raises(EngineUnavailable, match="read-only"):
                    await call()
            before = server.dump(url.rpartition("=")[2])
            with pytest.raises(OutcomeUnknown, match="read-only"):
                await three.leave(leaving.member)
            assert server.dump(url.rpartition("=")[2]) == before
        finally:
            server.ask("SET GLOBAL read_only = OFF")
        await one.renew(session)


@pytest.mark.parametrize("read_only", ["ON", "OFF"])
async def test_a_replica_is_rejected_alone_and_skipped_in_a_list(server, url, engine, read_only):
    _, claimed = await lead(engine)
    server.until_replicated()
    server.ask(f"SET GLOBAL read_only = {read_only}", name=REPLICA)
    before = server.dump(url.rpartition("=")[2], REPLICA)
    alone = url.replace(server.host(), server.host(REPLICA))
    with pytest.raises(EngineUnavailable, match="read-only" if read_only == "ON" else "a replica or a copy"):
        await registry.connect(alone)
    async with opened(url.replace(server.host(), f"{server.host(REPLICA)},{server.host()}")) as listed:
        assert await listed.claim(claimed.member) == claimed
    assert server.dump(url.rpartition("=")[2], REPLICA) == before
    if read_only == "OFF":
        assert await codes(alone) & {"mysql-replica", "mysql-other-server"}


async def test_a_writable_replica_does_not_take_over_while_it_is_seen_to_replicate(server):
    server.grant("monitor", "ALL")
    server.grant("monitor", "SELECT", "performance_schema.*")
    used, unused = (server.new_url(user="monitor") for _ in range(2))
    async with opened(used) as engine:
        await lead(engine)
    server.until_replicated()
    server.ask("SET GLOBAL read_only = OFF", name=REPLICA)
    for url in (used, unused):
        url = url.replace(server.host(), server.host(REPLICA)) + "&standby=asynchronous"  # noqa: PLW2901
        with pytest.raises(EngineUnavailable, match="is a replica"):
            async with opened(url) as engine:
                await lead(engine, "other")
        assert "mysql-replica" in await codes(url)


async def test_a_replica_that_replays_statements_has_the_same_rows():
    with mysql(replica=True, binlog_format="STATEMENT") as pair:
        async with opened(pair.url()) as engine:
            await lead(engine)
            await engine.leave((await lead(engine, "deleted"))[1].member)
        pair.until_replicated()
        assert pair.dump(name=REPLICA) == pair.dump()


async def test_a_client_leaves_a_listed_server_that_lacks_the_table(server, url):
    closed = free_addresses("closed")["closed"]
    with mysql() as unrelated, balancer(server.addresses[PRIMARY]) as first, balancer(closed) as second:
        async with opened(url.replace(server.host(), f"{first.host},{second.host}")) as engine:
            _, claimed = await lead(engine)
            first.server, second.server = closed, unrelated.addresses[PRIMARY]
            engine.store.raw.reconnect()
            with pytest.raises(IncarnationChanged, match="never had it"):
                await engine.claim(claimed.member)
            first.server, second.server = server.addresses[PRIMARY], closed
            assert await engine.claim(claimed.member) == claimed


async def test_a_write_is_not_sent_to_a_server_that_was_not_verified(server, url):
    """The leave needs no read first, because the group is cached."""
    server.ask("SET GLOBAL read_only = OFF", name=REPLICA)
    with balancer(server.addresses[PRIMARY]) as front:
        async with opened(url.replace(server.host(), front.host)) as engine:
            _, claimed = await lead(engine)
            server.until_replicated()
            before = server.dump(url.rpartition("=")[2], REPLICA)
            front.server = server.addresses[REPLICA]
            engine.store.raw.reconnect()
            with pytest.raises(EngineUnavailable, match="another server"):
                await engine.leave(claimed.member)
            assert server.dump(url.rpartition("=")[2], REPLICA) == before
            front.server = server.addresses[PRIMARY]
            await until_reached(lambda: engine.leave(claimed.member))


async def test_the_run_changes_only_with_a_restart():
    async def run():
        engine.store.raw.reconnect()
        return (await engine.store.raw.read([b"absent"], {})).run

    with mysql() as server:
        async with opened(server.url()) as engine:
            first = await run()
            await asyncio.sleep(1)  # the start time is in whole seconds
            assert await run() == first
            server.kill()
            server.start()
            assert await run() != first
