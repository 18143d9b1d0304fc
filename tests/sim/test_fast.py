"""The fast gear: seeds are clean, replay to the same digest, and between them everything that can happen does.

A failing seed prints the command that replays it. ``make soak`` runs a hundred thousand of them.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from incumbent.cli import main
from incumbent.errors import InvariantViolated
from incumbent.sim.chaos import KINDS_MIN, Chaos
from incumbent.sim.network import MS
from incumbent.sim.plans import PLANS, STRIKES
from incumbent.sim.run import RunReport, build, failure_of, run
from incumbent.sim.run_config import Gear, RunConfig
from incumbent.sim.shrink import shrink
from incumbent.sim.survey import Summary, from_json, run_batch, survey, to_json
from incumbent.sim.topology import Topology
from incumbent.sim.world import SimWorld, WorldConfig
from tests.sim import soak as soaking

ROOT = Path(__file__).parents[2]
SLICE = 480
"""Seeds in every `make test-all`; of all cluster sizes and both topologies."""


def slice_of(first: int, count: int) -> list[RunConfig]:
    far = (Topology.LAN, Topology.LAN, Topology.THREE_REGIONS)
    return [
        RunConfig(seed=seed, nodes=(3, 5, 5, 7)[seed % 4], topology=far[seed % 3])
        for seed in range(first, first + count)
    ]


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_slice_of_seeds_is_clean_and_everything_occurs() -> None:
    """P51 to P59, and P8 as far as consensus goes: safety at every step, and progress once a quorum is healed. Every kind
    of fault, every note, leader changes, snapshot installs, joint changes and parked pre-votes occur."""
    summary = survey(slice_of(0, SLICE), jobs=2)
    assert summary.broken == 0, [f"{v.what} replay: {v.config.command()}" for v in summary.violations]
    assert summary.never("all") == [], "what never occurs is not tested by any of these seeds"
    assert summary.failover_ms(0.5) is not None


def test_one_seed_of_each_size() -> None:
    for nodes in (1, 2, 3, 5):
        report = run(RunConfig(seed=7, nodes=nodes, events=1_500))
        assert report.committed > 0
        assert report.digest == run(RunConfig(seed=7, nodes=nodes, events=1_500)).digest


@pytest.mark.slow
def test_a_hundred_and_one_voters_elect_and_commit() -> None:
    report = run(RunConfig(seed=1, nodes=101, events=40_000, plan="none"))
    assert report.leaders >= 1
    assert report.acknowledged > 0


@pytest.mark.slow
def test_the_same_seed_takes_the_same_way_in_another_process() -> None:
    """Whatever the hash seed: nothing depends on the order of a set."""
    digests = set()
    for hash_seed in ("0", "1", "12345"):
        code = "from incumbent.sim.run import *; print(run(RunConfig(seed=3)).digest, run(RunConfig(seed=4, nodes=7)).digest)"
        done = subprocess.run(
            [sys.executable, "-c", code], env={**os.environ, "PYTHONHASHSEED": hash_seed}, capture_output=True,
            text=True, check=True,
        )  # fmt: skip
        digests.add(done.stdout)
    assert len(digests) == 1


def test_leaving_out_a_fault_leaves_the_others_what_they_are() -> None:
    _, whole = build(RunConfig(seed=5, plan="partitions"))
    world, chaos = build(RunConfig(seed=5, plan="partitions", skipped=(1,)))
    assert whole.kinds == chaos.kinds
    world.kernel.run_events(3_000)
    assert chaos.strikes > sum(count for kind, count in chaos.counts.items() if kind in STRIKES)


@pytest.mark.parametrize("plan", PLANS)
def test_every_plan_draws_at_least_three_kinds(plan: str) -> None:
    for seed in range(20):
        _, chaos = build(RunConfig(seed=seed, plan=plan))
        assert (
            len(chaos.kinds) >= min(KINDS_MIN, len(PLANS[plan])) - 1
        )  # two that exclude each other count once
        assert set(chaos.kinds) <= set(PLANS[plan])


# Each of these runs once failed, and shows what was wrong then. All have the default plan of faults.
ONCE_FAILED = {
    RunConfig(
        seed=1107, nodes=3
    ): "a candidate sent a vote request about entries that it had deleted meanwhile",
    RunConfig(seed=0, nodes=3): "a witness was ahead of every voter with data, so no voter could be elected",
    RunConfig(seed=40, nodes=3): "the same, after other faults",
    RunConfig(seed=1000023, nodes=3): "the same, after a change of members that was not committed",
    RunConfig(seed=406): "a removed witness came back as a voter, with entries that have no data",
    RunConfig(seed=48, nodes=3): "one voter with data and a witness never committed anything",
    RunConfig(
        seed=21, nodes=3, gear=Gear.WHOLE
    ): "a candidate watched a voter that heard no leader, and waited for ever",
    RunConfig(seed=40, nodes=3, gear=Gear.WHOLE): "a candidate watched a witness, and waited for ever",
    RunConfig(seed=1004122): "leader_completeness asked too much of a leader that learns late that it leads",
    RunConfig(seed=36789): "quorum_log asked too much of a voter that never heard of the committing term",
    RunConfig(seed=36880): "the same, with another late append",
    RunConfig(seed=39079): "the same, with another late append",
    RunConfig(
        seed=384, nodes=3, events=1_000, protocol="zab"
    ): "the predicate of epochs asked too much of an acceptance that was sent twice",
    RunConfig(
        seed=151, nodes=3, events=1_000, protocol="paxos"
    ): "a voter that a change leaves out campaigned again and again, before those who could lead",
    RunConfig(
        seed=8571, nodes=3, events=1_000, protocol="paxos"
    ): "the same, but only the promises of others showed the change: now such a voter leads, and completes it",
    RunConfig(
        seed=52, nodes=5, events=1_000, protocol="zab"
    ): "the predicate of epochs asked too much of a voter that joined the leader of the epoch it had accepted from another",
}


@pytest.mark.slow
@pytest.mark.parametrize("config", ONCE_FAILED, ids=RunConfig.command)
def test_a_seed_that_once_failed_is_clean(config: RunConfig) -> None:
    failure = failure_of(config)
    assert failure is None, f"{failure}; it failed before because {ONCE_FAILED[config]}"


# --- the laboratory can fail -----------------------------------------------------------------------------------------


def test_a_seed_that_goes_on_for_ever_fails() -> None:
    """A follower that lost entries can answer a leader without end, so each seed has a limit of events."""
    world = SimWorld(WorldConfig(seed=1, events_max=100))
    with pytest.raises(InvariantViolated, match="budget"):
        world.kernel.run_events(200)


def test_a_cluster_that_makes_no_progress_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Chaos, "stop", lambda self: self.world.network.cut_links(
        [(a, b) for a in self.world.names for b in self.world.names]
    ))  # fmt: skip
    failure = failure_of(RunConfig(seed=2, events=1_000, plan="none"))
    assert failure is not None
    assert "liveness" in str(failure)
    assert any("replay: incumbent simulate --seed 2" in note for note in failure.__notes__)


def test_a_failing_run_is_made_smaller() -> None:
    """Fewer faults, fewer events, the same failure; and what is left is what it takes."""
    config = RunConfig(seed=11, events=4_000, plan="crashes")
    world, chaos = build(config)
    world.kernel.run_events(4_000)
    culprit = next(n for n in range(1, chaos.strikes + 1) if n > 2)

    def fails(smaller: RunConfig) -> object:
        return True if culprit not in smaller.skipped and smaller.events >= 3_900 else None

    smaller = shrink(config, fails)
    assert culprit not in smaller.skipped
    assert len(smaller.skipped) == chaos.strikes - 1
    assert 3_900 <= smaller.events <= 3_950


def test_what_a_run_raises_is_kept_with_its_command() -> None:
    summary = run_batch([RunConfig(seed=1, events=200, skipped=(1, 2))])
    assert (summary.seeds, summary.broken) == (1, 0)
    summary.fail(RunConfig(seed=9, skipped=(1,)), ValueError("x"))
    assert summary.broken == 1
    assert summary.violations[0].config.command().endswith("--skip 1")


# --- what it prints --------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_summaries_add_up_and_survive_json() -> None:
    one, two = run_batch(slice_of(0, 2)), run_batch(slice_of(2, 2))
    one.fail(RunConfig(seed=9, skipped=(3, 4)), ValueError("x"))
    both = Summary()
    both.merge(from_json(to_json(one)))
    both.merge(two)
    assert both.seeds == 5
    assert both.events == one.events + two.events
    assert both.violations == one.violations
    assert both.as_json("all")["violations"] == 1


def test_the_command_prints_json_and_its_exit_code_tells(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["simulate", "--seeds", "2", "--events", "500", "--json"]) == 0
    printed = capsys.readouterr().out
    assert '"violations": 0' in printed
    assert main(["simulate", "--seeds", "1", "--events", "300", "--faults", "none", "--cover"]) == 3
    assert "never: " in capsys.readouterr().out


def test_a_replay_shows_everything(capsys: pytest.CaptureFixture[str]) -> None:
    report = run(RunConfig(seed=1, events=300))
    assert isinstance(report, RunReport)
    assert main(["simulate", "--seed", "1", "--events", "300", "--trace"]) == 0
    assert report.digest in capsys.readouterr().out


def test_the_replay_command_repeats_the_run(capsys: pytest.CaptureFixture[str]) -> None:
    config = RunConfig(seed=3, nodes=3, events=300, plan="crashes", skipped=(1,), protocol="zab")
    program, *arguments = config.command().split()
    assert program == "incumbent"
    assert main([*arguments, "--trace"]) == 0
    assert run(config).digest in capsys.readouterr().out


def test_a_soak_resumes_and_says_when_it_was_last_clean(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(soaking, "CHUNK", 2)
    ran: list[int] = []

    def chunk(first: int, *, jobs: int, events: int, gear: Gear, protocol: str) -> Summary:
        ran.append(first)
        assert (jobs, gear, protocol) == (1, Gear.FAST, "raft")
        return run_batch([RunConfig(seed=seed, events=events) for seed in (first, first + 1)])

    monkeypatch.setattr(soaking, "chunk", chunk)
    assert soaking.main(["--seeds", "4", "--events", "200", "--dir", str(tmp_path)]) == 0
    assert ran == [0, 2]
    assert soaking.main(["--seeds", "6", "--events", "200", "--dir", str(tmp_path)]) == 0
    assert ran == [0, 2, 4], "what is done is not done again"
    assert "6 seeds of 200 events" in capsys.readouterr().out
    assert soaking.main(["--seeds", "2", "--events", "100", "--dir", str(tmp_path)]) == 0
    assert ran == [0, 2, 4, 0], "runs of another length do not count"


@pytest.mark.slow
def test_results_of_a_soak_belong_to_all_code_that_its_gear_runs(tmp_path: Path) -> None:
    """Also to the modules that only a run with a standby loads."""
    code = """
import sys
from tests.sim import soak
known = soak.source_hash
soak.source_hash = lambda: print("incumbent.recipes.standby.standby" in sys.modules) or known()
soak.main(["--gear", "standby", "--seeds", "0", "--dir", sys.argv[1]])
"""
    done = subprocess.run(
        [sys.executable, "-c", code, str(tmp_path)], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert done.stdout.startswith("True")


def test_a_leader_fails_over_in_simulated_time() -> None:
    world = SimWorld(WorldConfig(seed=1, clients=0, retriers=0, candidates=0))
    world.run_for(1_000 * MS)
    leader = world.leader()
    assert leader is not None
    world.crash(leader)
    world.run_for(1_000 * MS)
    (failover_ns,) = world.tally.failovers_ns
    assert 0 < failover_ns < 1_000 * MS
