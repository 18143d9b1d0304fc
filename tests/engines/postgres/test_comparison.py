"""`incumbent doctor` finds out whether the servers in a URL have one writable database."""

import pytest

from tests.engines.comparing import expect_separate, expect_together, hosts, other_name
from tests.servers.pgbouncer import pgbouncer
from tests.servers.postgres import PRIMARY, STANDBY, postgres

pytestmark = pytest.mark.slow


def url(*addresses, user="postgres"):
    return f"postgresql://{user}@{hosts(*addresses)}/postgres"


async def test_a_standby_and_other_names_are_not_blamed_until_it_is_promoted():
    with postgres(standby="asynchronous") as server, pgbouncer(server) as pool:
        primary, standby = server.addresses[PRIMARY], server.addresses[STANDBY]
        await expect_together(url(standby, primary, other_name(primary), pool.address))
        await expect_together(f"{url(standby, primary)}?target_session_attrs=read-write")
        server.promote()
        await expect_separate(url(primary, standby), [primary], [standby])
        server.make_read_only()
        await expect_together(url(primary, standby))
        server.kill()
        await expect_together(url(primary, standby), not_compared=[primary])


async def test_another_primary_or_its_standby_is_a_fault_for_an_ordinary_role():
    with postgres() as first, postgres(standby="asynchronous") as second:
        for server in (first, second):
            server.ask("CREATE ROLE app LOGIN")
        second.until("SELECT 1 FROM pg_roles WHERE rolname = 'app'", STANDBY)
        a, b, standby = first.addresses[PRIMARY], second.addresses[PRIMARY], second.addresses[STANDBY]
        await expect_separate(url(a, standby, user="app"), [a], [standby])
        await expect_separate(f"postgresql://app@/postgres?host={a[0]},{b[0]}&port={a[1]},{b[1]}", [a], [b])
        for server in (first, second):
            server.ask("REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC")
        await expect_separate(url(a, b, user="app"), [a], [b])
        await expect_together(url(b, standby, user="app"), not_compared=[standby])
        first.make_read_only()
        await expect_together(url(a, b), not_compared=[a])
