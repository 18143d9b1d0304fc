"""Three etcd members, listed in the URL or behind one address."""

import time
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest

from tests.engines.etcd.service import serving
from tests.engines.topologies.balancer import RoundRobin, balancer
from tests.engines.topologies.topology import (
    FORGETTING,
    LOST_WRITES,
    RETIREMENT,
    SLOW,
    TAKEOVER,
    Servers,
    Topology,
)
from tests.servers.spaces import apart

NAMES = ("m0", "m1", "m2")
REMOVAL_S_MAX = 30.0


class Members(Servers):
    """`old_url` reaches only the member that leads at first."""

    def __init__(self, stack, server, spaces, fronts):
        self.server, self.spaces = server, spaces
        self.first = server.wait()
        self.others = [name for name in NAMES if name != self.first]
        self.old = stack.enter_context(balancer(server.clients[self.first]))
        new = fronts(stack, [server.clients[name] for name in (self.first, *self.others)])
        self.balancers = [self.old, *new]
        self.old_url = f"etcd://{self.old.host}/app"
        self.new_url = f"etcd://{','.join(each.host for each in new)}/app"

    def take_over(self):
        self._partition(self.first, cut=True)

    def retire(self):
        member = self.server.ask(self.first, "/v3/maintenance/status")["header"]["member_id"]
        end = time.monotonic() + REMOVAL_S_MAX
        while len(self.server.ask(self.others[0], "/v3/cluster/member/list")["members"]) == len(NAMES):
            assert time.monotonic() < end, "the member was not removed"
            with suppress(OSError):  # etcd rejects it until the members have been connected for 5 s
                self.server.ask(self.others[0], "/v3/cluster/member/remove", ID=member)
            time.sleep(0.5)

    def stop_replicating(self):
        self._partition(self.others[0], cut=True)

    def fail_over(self):
        self.server.kill(self.first)
        self._partition(self.others[0], cut=False)

    def reunite(self):
        self.old.server = self.server.clients[self.others[0]]

    def _partition(self, member, *, cut):
        """From the other members. Clients still reach it."""
        if not self.spaces.separate:
            pytest.skip("network namespaces need root and `ip`")
        for other in set(NAMES) - {member}:
            self.spaces.one_way(member, other, cut=cut)
            self.spaces.one_way(other, member, cut=cut)


def listed(stack, addresses):
    return [stack.enter_context(balancer(address)) for address in addresses]


def one_address(stack, addresses):
    return [stack.enter_context(closing(RoundRobin(addresses)))]


def members(fronts, *, same_url=False):
    @contextmanager
    def start(directory):
        with (
            apart(*NAMES) as spaces,
            # With etcd's usual election timeout, so that a busy machine causes no election.
            serving(directory, len(NAMES), "--election-timeout", "1000", spaces=spaces) as service,
            ExitStack() as stack,
        ):
            servers = Members(stack, service.server, spaces, fronts)
            if same_url:
                servers.old_url = servers.new_url
            yield servers

    return start


ALL = frozenset({"fenced", "survives_partition", "survives_failover"})
FAILOVERS = TAKEOVER + RETIREMENT + LOST_WRITES
TOPOLOGIES = (
    Topology("etcd-listed", members(listed), FAILOVERS + SLOW, ALL, ttl_s=5.0),
    Topology("etcd-one-address", members(one_address), FAILOVERS, ALL, ttl_s=5.0),
    Topology("etcd-listed-firewall", members(listed, same_url=True), FORGETTING, ALL, ttl_s=5.0),
    Topology("etcd-one-address-balancer", members(one_address, same_url=True), FORGETTING, ALL, ttl_s=5.0),
)
