"""Three voters of the built-in cluster, each behind a balancer that clients and the other voters go through."""

from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace

from incumbent.net.framing import LENGTH_BYTES
from incumbent.voter.transport.frames import decode_frame
from tests.engines.topologies.balancer import Balancer
from tests.engines.topologies.topology import (
    FORGETTING,
    LOST_WRITES,
    RETIREMENT,
    SLOW,
    TAKEOVER,
    Servers,
    Topology,
)
from tests.voter.processes import processes

NAMES = "abc"
OLD_SECRET = "the-secret-of-the-old-client"
ELECTION_MS = "1000"
"""Longer than the default, so that a busy machine causes no election."""


class Gate(Balancer):
    """Tells callers apart by their hello. A client learns every voter's address, so a URL can't confine it."""

    def __init__(self, server):
        self._callers = {}  # by the connection's first writer: a voter's name, OLD_SECRET, or "" for other clients
        self._blocked = set()
        super().__init__(server)

    def block(self, *callers):
        """Their open connections go silent, and new ones are closed. All other callers pass."""
        self.forget_callers(callers)
        self._blocked = set(callers)

    def forget_callers(self, callers, which=slice(None)):
        async def forget():
            chosen = [each for each in self._connections if self._callers.get(each[0]) in callers][which]
            for each in chosen:
                self._connections.remove(each)
            self._forgotten += chosen
            return len(chosen)

        return self._run(forget())

    def _delay_s(self, client):
        return self.delay_s if self._callers.get(client) == OLD_SECRET else 0

    async def _serve(self, reader, writer):
        async def read(size):
            data = await reader.read(size)
            if data and writer not in self._callers:
                self._callers[writer] = decode_frame(data[LENGTH_BYTES:]).node
            elif OLD_SECRET.encode() in data:  # in a client's second hello, before its first call
                self._callers[writer] = OLD_SECRET
            return b"" if self._callers.get(writer) in self._blocked else data

        await super()._serve(SimpleNamespace(read=read), writer)


class ClientsOnly:
    """A view of a gate that never forgets a connection between voters."""

    def __init__(self, gate):
        self._gate = gate

    def forget(self, which=slice(None)):
        return self._gate.forget_callers(("", OLD_SECRET), which)


class Voters(Servers):
    def __init__(self, voters, gates, directory):
        self.voters, self.gates = voters, gates
        self.first = voters.leader(NAMES)
        self.others = [name for name in NAMES if name != self.first]
        secret = directory / "secret"
        secret.write_text(OLD_SECRET)
        secret.chmod(0o600)
        self.old_url = f"cluster://{gates[self.first].host}?secret_file={secret}"
        self.new_url = f"cluster://{','.join(gate.host for gate in gates.values())}"
        self._confined = False
        self._cut_off = None

    def confine(self):
        self._confined = True
        self._set_gates()

    def take_over(self):
        self._cut_off = self.first
        self._set_gates()

    def retire(self):
        self.voters.ask("remove", self.first, of=self.others[0])

    def stop_replicating(self):
        self._cut_off = self.others[0]
        self._set_gates()

    def fail_over(self):
        self.voters.kill(self.first)
        self._cut_off = None
        self._set_gates()

    def slow_down(self, delay_s):
        for gate in self.gates.values():
            gate.delay_s = delay_s

    def reunite(self):
        self._confined = False
        self._set_gates()

    def _set_gates(self):
        for name, gate in self.gates.items():
            peers = NAMES if name == self._cut_off else self._cut_off or ""
            gate.block(*peers, *([OLD_SECRET] if self._confined and name != self.first else []))


def voters(prepare):
    @contextmanager
    def start(directory):
        with processes(directory, NAMES) as nodes, ExitStack() as stack:
            gates = {name: stack.enter_context(closing(Gate(nodes.addresses[name]))) for name in NAMES}
            peers = ",".join(f"{name}={gate.host}" for name, gate in gates.items())
            for name, gate in gates.items():
                nodes.start(name, peers=peers, advertise=gate.host, **{"election-ms": ELECTION_MS})
            servers = Voters(nodes, gates, directory)
            prepare(servers)
            yield servers

    return start


def forget_clients(servers):
    servers.balancers = [ClientsOnly(gate) for gate in servers.gates.values()]


def forget_everyone(servers):
    servers.balancers = list(servers.gates.values())


ALL = frozenset({"fenced", "survives_partition", "survives_failover"})
TOPOLOGIES = (
    Topology(
        "cluster-three-voters", voters(Voters.confine), TAKEOVER + RETIREMENT + LOST_WRITES, ALL, ttl_s=5.0
    ),
    Topology(
        "cluster-clients-behind-balancers", voters(forget_clients), FORGETTING + SLOW, ALL, response_s_max=1.0
    ),
    Topology("cluster-voters-behind-balancers", voters(forget_everyone), FORGETTING, ALL, ttl_s=5.0),
)
