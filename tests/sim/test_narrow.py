"""Narrow links in a simulated world: large messages take long, and no leader loses its leadership for that."""

from functools import partial

import pytest

from incumbent.consensus.api import ReplicaLimits
from incumbent.ids import RequestId
from incumbent.kv.api import PutKey
from incumbent.node.api import RequestDone, RequestResult
from incumbent.node.limits import Limits
from incumbent.sim.network import MS
from incumbent.sim.voter import SimVoter
from incumbent.sim.world import SimWorld, WorldConfig

MIB = 1 << 20
MBIT = 125_000
FORGETFUL = Limits(snapshot_entries=4, replica=ReplicaLimits(compaction_tail=0))


def quiet(seed: int) -> SimWorld:
    """Three voters without clients or candidates."""
    world = SimWorld(WorldConfig(seed=seed, nodes=3, clients=0, retriers=0, candidates=0, limits=FORGETFUL))
    world.network.delay_span_ns = 1  # a connection keeps the order
    world.run_for(2_000 * MS)
    return world


def leader_of(world: SimWorld) -> SimVoter:
    leader = world.leader()
    assert leader is not None
    return leader


def write(world: SimWorld, key: bytes, size: int) -> list[RequestResult]:
    """Ask the leader; the answer comes later, into the list."""
    outcomes: list[RequestResult] = []
    request = world.requests.open(outcomes.append)
    leader_of(world).ask(partial(_submit, request, PutKey(key, bytes(size))))
    return outcomes


def _submit(request: RequestId, command: PutKey, node: object, now_ns: int) -> None:
    node.submit(request, command, now_ns)


@pytest.mark.parametrize("mbit", [5, 20, 100])
def test_a_snapshot_arrives_and_a_majority_that_lives_works_again(mbit: int) -> None:
    """A piece takes 80 ms to 1.7 s. The third voter is dead, so the leader needs the one that is sent the snapshot."""
    world = quiet(mbit)
    leader = leader_of(world)
    away, dies = (voter for voter in world.voters.values() if voter is not leader)
    world.crash(away)
    for number in range(4):
        outcomes = write(world, b"%d" % number, MIB)
        world.run_for(100 * MS)
        assert isinstance(outcomes[0], RequestDone)
    world.network.bytes_per_s = mbit * MBIT
    terms = world.tally.leaders
    world.crash(dies)
    away.start()
    outcomes = write(world, b"last", 1)
    world.run_for(1_000 * MS + 7 * MIB * 1_000 * MS // world.network.bytes_per_s)
    assert isinstance(outcomes[0], RequestDone)
    assert world.tally.leaders == terms


def test_a_large_value_costs_no_leader() -> None:
    """4 MiB take 0.34 s at 100 Mbit/s, more than the minimum election timeout."""
    world = quiet(1)
    world.network.bytes_per_s = 100 * MBIT
    terms = world.tally.leaders
    outcomes = write(world, b"large", 4 * MIB)
    world.run_for(500 * MS)
    assert isinstance(outcomes[0], RequestDone)
    assert world.tally.leaders == terms
