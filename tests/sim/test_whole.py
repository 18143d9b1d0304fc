"""The whole gear: the real driver, engine and leadership code, under the same faults and judges."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable

import pytest

from incumbent.consensus.api import Role
from incumbent.errors import InvariantViolated
from incumbent.leadership.core import lease as tenure
from incumbent.node.node import Node
from incumbent.sim.network import MS
from incumbent.sim.plans import STRIKES, WEATHER
from incumbent.sim.run import build, run
from incumbent.sim.run_config import Gear, RunConfig
from incumbent.sim.survey import survey
from incumbent.sim.topology import Topology
from incumbent.sim.whole import candidate
from incumbent.sim.whole.candidate import SimResource
from incumbent.sim.whole.world import WholeWorld

SLICE = 60
"""Seeds in every `make test-all`."""


def configs(first: int, count: int, events: int = 5_000) -> list[RunConfig]:
    return [
        RunConfig(seed=seed, nodes=(3, 3, 5)[seed % 3], events=events, gear=Gear.WHOLE)
        for seed in range(first, first + count)
    ]


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.long
def test_a_slice_of_seeds_is_clean() -> None:
    """P8, P10, P12, P30, P34, P39, P51 to P59 in real code. While clocks keep their limit, leaderships never overlap. Tokens
    rise, the resource accepts no stale write, and after healing a candidate is elected and writes."""
    summary = survey(configs(0, SLICE), jobs=2)
    assert summary.broken == 0, [f"{v.what} replay: {v.config.command()}" for v in summary.violations]
    assert [kind for kind in (*STRIKES, *WEATHER) if not summary.faults[kind]] == []
    assert summary.totals["leaderships"] > SLICE


def test_one_seed() -> None:
    report = run(RunConfig(seed=3, nodes=3, events=1_500, gear=Gear.WHOLE))
    assert report.leaderships > 0
    assert report.config.command().count("--gear whole") == 1


@pytest.mark.slow
def test_the_same_seed_takes_the_same_way_in_another_process() -> None:
    digests = set()
    for hash_seed in ("0", "1", "12345"):
        code = (
            "from incumbent.sim.run import *; from incumbent.sim.run_config import Gear; "
            "print(run(RunConfig(seed=3, nodes=3, gear=Gear.WHOLE)).digest)"
        )
        done = subprocess.run(
            [sys.executable, "-c", code], env={**os.environ, "PYTHONHASHSEED": hash_seed}, capture_output=True,
            text=True, check=True,
        )  # fmt: skip
        digests.add(done.stdout)
    assert len(digests) == 1


# --- the judges can fail ---------------------------------------------------------------------------------------------


def found_by_seeds(seeds: int = 40) -> str:
    """What the first red world says; worlds without leaps of clocks, so that overlaps count."""
    for seed in range(
        0, 2 * seeds, 2
    ):  # even ones keep no distance between leaders: the resource checks tokens
        try:
            run(
                RunConfig(
                    seed=seed,
                    nodes=3,
                    events=5_000,
                    plan="partitions",
                    gear=Gear.WHOLE,
                )
            )
        except InvariantViolated as violation:
            return str(violation)
    return "nothing"


def believe_too_long(monkeypatch: pytest.MonkeyPatch) -> None:
    """A holder that counts on more than it was promised, as one does that counts from the reply."""
    monkeypatch.setattr(tenure, "hold_ns", lambda ttl_ns, _: 3 * ttl_ns)


def accept_everything(monkeypatch: pytest.MonkeyPatch) -> None:
    """A resource that does not check tokens, and candidates whose writes take long."""
    real_write = SimResource.write

    def write(self: SimResource, token: int) -> None:
        self._highest = 0
        real_write(self, token)

    monkeypatch.setattr(SimResource, "write", write)
    monkeypatch.setattr(candidate, "WRITE_DELAY_MAX_NS", 4_000_000_000)


def never_elect(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody's write reaches the resource."""
    monkeypatch.setattr(SimResource, "write", lambda *_: None)


def idle_first_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first leader of a run does nothing for 8 s. Work resumes later, so only the progress rule notices."""
    lead = candidate.WholeCandidate._lead

    async def idle(self, term):
        if not self._resource.accepted:
            await asyncio.sleep(8)
        await lead(self, term)

    monkeypatch.setattr(candidate.WholeCandidate, "_lead", idle)


@pytest.mark.slow
def test_a_leader_that_does_nothing_breaks_the_progress_rule(monkeypatch: pytest.MonkeyPatch) -> None:
    """P80."""
    idle_first_leader(monkeypatch)
    with pytest.raises(InvariantViolated, match="no work was done"):
        run(RunConfig(seed=2, nodes=3, events=1_500, plan="none", gear=Gear.WHOLE))


PLANTED: dict[str, tuple[Callable[[pytest.MonkeyPatch], None], str]] = {
    "a holder believes too long": (believe_too_long, "leadership"),
    "a resource accepts everything": (accept_everything, "leadership"),
    "nobody acts": (never_elect, "liveness: no candidate is elected"),
}


@pytest.mark.slow
@pytest.mark.timeout(200)
@pytest.mark.parametrize("fault", PLANTED)
def test_a_planted_fault_turns_a_world_red(monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    plant, says = PLANTED[fault]
    plant(monkeypatch)
    assert found_by_seeds().startswith(says)


def test_what_ends_a_driver_ends_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """An error inside a simulated process is a finding, never lost in a task."""

    def broken(self: Node, now_ns: int) -> None:
        raise RuntimeError("planted")

    monkeypatch.setattr(Node, "ready", broken)
    with pytest.raises(RuntimeError, match="planted"):
        run(RunConfig(seed=1, nodes=3, gear=Gear.WHOLE))


def test_a_crashed_process_has_no_effect_any_more() -> None:
    world, _ = build(RunConfig(seed=1, nodes=3, plan="none", gear=Gear.WHOLE))
    assert isinstance(world, WholeWorld)
    world.run_for(2_000 * MS)
    leader = world.leader()
    assert leader is not None
    process = world.whole[leader.me].process
    assert process is not None
    leader.crash()
    assert process.loop.is_closed()
    assert leader.node is None
    world.run_for(2_000 * MS)
    assert world.leader() not in (None, leader)
    world.close()


@pytest.mark.slow
def test_a_paused_process_does_nothing_until_it_goes_on() -> None:
    world, _ = build(RunConfig(seed=1, nodes=3, plan="none", gear=Gear.WHOLE))
    world.run_for(2_000 * MS)
    leader = world.leader()
    assert leader is not None
    before = leader.summary
    leader.pause()
    world.run_for(2_000 * MS)
    assert leader.summary == before
    leader.resume()
    world.run_for(1_000 * MS)
    assert leader.summary is not None
    assert leader.summary.role is Role.FOLLOWER, "somebody else leads a later term"
    world.close()


@pytest.mark.slow
def test_candidates_in_three_regions_make_progress() -> None:
    assert run(RunConfig(seed=0, nodes=3, topology=Topology.THREE_REGIONS, gear=Gear.WHOLE)).leaderships > 1
