"""`incumbent doctor` finds out whether the endpoints in a URL are one etcd."""

import pytest

from incumbent.errors import IncarnationChanged
from tests.engines.comparing import expect_separate, expect_together, hosts, other_name, proxied
from tests.engines.etcd.engines import enable_logins
from tests.engines.etcd.service import EtcdService
from tests.engines.leading import lead, opened, until_reached
from tests.servers.etcd import Etcd, etcd

pytestmark = pytest.mark.slow


def url(*addresses):
    return f"etcd://{hosts(*addresses)}"


async def test_two_etcds_with_one_cluster_id_are_a_fault_for_an_ordinary_user(tmp_path_factory):
    """All etcds with the default peer URL have the same ID."""
    with etcd(tmp_path_factory.mktemp("first"), 1) as first:
        twin = Etcd(tmp_path_factory.mktemp("twin"), 1)
        peer = f"http://{hosts(first._peers['m0'])}"
        twin._options = ("--initial-advertise-peer-urls", peer, "--initial-cluster", f"m0={peer}")
        with twin.running():
            ids = {each.ask("m0", "/v3/maintenance/status")["header"]["cluster_id"] for each in (first, twin)}
            assert len(ids) == 1
            for each in (first, twin):
                enable_logins(EtcdService(each), "secret")
            a, b = first.clients["m0"], twin.clients["m0"]
            await expect_separate(f"etcd://app:secret@{hosts(a, b)}/t", [a], [b])


async def test_a_client_that_meets_two_cluster_ids_does_not_lead_and_names_both(tmp_path_factory):
    with etcd(tmp_path_factory.mktemp("a"), 1) as first, etcd(tmp_path_factory.mktemp("b"), 1) as second:
        a, b = first.clients["m0"], second.clients["m0"]
        async with opened(url(a, b)) as engine:
            await lead(engine)
            first.kill("m0")
            for _ in range(2):
                with pytest.raises(IncarnationChanged, match=f"{hosts(a)} and {hosts(b)} are separate etcds"):
                    await until_reached(lambda: lead(engine, "next"))


async def test_members_their_other_names_and_one_that_is_down_are_not_blamed(tmp_path):
    with etcd(tmp_path, 3) as server, proxied(tmp_path, server.clients["m0"]) as proxy:
        members = list(server.clients.values())
        await expect_together(url(*members, other_name(members[0]), proxy))
        leader = server.wait()
        assert "leases" not in server.ask(leader, "/v3/lease/leases")
        follower = next(name for name in server.clients if name != leader)
        server.kill(follower)
        await expect_together(url(*members), not_compared=[server.clients[follower]])
