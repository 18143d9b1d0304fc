"""Real API servers behind one address, with a shared etcd or each with its own etcd member, as kubeadm sets them up."""

import json
from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.engines.topologies.balancer import HOST, RoundRobin, balancer
from tests.engines.topologies.topology import FORGETTING, LOST_WRITES, SLOW, TAKEOVER, Servers, Topology
from tests.net.ports import free_addresses
from tests.servers.apiservers import ApiServers
from tests.servers.etcd import VERSION_NEWEST, etcd
from tests.servers.spaces import apart

MEMBERS = ("m0", "m1", "m2")


class OneApiServer(ApiServers):
    """On a port of its own, and with one address of etcd. Servers in the same directory share a certificate."""

    def __init__(self, directory, store, name, etcd_address):
        super().__init__(directory, store)
        self.clients = {name: self.clients["api0"]}
        self.address = self.clients[name]
        self._etcd_address = etcd_address

    def _options(self, _stores, host, port):
        return super()._options("http://{}:{}".format(*self._etcd_address), host, port)


class ControlPlane(Servers):
    """`old_url` reaches only the first API server. Once that has lost etcd, it still serves its stale cache."""

    def __init__(self, stack, directory, store, etcd_addresses):
        self.api = [
            stack.enter_context(OneApiServer(directory, store, f"api{number}", address).running())
            for number, address in enumerate(etcd_addresses)
        ]
        self.old = stack.enter_context(balancer(self.api[0].address))
        self.new = stack.enter_context(closing(RoundRobin([each.address for each in self.api])))
        self.balancers = [self.new]
        self.old_url, self.new_url = (
            self._url(directory / "old", self.old),
            self._url(directory / "new", self.new),
        )

    def reunite(self):
        self.old.server = self.api[-1].address

    def _unready(self, number):
        self.new.use([each.address for each in self.api if each is not self.api[number]])

    def _url(self, path, front):
        config = json.loads(self.api[0].kubeconfig(path).read_text())
        config["clusters"][0]["cluster"]["server"] = f"https://{front.host}"
        path.write_text(json.dumps(config))
        return f"kubernetes://default?kubeconfig={path}"


class SharedEtcd(ControlPlane):
    def __init__(self, stack, directory):
        store = stack.enter_context(etcd(directory, 1, version=VERSION_NEWEST))
        (address,) = store.clients.values()
        self.link = stack.enter_context(balancer(address))
        super().__init__(stack, directory, store, [self.link.address, address])

    def take_over(self):
        self.link.server = (HOST, free_addresses("closed")["closed"][1])
        self.link.forget()
        self._unready(0)


class StackedEtcd(ControlPlane):
    """The first API server uses etcd's leading member."""

    def __init__(self, stack, directory):
        self.spaces = stack.enter_context(apart(*MEMBERS))
        if not self.spaces.separate:
            pytest.skip("network namespaces need root and `ip`")
        self.store = stack.enter_context(etcd(directory, 3, version=VERSION_NEWEST, spaces=self.spaces))
        first = self.store.wait()
        self.members = sorted(MEMBERS, key=lambda name: name != first)
        super().__init__(stack, directory, self.store, [self.store.clients[name] for name in self.members])

    def take_over(self):
        self._partition(self.members[0], cut=True)
        self._unready(0)

    def stop_replicating(self):
        self._partition(self.members[1], cut=True)
        self._unready(1)

    def fail_over(self):
        self.store.kill(self.members[0])
        self._partition(self.members[1], cut=False)
        self._unready(0)

    def _partition(self, member, *, cut):
        for other in set(MEMBERS) - {member}:
            self.spaces.one_way(member, other, cut=cut)
            self.spaces.one_way(other, member, cut=cut)


def control_plane(kind, *, same_url=False):
    @contextmanager
    def start(directory):
        with ExitStack() as stack:
            servers = kind(stack, directory)
            if same_url:
                servers.old_url = servers.new_url
            yield servers

    return start


ALL = frozenset({"fenced", "survives_partition", "survives_failover"})
TOPOLOGIES = (
    Topology("kubernetes-shared-etcd", control_plane(SharedEtcd), TAKEOVER + SLOW, ALL, ttl_s=5.0),
    Topology("kubernetes-stacked-etcd", control_plane(StackedEtcd), TAKEOVER + LOST_WRITES, ALL, ttl_s=5.0),
    Topology("kubernetes-balancer", control_plane(SharedEtcd, same_url=True), FORGETTING, ALL, ttl_s=5.0),
)
