"""`incumbent doctor` finds out whether the nodes or Sentinels in a URL lead to the same data."""

import pytest

from tests.cli.operating import command
from tests.engines.comparing import expect_separate, expect_together, hosts, other_name, proxied
from tests.servers.redis import PRIMARY, REPLICA, redis
from tests.servers.rediscluster import redis_cluster
from tests.servers.sentinels import NAME, start_sentinel

pytestmark = pytest.mark.slow


def url(*addresses):
    return f"redis://{hosts(*addresses)}?accept=advisory"


def through_sentinels(*addresses):
    return f"{url(*addresses)}&master_name={NAME}"


async def test_sentinels_of_two_primaries_with_one_name_are_a_fault(tmp_path_factory):
    with redis(tmp_path_factory.mktemp("a")) as first, redis(tmp_path_factory.mktemp("b")) as second:
        for server in (first, second):
            start_sentinel(server, "s")
        a, b = first.addresses["s"], second.addresses["s"]
        await expect_separate(through_sentinels(a, b), [a], [b])
        plain = url(first.addresses[PRIMARY], second.addresses[PRIMARY])
        assert "not a node of a Redis Cluster" in await command("doctor", plain, code=2)


async def test_sentinels_are_blamed_only_if_they_lead_to_two_writable_primaries(tmp_path):
    with (
        redis(tmp_path, "--repl-diskless-sync-delay", "0", replica=True) as server,
        proxied(tmp_path, server.addresses[PRIMARY]) as proxy,
    ):
        server.promote()
        server.ask(
            "ACL", "SETUSER", "default", "-replicaof", "-slaveof", name=REPLICA
        )  # no Sentinel may undo it
        monitored = {"old": server.addresses[PRIMARY], "proxied": proxy, "new": server.addresses[REPLICA]}
        for name, primary in monitored.items():
            start_sentinel(server, name, primary)
        old, behind_proxy, new = (server.addresses[name] for name in monitored)
        await expect_together(through_sentinels(old, behind_proxy, other_name(old)))
        await expect_separate(through_sentinels(new, old, behind_proxy), [new], [old, behind_proxy])
        server.kill("old")
        await expect_together(through_sentinels(old, behind_proxy), not_compared=[old])
        server.kill()
        await expect_together(through_sentinels(new, behind_proxy), not_compared=[behind_proxy])


async def test_two_clusters_are_a_fault_for_a_user_who_cannot_list_their_nodes(tmp_path_factory):
    with (
        redis_cluster(tmp_path_factory.mktemp("first"), names="ab") as first,
        redis_cluster(tmp_path_factory.mktemp("second"), names="a") as second,
    ):
        for node in (*first.nodes.values(), *second.nodes.values()):
            node.ask("ACL", "SETUSER", "default", "-cluster")
        a, b = (node.addresses[PRIMARY] for node in first.nodes.values())
        other = second.nodes["a"].addresses[PRIMARY]
        await expect_together(url(a, b))
        await expect_separate(url(a, b, other), [a, b], [other])
        first.nodes["b"].kill()
        await expect_together(url(a, b), not_compared=[b])
