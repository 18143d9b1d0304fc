"""A world of the whole mode: the faults, clients and predicates of the fast mode, around the real code."""

import logging
from collections.abc import Sequence
from dataclasses import replace
from random import Random
from typing import Final

from incumbent.check.history import HistoryEventKind
from incumbent.check.leadership import ElectionFault, ElectionVerdict, judge
from incumbent.check.progress import progress_bound_ns
from incumbent.consensus.api import Message
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.errors import invariant
from incumbent.ids import NodeId, RequestId
from incumbent.leadership.core.lease import RELEASE_DELAY_S
from incumbent.node.api import RequestResult
from incumbent.sim.network import MS
from incumbent.sim.topology import Topology
from incumbent.sim.voter import SimVoter, VoterHost
from incumbent.sim.whole.candidate import WRITE_DELAY_MAX_NS, SimResource, WholeCandidate
from incumbent.sim.whole.cut_links import demand_work_behind_cut_links
from incumbent.sim.whole.link import SimLink
from incumbent.sim.whole.voter import WholeVoter
from incumbent.sim.world import SimWorld, WorldConfig

CANDIDATES: Final = 3
TTL_S: Final = 0.4
TTL_ACROSS_REGIONS_S: Final = 1.6
"""A term starts only if the engine responds within TTL/3."""
CUT_LINKS_TTL_FACTOR: Final = 4
"""A real client needs a quarter of a second to notice a link that drops packets, and an election may coincide with that."""
LEADER_WITHIN_NS: Final = 15_000 * MS
"""After healing, a candidate must be elected through the leadership API, and write, within this time."""
RETRIES_S: Final = 4.0
"""For the progress rule. Less than is promised, because a simulated request fails after 0.4 s."""
FAST_NS: Final = 5 * MS
"""With slower links or disks, a term with this short TTL may not start, so the engine counts as unreachable."""


_SILENCE: Final = logging.NullHandler()


class WholeWorld(SimWorld):
    def __init__(self, setting: WorldConfig) -> None:
        self._ttl_s = TTL_ACROSS_REGIONS_S if setting.topology is Topology.THREE_REGIONS else TTL_S
        self._reachable = False
        self._short_lived = False
        self.whole: dict[NodeId, WholeVoter] = {}
        # faults are on purpose here, so the log would be full of errors
        logging.getLogger("incumbent").addHandler(_SILENCE)
        super().__init__(replace(setting, candidates=0))
        self.resource = SimResource(self.kernel)
        self._fenced = setting.seed % 2 == 0
        self.resource.note(HistoryEventKind.OUTAGE)  # until the voters have a leader
        self.progress_within_ns = progress_bound_ns(
            self._ttl_s, 0.0 if self._fenced else RELEASE_DELAY_S, RETRIES_S
        )
        self._lives = 0
        for voter in list(self.whole.values())[:CANDIDATES]:
            voter.on_start = self._stand
            self._stand(voter)

    def make_voter(self, number: int, name: NodeId, host: VoterHost, priority: int) -> SimVoter:
        voter = self.whole[name] = WholeVoter(
            number, name, host, priority=priority, answer=self.requests.ended
        )
        return voter

    def answered(self, voter: SimVoter, outcomes: Sequence[tuple[RequestId, RequestResult]]) -> None:
        """The driver has given the result to the client already."""

    def crashed(self, voter: SimVoter) -> None:
        super().crashed(voter)
        self.resource.note(HistoryEventKind.KILLED, process=self._name(voter))

    def stepped(self, voter: SimVoter, cause: Message | None) -> None:
        super().stepped(voter, cause)
        if self._reachable != self._is_reachable():
            self._reachable = not self._reachable
            self.resource.note(HistoryEventKind.RECOVERED if self._reachable else HistoryEventKind.OUTAGE)

    def _is_reachable(self) -> bool:
        """Whether the progress rule applies. It does while a minority of the voters is down.

        Any cut link exempts these candidates, because they share their voters' hosts. `cut_links` covers other clients.
        """
        network = self.network
        if network.cut or network.loss or max(network.delay_span_ns, self.fsync_max_ns) > FAST_NS:
            return False
        disturbed = any(voter.paused or voter.fsync_max_ns is not None for voter in self.voters.values())
        return not disturbed and self.leader() is not None

    def _name(self, voter: SimVoter) -> str:
        return f"{voter.me}/{voter.lives}"

    def _stand(self, voter: WholeVoter) -> None:
        """Start the application in the voter's process."""
        link = SimLink(voter, self.whole, self.kernel, self.network)
        addresses: dict[str, tuple[str, int]] = {
            name: ("127.0.0.1", 7000 + each.number) for name, each in self.whole.items()
        }
        engine = ClusterEngine(link, cluster="sim", voters=lambda: addresses)
        random = Random(f"{self.kernel.seed}/{self._name(voter)}")
        assert voter.process is not None
        voter.process.spawn(self.application(voter, engine, random))
        self.kernel.after(0, voter.process.run)

    async def application(self, voter: WholeVoter, engine: ClusterEngine, random: Random) -> None:
        """What runs in the voter's process until that ends."""
        candidate = WholeCandidate(voter, self._name(voter), engine, self.resource, self.kernel, random)
        run = candidate.run_short_lived if self._short_lived else candidate.run
        await run(ttl_s=self._ttl_s, fenced=self._fenced)

    def demand_more(self) -> None:
        _demand_a_leader(self)
        self._replace_with_short_lived()
        _demand_a_leader(self)
        _judge(self)
        demand_work_behind_cut_links(self, self.whole, CUT_LINKS_TTL_FACTOR * self._ttl_s)

    def _replace_with_short_lived(self) -> None:
        """Crash every candidate's host, which leaves a dead holder and a dead queue behind."""
        self._short_lived = True
        for voter in list(self.whole.values())[:CANDIDATES]:
            if voter.node is not None:
                self.crash(voter)
                voter.start()
        self.run_for(WRITE_DELAY_MAX_NS)  # the dead holder's last writes are not the new clients' work

    def close(self) -> None:
        for voter in self.whole.values():
            if voter.process is not None:
                voter.process.kill()


def _demand_a_leader(world: WholeWorld) -> None:
    until_ns = world.kernel.now_ns + LEADER_WITHIN_NS
    before = world.resource.accepted
    while world.resource.accepted == before:
        invariant(
            world.kernel.now_ns < until_ns,
            "liveness: no candidate is elected after healing, or it cannot write",
        )
        world.run_for(100 * MS)


def _judge(world: WholeWorld) -> None:
    """Work is done in time, tokens rise, and stale writes are refused.
    While clocks keep their limit, no two leaderships overlap."""
    found = judge(world.resource.history, progress_within_ns=world.progress_within_ns)
    beyond_bound = (
        {ElectionFault.OVERLAP, ElectionFault.ACTED_OUTSIDE_TERM} if not world.elections.lawful else set()
    )
    findings = [finding for finding in found.findings if finding.fault not in beyond_bound]
    invariant(not findings, f"leadership: {[finding.explanation for finding in findings[:3]]}")
    invariant(found.verdict is not ElectionVerdict.UNKNOWN, f"leadership: nothing can be said: {found.gaps}")
    world.elections.leaderships = len(found.leaderships)
