"""A ZooKeeper ensemble whose servers are partitioned from each other, and one behind a single address."""

from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import permutations

import pytest

from tests.engines.topologies.balancer import RoundRobin
from tests.engines.topologies.topology import (
    FORGETTING,
    LOST_WRITES,
    SLOW,
    TAKEOVER,
    WRITES_REJECTED,
    Servers,
    Topology,
)
from tests.servers.spaces import apart, can_make
from tests.servers.zookeeper import JVM, LONG_SESSIONS, ZooKeeper

MEMBERS = ("m0", "m1", "m2")
OPTIONS = ("tickTime=300", "syncLimit=5", "initLimit=40", "forceSync=no", LONG_SESSIONS)
EVERY_GUARANTEE = frozenset({"fenced", "survives_partition", "survives_failover"})


class ThreeServers(Servers):
    """Clients can always reach every running server. With `balanced`, both URLs are one address for all three."""

    def __init__(self, stack, spaces, server, *, read_only, balanced):
        self.spaces, self.server, self.read_only = spaces, server, read_only
        self.leader = server.wait()
        self.followers = [name for name in MEMBERS if name != self.leader]
        self.old, self.new = self.balancers = [RoundRobin([]), RoundRobin([])]
        for each in self.balancers:
            stack.callback(each.close)
        self.old.use(self._addresses(MEMBERS if balanced else [self.leader]))
        self.new.use(self._addresses(MEMBERS))
        listed = ",".join("{}:{}".format(*address) for address in self._addresses(MEMBERS))
        self.old_url = f"zookeeper://{self.old.host}/app"
        self.new_url = f"zookeeper://{self.new.host if balanced else listed}/app"

    def take_over(self):
        self.old.use(self._addresses([self.leader]))
        self._partition(self.leader, cut=True)

    def stop_replicating(self):
        self._partition(self.followers[0], cut=True)

    def fail_over(self):
        self.server.kill(self.leader)
        self._partition(self.followers[0], cut=False)
        self.server.wait()

    @contextmanager
    def rejecting_writes(self):
        """In read-only mode, servers without a quorum serve reads."""
        for link in permutations(MEMBERS, 2):
            self.spaces.one_way(*link, cut=True)
        yield
        assert self.server.ask(self.leader, "isro") == "ro"
        for link in permutations(MEMBERS, 2):
            self.spaces.one_way(*link, cut=False)
        self.server.wait()

    def reunite(self):
        if self.read_only:
            assert self.server.ask(self.leader, "isro") == "ro"
        self.old.use(self._addresses(MEMBERS))

    def _addresses(self, names):
        return [self.server.clients[name] for name in names]

    def _partition(self, name, *, cut):
        for other in set(MEMBERS) - {name}:
            self.spaces.one_way(name, other, cut=cut)
            self.spaces.one_way(other, name, cut=cut)


@contextmanager
def ensemble(directory, *, read_only=False, balanced=False):
    if unable := can_make():
        pytest.skip(unable)
    with ExitStack() as stack:
        spaces = stack.enter_context(apart(*MEMBERS))
        server = ZooKeeper(
            directory,
            len(MEMBERS),
            *OPTIONS,
            hosts=spaces.addresses,
            within={name: spaces.inside(name) for name in MEMBERS},
            jvm=(*JVM, f"-Dreadonlymode.enabled={str(read_only).lower()}"),
        )
        stack.enter_context(server.running())
        yield ThreeServers(stack, spaces, server, read_only=read_only, balanced=balanced)


TOPOLOGIES = (
    Topology("zookeeper-ensemble", ensemble, TAKEOVER + LOST_WRITES, EVERY_GUARANTEE),
    Topology(
        "zookeeper-read-only-mode",
        partial(ensemble, read_only=True),
        TAKEOVER + WRITES_REJECTED,
        EVERY_GUARANTEE,
    ),
    Topology(
        "zookeeper-balancer", partial(ensemble, balanced=True), TAKEOVER + FORGETTING + SLOW, EVERY_GUARANTEE
    ),
)
