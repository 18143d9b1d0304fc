"""`incumbent doctor` finds out whether the ZooKeeper servers in a URL are one ensemble."""

import pytest

from tests.engines.comparing import expect_separate, expect_together, hosts, other_name, proxied
from tests.servers.zookeeper import LONG_SESSIONS, zookeeper

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    with zookeeper(tmp_path_factory.mktemp("alone"), 1, LONG_SESSIONS) as server:
        yield server.clients["m0"]


def url(*addresses):
    return f"zookeeper://{hosts(*addresses)}"


async def test_two_standalone_servers_are_a_fault(tmp_path, alone):
    with zookeeper(tmp_path, 1, LONG_SESSIONS) as server:
        second = server.clients["m0"]
        await expect_separate(url(alone, second), [alone], [second])


async def test_other_names_of_a_standalone_server_are_not_blamed(tmp_path, alone):
    with proxied(tmp_path, alone) as proxy:
        await expect_together(url(alone, other_name(alone), proxy))


async def test_an_ensemble_with_local_sessions_is_only_blamed_beside_another_server(tmp_path, alone):
    options = (LONG_SESSIONS, "localSessionsEnabled=true", "localSessionsUpgradingEnabled=true")
    with zookeeper(tmp_path, 3, *options) as ensemble:
        members = list(ensemble.clients.values())
        await expect_together(url(*members))
        await expect_separate(url(*members, alone), members, [alone])
        follower = next(name for name in ensemble.clients if name != ensemble.leader())
        ensemble.kill(follower)
        await expect_together(url(*members), not_compared=[ensemble.clients[follower]])
