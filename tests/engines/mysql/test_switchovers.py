"""Which real servers may replace the owner of the elections, and which may not."""

import asyncio
import time
from contextlib import closing, suppress

import pytest

from incumbent.engines import registry
from incumbent.engines.mysql import pool
from incumbent.engines.records import restores
from incumbent.engines.records.model import epoch_of
from incumbent.engines.reference import Reference
from incumbent.errors import EngineError, EngineUnavailable
from tests.engines.leading import lead, opened, until_reached
from tests.engines.mysql.test_restores import codes
from tests.engines.topologies.balancer import Balancer, balancer
from tests.net.ports import free_addresses
from tests.releases.trees import PREVIOUS, released_tree
from tests.servers.mysql import MARIADB, NEWEST, OLDEST, PASSWORD, PRIMARY, REPLICA, mysql, replication_group

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
TTL_S = 3.0
SHORT_TTL_S = 1.0
ASYNCHRONOUS = "&standby=asynchronous"


@pytest.fixture(autouse=True)
def short_quiet_time(monkeypatch):
    monkeypatch.setattr(restores, "QUIET_NS_MIN", 10**8)


@pytest.fixture(scope="module")
def server():
    """Nothing shows the application's user that this replica is one."""
    with mysql(replica=True) as server:
        if server.is_mariadb:
            pytest.skip("MariaDB shows every user that it replicates")
        server.shut_down(REPLICA)
        server._own[REPLICA] |= {"log_bin": "another", "read_only": "OFF"}
        server.start(REPLICA)
        yield server


async def job(url, **options):
    """Take a lock with a new client, and return its token."""
    async with opened(url, **options) as engine:
        session, claimed = await until_reached(lambda: lead(engine, ttl=SHORT_TTL_S))
        await engine.end_session(session.ref)
        return claimed.token


async def expect_rejection(url, says="a replica or a copy.*incumbent engine bump URL"):
    """For longer than a takeover and its wait would take."""
    with pytest.raises(EngineUnavailable, match=says):
        async with opened(url) as engine:
            for _ in range(15):
                with suppress(EngineUnavailable):
                    await lead(engine, "rejected", ttl=SHORT_TTL_S)
                await asyncio.sleep(0.1)
            await lead(engine, "rejected", ttl=SHORT_TTL_S)


@pytest.mark.parametrize("differs", ["nothing", "the option", "the client's host", "the listed host"])
async def test_a_server_is_followed_only_at_the_address_of_an_unreachable_owner(
    server, url, differs, monkeypatch
):
    with balancer(server.addresses[PRIMARY]) as front:
        url = url.replace(server.host(), front.host)
        listed = url.replace(front.host, f"{front.host},{server.host(REPLICA)}")
        if differs == "the listed host":  # until it has a copy of the table, it looks like a second primary
            await expect_rejection(listed, "several servers accept writes.*set read_only")
        before = await job(url)
        server.until_replicated()
        if differs == "the listed host":
            url = listed
            assert "mysql-not-followed" in await codes(url)
            before = await job(url)
            server.until_replicated()
        front.server = server.addresses[REPLICA]
        if differs == "the option":
            url += "&standby=none"
        elif differs == "the client's host":  # where the same loopback address is another server's own
            monkeypatch.setattr(pool.socket, "gethostname", lambda: "the-replicas-host")
        elif differs == "the listed host":
            front.server = free_addresses("closed")["closed"]
        assert ("mysql-other-server" in await codes(url)) == (differs != "nothing")
        if differs != "nothing":
            await expect_rejection(url)
            await registry.bump(url)
        assert await job(url) > before


@pytest.mark.parametrize("required", ["survives_partition", "linearizable", "fenced"])
async def test_a_client_that_requires_one_leader_in_a_partition_follows_no_other_server(
    server, url, required
):
    with balancer(server.addresses[PRIMARY]) as front:
        await job(url := url.replace(server.host(), front.host))
        server.until_replicated()
        front.server = server.addresses[REPLICA]
        if required == "fenced":
            await job(url, require=[required])
            return
        with pytest.raises(EngineUnavailable, match="a replica or a copy"):
            await registry.connect(url, require=[required])
        await registry.bump(url)
        async with opened(url, require=[required]) as engine:
            session, _ = await until_reached(lambda: lead(engine, ttl=SHORT_TTL_S))
        assert Reference.from_bytes(session.ref, "mysql").url.endswith("standby=none")  # for the guardian


@pytest.mark.linux
async def test_a_name_with_several_addresses_does_not_make_a_replica_the_successor(server, url, monkeypatch):
    async def resolve(_):
        return found

    monkeypatch.setattr(pool, "resolve", resolve)
    with (
        balancer(server.addresses[PRIMARY]) as front,
        closing(Balancer(server.addresses[REPLICA], ("127.0.0.2", front.address[1]))),
    ):
        url, found = url.replace(server.host(), front.host), ["127.0.0.1", "127.0.0.2"]
        await job(url)
        server.until_replicated()
        found.reverse()
        await expect_rejection(url)


@pytest.mark.linux
@pytest.mark.parametrize("event", ["switchover", "loss"])
async def test_a_client_that_moved_to_another_ip_of_a_proxy_recovers(server, url, event, monkeypatch):
    async def resolve(_):
        return found

    monkeypatch.setattr(pool, "resolve", resolve)
    with (
        balancer(server.addresses[PRIMARY]) as front,
        closing(Balancer(server.addresses[PRIMARY], ("127.0.0.2", front.address[1]))) as second,
    ):
        url, found = url.replace(server.host(), front.host), ["127.0.0.1", "127.0.0.2"]
        async with opened(url) as engine, asyncio.timeout(10):
            _, before = await lead(engine, ttl=SHORT_TTL_S)
            server.until_replicated()
            if event == "loss":
                server.ask(f"TRUNCATE {url.partition('table=')[2]}")
            else:
                front.server = second.server = server.addresses[REPLICA]
            found.reverse()
            front.disconnect()
            while True:
                await asyncio.sleep(0.05)
                with suppress(EngineError):
                    assert (await lead(engine, "next", ttl=SHORT_TTL_S))[1].token > before.token
                    break


@pytest.mark.linux
def test_a_leader_on_an_open_connection_steps_down_before_the_new_server_elects(standing):
    """The address moves, and the old primary keeps accepting writes."""
    with mysql(replica=True) as pair, balancer(pair.addresses[PRIMARY]) as front:
        url = pair.url().replace(pair.host(), front.host)
        standing.start("connected", url)
        first = standing.until_acting()
        standing.until_renewed()
        pair.until_replicated()
        pair.promote()
        front.server = pair.addresses[REPLICA]
        standing.start("newcomer", url)
        standing.until_acting(other_than=first.token)
        standing.until_ended(first.token)
        standing.check()


@pytest.mark.long
@pytest.mark.linux
@pytest.mark.parametrize("options", ["", "?standby=asynchronous"], ids=["plain", "asynchronous"])
@pytest.mark.parametrize("order", [("old", "new"), ("new", "old")], ids="-".join)
def test_two_releases_share_a_table_through_a_switchover_without_overlap(standing, order, options):
    environments = {"old": {"PYTHONPATH": str(released_tree(PREVIOUS) / "src")}}
    with mysql(replica=True) as pair, balancer(pair.addresses[PRIMARY]) as front:
        url = pair.url().replace(pair.host(), front.host) + options
        for name in order:
            standing.start(name, url, environment=environments.get(name))
            first = standing.until_acting()
        pair.until("SELECT 1 FROM app.incumbent_records WHERE record_key LIKE 's/%' HAVING COUNT(*) = 2")
        standing.until_renewed()
        pair.ask("SET GLOBAL read_only = ON")
        pair.until_replicated()
        pair.promote()
        front.server = pair.addresses[REPLICA]
        second = standing.until_acting(other_than=first.token)
        time.sleep(TTL_S)
        standing.kill(second.candidate)
        assert standing.until_acting(other_than=second.token).candidate != second.candidate
        standing.check()


@pytest.mark.long
@pytest.mark.parametrize("is_listed", [False, True])
async def test_a_side_of_a_mariadb_pair_leads_only_after_a_bump_or_once_it_stops_replicating(is_listed):
    def rows(name):
        return pair.ask(f"SELECT * FROM {direct.partition('table=')[2]}", name=name)

    with mysql(MARIADB, replica=True) as pair, balancer(pair.addresses[PRIMARY]) as front:
        pair.replicate_back()
        direct, unused = pair.new_url(), pair.new_url()
        url = direct.replace(pair.host(), f"{pair.host(REPLICA)},{pair.host()}" if is_listed else front.host)
        url += ASYNCHRONOUS if is_listed else ""
        assert "mysql-replica" in await codes(url)
        await expect_rejection(url, "a replica.*engine bump")
        await registry.bump(url)
        assert "mysql-replica" not in await codes(url)
        before = await job(url)
        pair.until_replicated()
        pair.ask("SET GLOBAL read_only = OFF", name=REPLICA)
        for each in (direct, unused):  # while the owner is idle, but still writable
            await expect_rejection(each.replace(pair.host(), pair.host(REPLICA)) + ASYNCHRONOUS, "a replica")
        pair.ask("SET GLOBAL read_only = ON")
        front.server = pair.addresses[REPLICA]
        assert "mysql-replica" in await codes(url)
        await expect_rejection(url, "a replica.*engine bump")
        assert rows(REPLICA) == rows(PRIMARY)
        if is_listed:
            await registry.bump(url)
        else:
            pair.ask("STOP SLAVE", name=REPLICA)
        assert await job(url) > before


@pytest.mark.long
@pytest.mark.parametrize("version", [MARIADB, OLDEST, NEWEST])
async def test_a_server_that_still_replicates_is_rejected_even_at_the_same_address(version):
    with mysql(version, replica=True) as pair, balancer(pair.addresses[PRIMARY]) as front:
        await job(url := pair.url().replace(pair.host(), front.host))
        pair.until_replicated()
        pair.ask("SET GLOBAL read_only = OFF", name=REPLICA)
        front.server = pair.addresses[REPLICA]
        await expect_rejection(url, "is a replica")
        pair.promote()
        await job(url)


@pytest.mark.long
async def test_a_groups_new_primary_is_followed_and_a_member_that_left_is_not():
    with replication_group(single_primary=True) as group:
        before = await job(url := group.url(PRIMARY, REPLICA))
        assert await codes(url) == {"not-compared"}  # the read-only member
        ((successor,),) = group.ask("SELECT @@server_uuid", name=REPLICA)
        group.ask("SELECT group_replication_set_as_primary(%s)", successor)
        assert await job(url) > before
        group.ask("STOP GROUP_REPLICATION")
        group.ask("SET GLOBAL read_only = OFF")
        await expect_rejection(group.url())
        group.shut_down(REPLICA)
        await expect_rejection(url)
        group.ask("SET GLOBAL group_replication_bootstrap_group = ON")  # a second group with the same name
        group.ask("START GROUP_REPLICATION USER='replicator', PASSWORD=%s", PASSWORD)
        group.until("SELECT 1 FROM DUAL WHERE NOT @@read_only")
        await expect_rejection(group.url())


@pytest.mark.long
async def test_a_multi_primary_group_runs_elections_on_one_member_until_it_stops():
    with replication_group(single_primary=False) as group:
        before = await job(url := group.new_url() + ASYNCHRONOUS)
        assert "mysql-multi-primary" in await codes(url)
        group.until_replicated()
        await expect_rejection(url.replace(group.host(), group.host(REPLICA)), "only one server can run them")
        listed = url.replace(group.host(), f"{group.host(REPLICA)},{group.host()}")
        assert epoch_of(await job(listed)) == epoch_of(before)
        group.shut_down()
        assert epoch_of(await job(listed)) > epoch_of(before)
