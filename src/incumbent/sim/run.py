"""Run one seed: first with faults, then without. After that the cluster must make progress."""

from dataclasses import dataclass, field
from random import Random
from typing import Final

from incumbent.errors import InvariantViolated, invariant
from incumbent.kv.api import PutKey, Query, Range
from incumbent.node.api import RequestDone, RequestResult
from incumbent.sim.chaos import Chaos, choose, setting
from incumbent.sim.histories import check_linearizable
from incumbent.sim.kernel import START_NS
from incumbent.sim.lasting_slow_disks import SHARE_OF_RUNS, LastingSlowDisks
from incumbent.sim.network import MS
from incumbent.sim.plans import PLANS
from incumbent.sim.run_config import Gear, RunConfig
from incumbent.sim.world import SimWorld
lazy from incumbent.sim.whole.standby import StandbyWorld
lazy from incumbent.sim.whole.world import WholeWorld

LIVENESS_TIMEOUTS_MAX: Final = 40
"""After healing, a new write must be done, and all voters must have all entries, within this many of the longest election
timeouts."""
HEALING_EVENTS_PER_VOTER: Final = 12_000
"""And within this many events for each voter."""
ASK_AGAIN_NS: Final = 50 * MS


@dataclass(frozen=True, slots=True, kw_only=True)
class RunReport:
    """What happened in one run. A failed predicate raises an error instead."""

    config: RunConfig
    events: int
    simulated_ms: int
    committed: int
    acknowledged: int
    reads: int
    retried: int
    leaderships: int  # of candidates with leases
    leaders: int  # terms with a leader
    changes: int  # of the voters
    orders: int  # that replicas of a state machine acknowledged
    judged: int  # operations that the linearizability checker looked at
    faults: dict[str, int] = field(default_factory=dict)
    notes: dict[str, int] = field(default_factory=dict)
    failovers_ms: tuple[int, ...] = ()
    digest: str = ""  # always the same for the same configuration


def build(config: RunConfig, *, trace: bool = False) -> tuple[SimWorld, Chaos]:
    """The world at the beginning of a run."""
    random = Random(f"{config.seed}/kinds")
    kinds = choose(random, config.plan, config.nodes)
    made = setting(
        config.seed,
        protocol=config.protocol,
        nodes=config.nodes,
        topology=config.topology,
        kinds=kinds,
        trace=trace,
        events_max=config.events + HEALING_EVENTS_PER_VOTER * config.nodes,
    )
    world = kind_of_world(config.gear)(made)
    return world, Chaos(world, kinds, config.skipped)


def kind_of_world(gear: Gear) -> type[SimWorld]:
    """Loads what only this gear needs."""
    if gear is Gear.FAST:
        return SimWorld
    if gear is Gear.WHOLE:
        return WholeWorld
    return StandbyWorld


def run(config: RunConfig, *, trace: bool = False) -> RunReport:
    """Run the configured number of events with faults, then heal everything and demand progress. Some runs then demand it
    while disks stay slow.

    Raises InvariantViolated when a predicate fails or there is no progress. The notes of the error have the command that
    repeats the run and, with `trace`, the end of the trace.
    """
    world, chaos = build(config, trace=trace)
    try:
        world.kernel.run_events(config.events)
        world.at_rest()
        chaos.stop()
        _demand_progress(world)
        _demand_progress_on_slow_disks(config, world)
        world.demand_more()
        check_linearizable(world.calls())
    except Exception as error:
        if world.trace is not None:
            error.add_note("\n".join(world.trace.lines))
        error.add_note(f"replay: {config.command()}")
        raise
    finally:
        world.close()
    return _report_of(config, world, chaos)


def _report_of(config: RunConfig, world: SimWorld, chaos: Chaos) -> RunReport:
    return RunReport(
        config=config,
        events=world.kernel.events,
        simulated_ms=(world.kernel.now_ns - START_NS) // MS,
        committed=len(world.predicates.same.entries),
        acknowledged=world.register.acknowledged,
        reads=world.register.reads,
        retried=sum(one.done for one in world.retriers),
        leaderships=world.elections.leaderships,
        leaders=world.tally.leaders,
        changes=world.tally.changes,
        orders=world.orders,
        judged=len(world.calls()),
        faults=dict(chaos.counts),
        notes=dict(world.tally.notes),
        failovers_ms=tuple(ns // MS for ns in world.tally.failovers_ns),
        digest=f"{world.kernel.digest:016x}",
    )


def _demand_progress(world: SimWorld) -> None:
    """A new write and a new read are done, every member applies all acknowledged entries, no change of members stays incomplete,
    and every request gets its result."""
    world.stop_clients()
    timing = world.setting.timing
    until_ns = world.kernel.now_ns + LIVENESS_TIMEOUTS_MAX * max(
        timing.election_timeout_max_ns, 2 * timing.adaptive_max_ns
    )
    done: list[RequestResult] = []
    while len(done) < 2:
        invariant(world.kernel.now_ns < until_ns, "liveness: no write or read succeeds after healing")
        _ask(world, done)
        world.run_for(ASK_AGAIN_NS)
    while not _settled(world):
        invariant(world.kernel.now_ns < until_ns, "liveness: a voter still lacks entries after healing")
        world.run_for(ASK_AGAIN_NS)
    world.at_rest()
    leader = world.leader()
    assert leader is not None
    node = leader.node
    assert node is not None

    def query(what: Query) -> RequestDone:
        return RequestDone(node.machine.query(what))

    for retrier in world.retriers:
        retrier.check(query)


def _demand_progress_on_slow_disks(config: RunConfig, world: SimWorld) -> None:
    random = world.kernel.stream("lasting slow disks")
    if config.gear is Gear.FAST and "slow_disk" in PLANS[config.plan] and random.random() < SHARE_OF_RUNS:
        LastingSlowDisks(world, random).run()
        world.at_rest()


def _ask(world: SimWorld, done: list[RequestResult]) -> None:
    leader = world.leader()
    if leader is None:
        return

    def then(outcome: RequestResult) -> None:
        if isinstance(outcome, RequestDone):
            done.append(outcome)

    request = world.requests.open(then)
    if done:
        leader.ask(lambda node, now_ns: node.read(request, Range(b"end"), now_ns))
    else:
        leader.ask(lambda node, now_ns: node.submit(request, PutKey(b"end", b""), now_ns))


def _settled(world: SimWorld) -> bool:
    leader = world.leader()
    if leader is None or leader.summary is None or leader.summary.membership.joint:
        return False
    commit = max(leader.summary.commit, len(world.predicates.same.entries))
    members = leader.summary.membership.everyone
    return all(
        voter.gone or (voter.summary is not None and voter.summary.applied >= commit)
        for name, voter in world.voters.items()
        if name in members
    )


def failure_of(config: RunConfig) -> InvariantViolated | None:
    """The error of this run, if it has one."""
    try:
        run(config)
    except InvariantViolated as violation:
        return violation
    return None
