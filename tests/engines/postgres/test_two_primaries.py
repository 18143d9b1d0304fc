"""Nobody starts to lead while two servers in the URL accept writes."""

import socket

import pytest

from incumbent.engines import registry
from incumbent.engines.postgres import comparison
from tests.engines.comparing import expect_refusal, hosts, other_name
from tests.engines.leading import lead, opened
from tests.engines.topologies.balancer import balancer
from tests.net.ports import free_addresses
from tests.servers.postgres import PRIMARY, STANDBY, postgres

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("no_promotion_wait")]


def url(*addresses, schema="incumbent"):
    return f"postgresql://postgres@{hosts(*addresses)}/postgres?schema={schema}"


@pytest.fixture(scope="module")
def primaries():
    with postgres(standby="asynchronous", fsync="off") as server:
        server.promote()
        yield server.addresses[PRIMARY], server.addresses[STANDBY]


@pytest.mark.long
async def test_an_old_primary_that_boots_again_gets_no_leader():
    with postgres(standby="asynchronous", fsync="off") as server:
        old, new = server.addresses[PRIMARY], server.addresses[STANDBY]
        async with opened(url(old, new)) as earlier:
            await lead(earlier, "earlier")
            server.until_replicated()
            server.kill()
            server.promote()
            async with opened(url(old, new)) as holder:
                session, _ = await lead(holder)
                server.start(PRIMARY)
                await expect_refusal(lambda: registry.connect(url(old, new)), old, new)
                await expect_refusal(lambda: lead(earlier), old, new)
                await holder.renew(session)
        server.make_read_only()
        async with opened(url(old, new)) as engine:
            await lead(engine, "later")


@pytest.mark.parametrize("event", ["lost", "idle", "moved"])
async def test_a_client_compares_again_when_it_may_have_missed_a_promotion(primaries, event):
    closed = free_addresses("closed")["closed"]
    with balancer(primaries[0]) as first, balancer(closed) as second:
        async with opened(url(first.address, second.address, schema=event)) as engine:
            await lead(engine)
            second.server = primaries[1]
            if event == "lost":
                first.disconnect()
            elif event == "idle":
                engine._disconnect()
            else:
                first.server, second.server = reversed(primaries)
                engine._hosts.forget()
            await expect_refusal(lambda: lead(engine, "next"), first.address, second.address)
            second.server = closed
            async with opened(url(first.address, second.address, schema=event)) as newcomer:
                await lead(newcomer, "later")


async def test_other_names_and_hosts_that_are_down_or_silent_are_compared_once(primaries, monkeypatch):
    asked, can_commit = [], comparison._can_commit

    def counting(settings, place):
        asked.append(place)
        return can_commit(settings, place)

    monkeypatch.setattr(comparison, "_can_commit", counting)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        listed = (
            primaries[0],
            other_name(primaries[0]),
            free_addresses("down")["down"],
            silent.getsockname(),
        )
        async with opened(url(*listed)) as engine:
            session, _ = await lead(engine)
            await engine.renew(session)
    assert len(asked) == len(listed)


async def test_a_chosen_server_that_is_too_slow_to_be_compared_still_counts(primaries, monkeypatch):
    can_commit = comparison._can_commit

    async def without_the_first(settings, place):
        if place["port"] == str(primaries[0][1]):
            raise TimeoutError
        return await can_commit(settings, place)

    monkeypatch.setattr(comparison, "_can_commit", without_the_first)
    await expect_refusal(lambda: registry.connect(url(*primaries)), *primaries)


@pytest.mark.long
async def test_a_deposed_primary_that_waits_for_its_synchronous_standby_stops_nobody():
    with postgres(standby="synchronous", fsync="off") as server:
        server.promote()
        server.until("SELECT 1 FROM pg_stat_replication HAVING count(*) = 0")
        listed = url(server.addresses[STANDBY], server.addresses[PRIMARY])
        async with opened(listed) as engine:
            await lead(engine)
