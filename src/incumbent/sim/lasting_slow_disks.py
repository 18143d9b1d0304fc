"""Demand progress while disks stay slow.

The faults of chaos.py are short, and progress is demanded only after they have healed. That cannot show a cluster that stops for
as long as a fault lasts. So some runs end with these steps, each of which lasts until its demand is met.
"""

from collections.abc import Callable, Iterable
from random import Random
from typing import Final

from incumbent.consensus.quorum import reached
from incumbent.errors import invariant
from incumbent.ids import LeaseId, RequestId
from incumbent.kv.api import KvResultCode, LeaseGrant, PutKey, Range
from incumbent.node.api import RequestDone, RequestResult
from incumbent.node.node import Node
from incumbent.sim.network import MS
from incumbent.sim.voter import SimVoter
from incumbent.sim.world import SimWorld

SHARE_OF_RUNS: Final = 0.25
SLOWNESS: Final = (1.2, 3.4, 6.7)
"""How many minimum election timeouts a write takes. With the default timeout, these are 0.36, 1 and 2 s."""
WRITES_MAX: Final = 30
"""A demand must be met within this many slow writes. An election with a split vote, and then a request, take about half of that."""
QUICK_TIMEOUTS_MAX: Final = 6
"""On healthy disks, a failover must take fewer of the longest election timeouts."""
EVENTS_PER_VOTER: Final = 100_000
"""Added to the run's budget of events."""
LEASE: Final = LeaseId(1 << 60)
LEASE_TTL_NS: Final = 3_600_000 * MS

Request = Callable[[Node, RequestId, int], None]


def _grant(node: Node, request: RequestId, now_ns: int) -> None:
    node.submit(request, LeaseGrant(LEASE, LEASE_TTL_NS), now_ns)


def _renew(node: Node, request: RequestId, now_ns: int) -> None:
    node.renew(request, LEASE, now_ns)


def _write(node: Node, request: RequestId, now_ns: int) -> None:
    node.submit(request, PutKey(b"slow", b""), now_ns)


def _claim(node: Node, request: RequestId, now_ns: int) -> None:
    node.read(request, Range(b"slow"), now_ns, lease=LEASE)


class LastingSlowDisks:
    """Runs on a healed world, in which every voter has all entries."""

    def __init__(self, world: SimWorld, random: Random) -> None:
        timing = world.setting.timing
        self._world = world
        self._random = random
        self._write_ns = int(random.choice(SLOWNESS) * timing.election_timeout_min_ns)
        timeout_ns = max(timing.election_timeout_max_ns, 2 * timing.adaptive_max_ns)
        self._quick_ns = QUICK_TIMEOUTS_MAX * timeout_ns
        self._slow_ns = WRITES_MAX * self._write_ns + self._quick_ns
        self._step_ns = timing.election_timeout_min_ns

    def run(self) -> None:
        """Raises InvariantViolated if a demand is not met."""
        world = self._world
        world.kernel.events_max += EVENTS_PER_VOTER * len(world.voters)
        failovers_ns = list(world.tally.failovers_ns)
        self._demand(_grant, self._slow_ns, "no session opens on healthy disks")
        self._all_are_slow()
        self._the_leader_dies()
        self._only_the_leader_is_slow()
        self._all_have_recovered()
        world.tally.failovers_ns = failovers_ns  # the reported times are those of the run's plan

    def _all_are_slow(self) -> None:
        world = self._world
        leaders = world.tally.leaders
        self._slow_down(world.voters.values())
        self._demand_work("while all disks are slow")
        if len(set(world.setting.priorities)) <= 1:  # otherwise the leader may hand over
            invariant(world.tally.leaders == leaders, "liveness: equally slow disks cause an election")

    def _the_leader_dies(self) -> None:
        """Some disks have recovered by then, so that quick candidates need slow votes."""
        world = self._world
        leader = self._leader()
        if not self._is_replaceable(leader):
            return
        recovered = self._random.randrange(len(world.voters))
        self._mend(self._random.sample(list(world.voters.values()), recovered))
        world.crash(leader)
        self._demand_work("after the leader's death on slow disks")
        if leader.node is None:  # a restart that an earlier fault scheduled may have come first
            leader.start()

    def _only_the_leader_is_slow(self) -> None:
        world = self._world
        self._slow_down(world.voters.values())
        self._demand_work("while all disks are slow again")
        leader = self._leader()
        timing = world.setting.timing
        may_be_in_time = self._write_ns <= max(timing.election_timeout_max_ns, timing.adaptive_max_ns)
        if may_be_in_time or not self._is_replaceable(leader):
            return
        self._mend(voter for voter in world.voters.values() if voter is not leader)
        self._wait_until(
            lambda: world.leader() not in (leader, None),
            self._slow_ns,
            "a leader whose disk alone is slow stays",
        )
        self._demand_work("while one disk is slow")

    def _all_have_recovered(self) -> None:
        world = self._world
        self._mend(world.voters.values())
        self._demand_work("after the disks have recovered")
        world.run_for(2 * self._write_ns)  # the last slow writes end
        leader = self._leader()
        if not self._is_replaceable(leader):
            return
        leader.pause()
        self._demand(_write, self._quick_ns, "failovers stay slow after the disks have recovered")
        leader.resume()

    def _slow_down(self, voters: Iterable[SimVoter]) -> None:
        for voter in voters:
            voter.fsync_min_ns = self._write_ns * 3 // 4
            voter.fsync_max_ns = self._write_ns

    def _mend(self, voters: Iterable[SimVoter]) -> None:
        for voter in voters:
            voter.fsync_min_ns = 0
            voter.fsync_max_ns = None

    def _leader(self) -> SimVoter:
        self._wait_until(lambda: self._world.leader() is not None, self._slow_ns, "no leader is elected")
        leader = self._world.leader()
        assert leader is not None
        return leader

    def _is_replaceable(self, leader: SimVoter) -> bool:
        """Whether the other running voters are a majority. With a witness, they may lack entries that the leader has."""
        assert leader.summary is not None
        membership = leader.summary.membership
        running = {voter.me: 1 for voter in self._world.running() if voter is not leader}
        return not membership.witnesses and reached(membership, running) == 1

    def _demand_work(self, when: str) -> None:
        """What a lock needs."""
        self._demand(_write, self._slow_ns, f"no write succeeds {when}")
        self._demand(_claim, self._slow_ns, f"no claim succeeds {when}")
        self._demand(_renew, self._slow_ns, f"no renewal succeeds {when}")

    def _demand(self, request: Request, within_ns: int, otherwise: str) -> None:
        """Send `request` to the leader again and again, until it has succeeded once."""
        results: list[RequestResult] = []

        def has_succeeded() -> bool:
            if any(_is_success(result) for result in results):
                return True
            leader = self._world.leader()
            if leader is not None:
                number = self._world.requests.open(results.append)
                leader.ask(lambda node, now_ns: request(node, number, now_ns))
            return False

        self._wait_until(has_succeeded, within_ns, otherwise)

    def _wait_until(self, is_met: Callable[[], bool], within_ns: int, otherwise: str) -> None:
        kernel = self._world.kernel
        until_ns = kernel.now_ns + within_ns
        while not is_met():
            invariant(kernel.now_ns < until_ns, f"liveness: {otherwise}", write_ms=self._write_ns // MS)
            self._world.run_for(self._step_ns)


def _is_success(result: RequestResult) -> bool:
    return isinstance(result, RequestDone) and result.result.code is KvResultCode.OK
