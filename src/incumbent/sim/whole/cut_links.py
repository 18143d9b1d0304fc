"""Checks that terms last and work continues while clients cannot reach the leader of a healthy cluster.

The links are never repaired. The seed decides whether they drop or reject packets, and whether the clients lose only
the leader or all voters but one follower. In some runs, the leadership moves meanwhile.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from contextlib import closing
from typing import Any, Final

from incumbent.errors import IncumbentError, invariant
from incumbent.ids import NodeId
from incumbent.leadership.connect import Cluster
from incumbent.leadership.term import Term
from incumbent.sim.network import MS
from incumbent.sim.whole.process import NS
from incumbent.sim.whole.remote import RemoteClients
from incumbent.sim.whole.voter import WholeVoter
from incumbent.sim.world import SimWorld

HOLDER: Final = NodeId("holder")
WORKER: Final = NodeId("worker")
NEWCOMER: Final = NodeId("newcomer")
HOSTS: Final = (HOLDER, WORKER, NEWCOMER)
SHARE_OF_SEEDS: Final = 0.125
"""The check takes longer than the rest of a run."""
EVENTS_MAX: Final = 60_000
STEP_NS: Final = 100 * MS
WITHIN_TTLS: Final = 10
"""The time allowed for each demand. A command that was lost with its link is repeated only after 3 s."""
LASTS_TTLS: Final = 1.25
"""The shortest duration of the fault."""
TURNS: Final = 2
"""How often each worker must acquire and release the shared lock during the fault."""
WORK_TTLS: Final = 0.2


def demand_work_behind_cut_links(world: SimWorld, voters: Mapping[NodeId, WholeVoter], ttl_s: float) -> None:
    """Call this after all other faults have ended."""
    random = world.kernel.stream("cut links")
    if random.random() >= SHARE_OF_SEEDS:
        return
    world.kernel.events_max += EVENTS_MAX
    running = {name: voter for name, voter in voters.items() if voter.driver is not None}
    with closing(RemoteClients(world, running, HOSTS, rejects=random.random() < 0.5)) as clients:
        work = _Workload(world, clients, ttl_s)
        work.start(HOLDER, work.hold)
        work.start(WORKER, work.take_turns)
        work.demand(lambda: work.term is not None and work.turns[WORKER] > 0, "remote clients get no lock")
        world.run_for(round(random.random() * ttl_s * NS))
        work.demand(lambda: world.leader() is not None, "the voters have no leader")

        leader = world.leader()
        assert leader is not None
        assert leader.summary is not None
        followers = sorted(leader.summary.membership.voters & running.keys() - {leader.me})
        if not followers:
            return
        lost = [leader.me]
        if random.random() < 0.5:
            kept = random.choice(followers)
            lost = [name for name in running if name != kept]
        clients.network.cut_links([(host, voter) for host in HOSTS for voter in lost])
        clients.network.cut_links([(voter, host) for host in HOSTS for voter in lost])

        work.start(NEWCOMER, work.take_turns)
        work.demand_turns()
        if random.random() < 0.5:
            heir = random.choice(followers)
            request = world.requests.open(lambda _: None)
            leader.ask(lambda node, now_ns: node.transfer(request, heir, now_ns))
            work.demand_turns()


class _Workload:
    """A holder that keeps one lock, and workers that share another."""

    def __init__(self, world: SimWorld, clients: RemoteClients, ttl_s: float) -> None:
        self.term: Term | None = None  # the holder's
        self.turns = Counter[NodeId]()
        self._world = world
        self._clients = clients
        self._ttl_s = ttl_s
        self._is_lost = False

    def start(self, host: NodeId, program: Callable[[NodeId, Cluster], Coroutine[Any, Any, None]]) -> None:
        async def run() -> None:
            async with self._clients.connect(host, self._ttl_s) as cluster:
                await program(host, cluster)

        self._clients.processes[host].spawn(run())
        self._clients.processes[host].run()

    def demand(self, condition: Callable[[], bool], failure: str) -> None:
        until_ns = self._world.kernel.now_ns + round(WITHIN_TTLS * self._ttl_s * NS)
        while not condition():
            invariant(self._world.kernel.now_ns < until_ns, f"liveness: {failure}")
            self._world.run_for(STEP_NS)
            invariant(not self._is_lost, "liveness: a holder that reaches a working voter lost its term")

    def demand_turns(self) -> None:
        """Both workers acquire and release, and enough time passes for a lease to expire."""
        kernel = self._world.kernel
        until_ns = kernel.now_ns + round(LASTS_TTLS * self._ttl_s * NS)
        self.turns.clear()
        self.demand(
            lambda: min(self.turns[WORKER], self.turns[NEWCOMER]) >= TURNS and kernel.now_ns >= until_ns,
            "clients that reach a follower cannot acquire and release",
        )

    async def hold(self, host: NodeId, cluster: Cluster) -> None:
        try:
            async with cluster.election("held", candidate=host, fenced=True).campaign() as self.term:
                await asyncio.Event().wait()
        except IncumbentError:
            self._is_lost = True

    async def take_turns(self, host: NodeId, cluster: Cluster) -> None:
        election = cluster.election("shared", candidate=host, fenced=True)
        while True:
            try:
                async with election.campaign():
                    await asyncio.sleep(WORK_TTLS * self._ttl_s)
            except IncumbentError:
                self._is_lost = True
                return
            self.turns[host] += 1
