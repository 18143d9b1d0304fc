"""A Redis Cluster, by default of three nodes, between which slots are moved as `redis-cli --cluster reshard` does it."""

import time
from binascii import crc_hqx
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import cycle
from pathlib import Path
from typing import Final

from tests.net.ports import free_addresses
from tests.servers.redis import PRIMARY, Redis, redis
from tests.servers.sentinels import until

NODES: Final = ("a", "b", "c")
SLOTS: Final = 16384
DEFAULT_SLOT: Final = crc_hqx(b"incumbent", 0) % SLOTS
FORMING_TIMEOUT_S: Final = 30.0
KEYS_MAX: Final = 1000
MIGRATE_TIMEOUT_MS: Final = "2000"


class RedisCluster:
    """Its nodes by name. At first `a` has all slots, so that every other node sends clients on."""

    def __init__(self, nodes: dict[str, Redis], buses: dict[str, int]) -> None:
        """`buses`: the ports on which the nodes speak to each other."""
        self.nodes = nodes
        self._buses = buses
        self._ids = {name: node.ask("CLUSTER", "MYID").decode() for name, node in nodes.items()}

    def form(self, shards: Sequence[str] = "a") -> None:
        """`shards` are the nodes that get slots. The default namespace is on the first."""
        first = self.nodes["a"]
        begins = range(0, SLOTS, 4096)
        for owner, begin in zip(
            cycle(shards), sorted(begins, key=lambda at: at != DEFAULT_SLOT // 4096 * 4096)
        ):
            self.nodes[owner].ask("CLUSTER", "ADDSLOTS", *map(str, range(begin, begin + 4096)))
        # With equal epochs the nodes settle on an order later, and `a` could then take back a slot that has moved.
        for epoch, node in enumerate(self.nodes.values(), 1):
            node.ask("CLUSTER", "SET-CONFIG-EPOCH", str(epoch))
        host, port = first.addresses[PRIMARY]
        for node in self.nodes.values():
            if node is not first:
                node.ask("CLUSTER", "MEET", host, str(port), str(self._buses["a"]))
        self.wait()

    def wait(self) -> None:
        """Until every node knows all others, and who has the slots."""
        known = f"cluster_known_nodes:{len(self.nodes)}".encode()
        end = time.monotonic() + FORMING_TIMEOUT_S
        while not all(
            known in said and b"cluster_state:ok" in said
            for said in (node.ask("CLUSTER", "INFO") for node in self.nodes.values())
        ):
            if time.monotonic() > end:
                raise TimeoutError("the cluster does not form")
            time.sleep(0.05)

    def replicate(self, replica: str, primary: str) -> None:
        until(lambda: self.nodes[replica].ask("CLUSTER", "REPLICATE", self._ids[primary]))
        self.nodes[replica].catch_up(self.nodes[primary], PRIMARY)

    def isolate(self, name: str) -> None:
        """For a minute that node ignores all others, so it doesn't learn of a failover."""
        for other in self.nodes.keys() - {name}:
            self.nodes[name].ask("CLUSTER", "FORGET", self._ids[other])

    def url(self, name: str = "b", *more: str) -> str:
        hosts = ("{}:{}".format(*self.nodes[each].addresses[PRIMARY]) for each in (name, *more))
        return f"redis://{','.join(hosts)}/0"

    def begin_move(self, key: str, source: str, target: str) -> str:
        """The key's slot, which moves from now on: keys that are not at the source are asked for at the target."""
        slot = self.nodes[source].ask("CLUSTER", "KEYSLOT", key).decode()
        self.nodes[target].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", self._ids[source])
        self.nodes[source].ask("CLUSTER", "SETSLOT", slot, "MIGRATING", self._ids[target])
        return slot

    def keys(self, slot: str, name: str) -> list[str]:
        return [key.decode() for key in self.nodes[name].ask("CLUSTER", "GETKEYSINSLOT", slot, str(KEYS_MAX))]

    def move_keys(self, keys: list[str], source: str, target: str) -> None:
        host, port = self.nodes[target].addresses[PRIMARY]
        if keys:
            self.nodes[source].ask("MIGRATE", host, str(port), "", "0", MIGRATE_TIMEOUT_MS, "KEYS", *keys)

    def end_move(self, slot: str, target: str) -> None:
        for name in (target, *(name for name in self.nodes if name != target)):
            self.nodes[name].ask("CLUSTER", "SETSLOT", slot, "NODE", self._ids[target])


@contextmanager
def redis_cluster(
    directory: Path, *more: str, names: Sequence[str] = NODES, shards: Sequence[str] = "a"
) -> Iterator[RedisCluster]:
    """Running and formed; gone afterwards. `more`: options for every node."""
    with ExitStack() as running:
        nodes = {}
        # By default it is the client's port and 10,000, which an outgoing connection of any program may have.
        buses = {name: port for name, (_, port) in free_addresses(*names).items()}
        for name in names:
            (directory / name).mkdir()
            options = ("--cluster-enabled", "yes", "--cluster-port", str(buses[name]), *more)
            nodes[name] = running.enter_context(redis(directory / name, *options))
        cluster = RedisCluster(nodes, buses)
        cluster.form(shards)
        yield cluster
