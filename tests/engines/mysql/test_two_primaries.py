"""Nobody starts to lead while two servers in the URL accept writes."""

import socket

import pytest

from incumbent.engines import registry
from tests.engines.comparing import expect_refusal, other_name
from tests.engines.leading import lead, opened
from tests.engines.mysql.test_comparison import url
from tests.engines.topologies.balancer import balancer
from tests.net.ports import free_addresses
from tests.servers.mysql import PRIMARY, REPLICA, mysql

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(120)]


@pytest.fixture(scope="module")
def primaries():
    with mysql(replica=True) as server:
        server.promote()
        yield server.addresses[PRIMARY], server.addresses[REPLICA]


async def test_an_old_primary_that_boots_again_gets_no_leader():
    with mysql(replica=True) as server:
        old, new = server.addresses[PRIMARY], server.addresses[REPLICA]
        async with opened(url(old, new)) as earlier:
            await lead(earlier, "earlier", ttl=1)
            server.until_replicated()
            server.kill()
            server.promote()
            server.start(PRIMARY)
            await expect_refusal(lambda: registry.connect(url(new, old)), old, new)  # before any takeover
            await registry.bump(url(new))
            await expect_refusal(lambda: registry.connect(url(old, new)), old, new)
            await expect_refusal(lambda: lead(earlier), old, new)
        server.ask("SET GLOBAL read_only = ON")
        async with opened(url(old, new)) as engine:
            await lead(engine, "later")


@pytest.mark.parametrize("event", ["lost", "idle"])
async def test_a_client_compares_again_when_it_may_have_missed_a_promotion(primaries, event):
    with balancer(primaries[0]) as first, balancer(free_addresses("closed")["closed"]) as second:
        async with opened(f"{url(first.address, second.address)}&table={event}") as engine:
            session, _ = await lead(engine)
            second.server = primaries[1]
            await engine.renew(session)
            if event == "lost":
                first.disconnect()
            else:
                engine._disconnect()
            await expect_refusal(lambda: lead(engine, "next"), first.address, second.address)


async def test_other_names_and_hosts_that_are_down_or_silent_stop_nobody(primaries):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        listed = (
            primaries[0],
            other_name(primaries[0]),
            free_addresses("down")["down"],
            silent.getsockname(),
        )
        async with opened(url(*listed)) as engine:
            await lead(engine)
