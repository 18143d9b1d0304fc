"""`incumbent doctor` finds out whether the servers in a URL have one primary, or are one cluster."""

import pytest

from incumbent.engines import registry
from tests.cli.operating import new_token
from tests.engines.comparing import expect_separate, expect_together, hosts, other_name, proxied
from tests.servers.mysql import (
    DATABASE,
    MARIADB,
    PASSWORD,
    PRIMARY,
    REPLICA,
    USER,
    VERSION,
    galera,
    mysql,
    replication_group,
)

pytestmark = pytest.mark.slow


def url(*addresses):
    return f"mysql://{USER}:{PASSWORD}@{hosts(*addresses)}/{DATABASE}?standby=asynchronous"


async def test_two_unused_servers_with_one_server_id_are_a_fault():
    with mysql(MARIADB) as first, mysql(MARIADB) as second:
        assert first.ask("SELECT @@server_id") == second.ask("SELECT @@server_id")
        a, b = first.addresses[PRIMARY], second.addresses[PRIMARY]
        await expect_separate(url(a, b), [a], [b])


@pytest.mark.parametrize("version", dict.fromkeys([VERSION, MARIADB]))
async def test_a_replica_and_other_names_are_not_blamed_until_it_takes_over(tmp_path, version):
    with mysql(version, replica=True) as server, proxied(tmp_path, server.addresses[PRIMARY]) as proxy:
        primary, replica = server.addresses[PRIMARY], server.addresses[REPLICA]
        await expect_together(url(replica, primary, other_name(primary), proxy), not_compared=[replica])
        server.ask("SET GLOBAL read_only = OFF", name=REPLICA)
        await expect_together(url(primary, replica), not_compared=[replica])
        await new_token(url(primary))
        server.until_replicated()
        await expect_together(url(primary, replica), not_compared=[replica])
        server.promote()
        await registry.bump(url(replica))
        await expect_separate(url(primary, replica), [primary], [replica])
        server.kill(REPLICA)
        await expect_together(url(primary, replica), not_compared=[replica])


@pytest.mark.long
@pytest.mark.parametrize("kind", ["galera", "multi-primary group"])
async def test_the_writable_members_of_a_cluster_are_not_blamed(kind):
    with galera() if kind == "galera" else replication_group(single_primary=False) as servers:
        await expect_together(url(*servers.addresses.values()))
