"""A simulated world in the fast mode: event queue, network, disks, clients, candidates and predicates."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from incumbent.consensus.api import DurableRecord, Envelope, Membership, Message, ReplicaLimits, Role, Timing
from incumbent.consensus.protocols import protocol_named
from incumbent.errors import invariant
from incumbent.ids import DEFAULT_PROTOCOL, NodeId, RequestId, Term
from incumbent.kv.api import LEVEL
from incumbent.node.api import Applied, RequestResult
from incumbent.node.limits import Limits
from incumbent.node.node import Node
from incumbent.sim.clients import ClientCall, PendingRequests, Register, Retrier, SimulatedClient
from incumbent.sim.common_predicates import WorldPredicates
from incumbent.sim.earlier_release import as_before
from incumbent.sim.kernel import Kernel
from incumbent.sim.leases import LeaseCandidate, LeasePredicates
from incumbent.sim.network import MS, SimNetwork
from incumbent.sim.topology import Topology
from incumbent.sim.trace import RunTrace
from incumbent.sim.voter import SimVoter, VoterHost

HINT_DELAY_MAX_NS: Final = 2 * MS
"""How late other nodes learn that a process has closed its connections."""
HINT_SEEN: Final = 0.7
"""The share of other nodes that learn it at all."""
CLIENT_DELAY_MAX_NS: Final = 3 * MS
ANSWER_LOST: Final = 0.02
ASKS_A_LEADER: Final = 0.85
SESSIONS_TTL_NS: Final = 900 * MS
LEVEL_DELAY_NS: Final = 300 * MS
"""How soon a new leader writes to the log what all members can read, see voter/levels.py."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorldConfig:
    """What a world consists of, before any fault."""

    seed: int
    protocol: str = DEFAULT_PROTOCOL
    nodes: int = 5
    topology: Topology = Topology.LAN
    spares: int = 0  # processes that are not members yet
    witness: bool = False  # whether the last voter is a witness
    priorities: tuple[int, ...] = ()
    timing: Timing = Timing()
    limits: Limits = Limits()
    clients: int = 3
    retriers: int = 1
    candidates: int = 2
    client_drift_ppm: int = 0
    events_max: int = 200_000
    trace: bool = False


@dataclass(slots=True)
class Tally:
    """Counts of what happened."""

    notes: Counter[str] = field(default_factory=Counter)
    # from a leader's fault until the next leader serves
    failovers_ns: list[int] = field(default_factory=list)
    leaders: int = 0  # terms whose leader served
    changes: int = 0  # of the voters, as a leader put them into force


class SimWorld:
    def __init__(self, setting: WorldConfig) -> None:
        self.setting = setting
        self.kernel = Kernel(setting.seed, setting.events_max)
        self.names = [NodeId(f"n{number}") for number in range(1, setting.nodes + setting.spares + 1)]
        first = frozenset(self.names[: setting.nodes])
        witnesses = frozenset(self.names[setting.nodes - 1 : setting.nodes] if setting.witness else ())
        self.membership = Membership(first, witnesses=witnesses)
        self.network = SimNetwork(
            self.kernel.stream("network"), self.names, setting.topology, protocol_named(setting.protocol)
        )
        self.fsync_max_ns = 2 * MS
        self.outdated: set[NodeId] = set()  # nodes that use the message format of the version before
        self.corruption = 0.0  # the share of snapshot parts that are damaged on their way
        self.voters: dict[NodeId, SimVoter] = {}
        self.requests = PendingRequests()
        self.register = Register()
        self.elections = LeasePredicates(self.kernel)
        self.predicates = WorldPredicates(self.voters, self.membership, setting.protocol)
        self.tally = Tally()
        self.orders = 0  # of a state machine, that its replicas acknowledged
        self.trace = RunTrace(self.kernel) if setting.trace else None
        self._chance = self.kernel.stream("world").random
        self._leaderless_ns: tuple[NodeId, int] | None = None
        host = VoterHost(
            kernel=self.kernel,
            membership=self.membership,
            timing=setting.timing,
            limits=setting.limits,
            fsync_ns=self._fsync_ns,
            send=self._send,
            watcher=self,
            chance=self.kernel.stream("voters").random,
            protocol=setting.protocol,
        )
        for number, name in enumerate(self.names):
            priority = setting.priorities[number] if number < len(setting.priorities) else 0
            self.voters[name] = self.make_voter(number, name, host, priority)
        for voter in self.voters.values():
            voter.start()
        self.clients = [
            SimulatedClient(number, self.kernel, self.ask, self.register) for number in range(setting.clients)
        ]
        self.retriers = [Retrier(number, self.kernel, self.ask) for number in range(setting.retriers)]
        drift_ppm = setting.client_drift_ppm
        self.candidates = [
            LeaseCandidate(
                number,
                self.kernel,
                self.ask,
                self.elections,
                SESSIONS_TTL_NS,
                -drift_ppm if number % 2 else drift_ppm,
            )
            for number in range(1, setting.candidates + 1)
        ]

    def make_voter(self, number: int, name: NodeId, host: VoterHost, priority: int) -> SimVoter:
        return SimVoter(number, name, host, priority=priority)

    # --- what voters stand on ------------------------------------------------------------------------------------

    def _fsync_ns(self, voter: SimVoter) -> int:
        longest_ns = self.fsync_max_ns if voter.fsync_max_ns is None else voter.fsync_max_ns
        return 100_000 + voter.fsync_min_ns + int(self._chance() * (longest_ns - voter.fsync_min_ns))

    def _send(self, sender: SimVoter, envelope: Envelope) -> None:
        for predicate in self.predicates.sending:
            predicate.sending(sender, envelope)
        to, message = envelope
        receiver = self.voters.get(to)
        if receiver is None:
            return
        if self.outdated and (sender.me in self.outdated or to in self.outdated):
            message = as_before(message)
            if message is None:
                return
        if self.corruption and hasattr(message, "chunk") and self._chance() < self.corruption:
            message = msgspec.structs.replace(message, chunk=message.chunk[::-1])
        after, receive = self.kernel.after, receiver.receive
        carrying_ns = self.network.carrying_ns(sender.me, to, message, self.kernel.now_ns)
        delays_ns = self.network.delays_ns(sender.me, to)
        for delay_ns in delays_ns:
            after(carrying_ns + delay_ns, receive, sender.me, message)
        if self.trace is not None:
            self.trace.sent(sender, envelope, [carrying_ns + delay_ns for delay_ns in delays_ns])

    # --- clients -------------------------------------------------------------------------------------------------

    def ask(
        self,
        request: Callable[[RequestId], Callable[[Node, int], None]],
        then: Callable[[RequestResult], None],
    ) -> None:
        """Send a client's request to a voter, mostly to one that thinks it leads. The answer may be lost."""
        leading = self._leading() if self._chance() < ASKS_A_LEADER else []
        if leading:
            voter = leading[int(self._chance() * len(leading))]
        else:
            voter = self.voters[self.names[int(self._chance() * len(self.names))]]
        if self._chance() < ANSWER_LOST:
            then = _nobody
        delay_ns = int(self._chance() * CLIENT_DELAY_MAX_NS)
        self.kernel.after(delay_ns, voter.ask, request(self.requests.open(then)))

    # --- what is done to voters ----------------------------------------------------------------------------------

    def may_lose(self, voter: SimVoter) -> bool:
        """Whether enough others stay if this voter's disk is damaged for good."""
        gone = sum(one.gone for one in self.voters.values())
        return 2 * (gone + 1) < self.setting.nodes and not voter.gone and not self.setting.witness

    def running(self) -> list[SimVoter]:
        return [voter for voter in self.voters.values() if voter.node is not None]

    def _leading(self) -> list[SimVoter]:
        """All voters that think they lead. A deposed leader may not know it yet."""
        return [
            voter
            for voter in self.voters.values()
            if voter.summary is not None and voter.summary.role is Role.LEADER and voter.node is not None
        ]

    def leader(self) -> SimVoter | None:
        """The leader of the highest term."""
        return max(self._leading(), key=_term_of, default=None)

    def crash(self, voter: SimVoter) -> None:
        """Kill the process. Its connections close, and some of the others notice."""
        self.leader_fails(voter)
        voter.crash()
        for other in self.running():
            if self._chance() < HINT_SEEN:
                self.hint(other, voter.me)

    def hint(self, voter: SimVoter, lost: NodeId) -> None:
        """Tell `voter` that `lost` closed its connections, whether it did or not."""
        delay_ns = int(self._chance() * HINT_DELAY_MAX_NS)
        self.kernel.after(delay_ns, voter.ask, lambda node, now_ns: node.peer_lost(lost, now_ns))

    def leader_fails(self, voter: SimVoter) -> None:
        """From now on this voter cannot lead. If it did, the time until the next leader is measured."""
        summary = voter.summary
        if summary is not None and summary.role is Role.LEADER and self._leaderless_ns is None:
            self._leaderless_ns = (voter.me, self.kernel.now_ns)

    def others(self, one: NodeId) -> list[NodeId]:
        return [name for name in self.names if name != one]

    def run_for(self, duration_ns: int) -> None:
        self.kernel.run_until(self.kernel.now_ns + duration_ns)

    # --- everyone who watches ------------------------------------------------------------------------------------

    def started(self, voter: SimVoter) -> None:
        summary = voter.summary
        assert summary is not None
        for predicate in self.predicates.started:
            predicate.started(voter, summary)
        if self.trace is not None:
            self.trace.started(voter)

    def crashed(self, voter: SimVoter) -> None:
        if self.trace is not None:
            self.trace.crashed(voter)

    def stepped(self, voter: SimVoter, cause: Message | None) -> None:
        node, before = voter.node, voter.summary
        assert node is not None
        assert before is not None
        now = node.invariants()
        if now != before:
            voter.summary = now
            for predicate in self.predicates.changed:
                predicate.changed(voter, before, now, cause)
            if now.role is Role.LEADER and now.membership.voters != before.membership.voters:
                self.tally.changes += 1
        kernel = self.kernel
        kernel.mix(kernel.now_ns ^ (voter.number << 48) ^ (now.last_index << 24) ^ now.commit)

    def sending(self, voter: SimVoter, envelope: Envelope) -> None: ...

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        for predicate in self.predicates.durable:
            predicate.durable(voter, record)
        if self.trace is not None:
            self.trace.durable(voter, record)

    def advanced(self, voter: SimVoter, applied: Applied) -> None:
        before = voter.summary
        self.stepped(voter, None)
        now = voter.summary
        assert before is not None
        assert now is not None
        if now.applied > before.applied:
            for predicate in self.predicates.applied:
                predicate.applied(voter, before.applied + 1, now.applied)
            if applied.changes:
                self.elections.applied(applied.changes)
        if applied.committed:
            for predicate in self.predicates.delivered:
                predicate.delivered(voter, applied.committed)
        if applied.notes:
            notes = self.tally.notes
            for note in applied.notes:
                notes[note.code] += 1
        if applied.leadership is not None and applied.leadership.serving:
            self._serves(voter, applied.leadership.term)
            self.kernel.after(LEVEL_DELAY_NS, voter.ask, lambda node, now_ns: node.raise_level(LEVEL, now_ns))
        if self.trace is not None:
            self.trace.advanced(voter, before, applied)
        if (report := applied.digest) is not None:
            self.ask(lambda number: lambda node, now_ns: node.submit(number, report, now_ns), _nobody)
        self.answered(voter, applied.outcomes)

    def answered(self, voter: SimVoter, outcomes: Sequence[tuple[RequestId, RequestResult]]) -> None:
        """Give results to the clients that wait for them."""
        if self.trace is not None:
            self.trace.answered(voter, outcomes)
        for request, outcome in outcomes:
            self.requests.ended(request, outcome)

    def _serves(self, voter: SimVoter, term: Term) -> None:
        for predicate in self.predicates.serves:
            predicate.serves(voter, term)
        self.tally.leaders += 1
        if self._leaderless_ns is not None and self._leaderless_ns[0] != voter.me:
            self.tally.failovers_ns.append(self.kernel.now_ns - self._leaderless_ns[1])
        self._leaderless_ns = None

    def calls(self) -> list[ClientCall]:
        """All calls of all clients."""
        return [call for client in self.clients for call in client.calls]

    # --- at the end ----------------------------------------------------------------------------------------------

    def stop_clients(self) -> None:
        asking: Sequence[SimulatedClient | Retrier | LeaseCandidate] = (
            *self.clients,
            *self.retriers,
            *self.candidates,
        )
        for one in asking:
            one.over = True

    def demand_more(self) -> None:
        """Further demands after everything is healed and all voters have all entries."""

    def close(self) -> None:
        """The end of the world: release what it holds."""

    def at_rest(self) -> None:
        """Checks that are too slow to run after every step."""
        for voter in self.running():
            node = voter.node
            assert node is not None
            node.invariants_at_rest()
        self._machines_agree()

    def _machines_agree(self) -> None:
        states: dict[int, tuple[NodeId, bytes]] = {}
        for voter in self.running():
            node, summary = voter.node, voter.summary
            assert node is not None
            assert summary is not None
            if voter.me in summary.membership.witnesses:
                continue
            mine = (voter.me, node.machine.snapshot())
            first = states.setdefault(summary.applied, mine)
            invariant(
                first[1] == mine[1], "sm_safety: equal logs, unequal machines", both=(first[0], voter.me)
            )


def _term_of(voter: SimVoter) -> int:
    return 0 if voter.summary is None else voter.summary.term


def _nobody(_: RequestResult) -> None:
    """The answer is lost."""


def small_limits(snapshot_entries: int, chunk_bytes: int, tail: int) -> Limits:
    """Such small limits that even a short run reaches them."""
    return Limits(
        snapshot_entries=snapshot_entries,
        replica=ReplicaLimits(
            append_entries_max=8,
            in_flight_appends_max=4,
            snapshot_chunk_bytes=chunk_bytes,
            compaction_tail=tail,
        ),
    )
