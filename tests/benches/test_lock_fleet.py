"""The benchmark of fleets measures each contender, and reports a fleet that can't run."""

import math
import os
import subprocess
import sys

import pytest
from bench.locks import suite
from bench.locks.support import fleet_parts, snapshot_part
from bench.locks.support.client import importing
from bench.locks.support.fleet_parts import Contender, Cost, FleetPlan
from bench.locks.support.servers import cpu_ms, default_server
from bench.locks.support.workers import Load

from tests.benches.scripts import printed
from tests.releases.trees import PREVIOUS, ROOT, released_tree

pytestmark = pytest.mark.linux  # CPU times come from /proc


def test_rows_have_the_ratios_to_the_lone_worker_and_to_each_contender():
    everyone = [Contender(label, label, ROOT) for label in ("ours", "usual", "failed")]
    costs = [Cost(50, 6, 2), Cost(100, 1, 1), Cost(problem="why")]
    lone = [Cost(400, 3, 1), Cost(900, 1, 1), Cost(400, 3, 1)]
    assert list(fleet_parts.compared("60", everyone, costs, lone)) == [
        ["60", "ours", "50.00", "6.00", "2.00", "2.00", "1.00", "1.00", ""],
        ["60", "usual", "100.00", "1.00", "1.00", "1.00", "0.50", "4.00", ""],
        ["60", "failed", "-", "-", "-", "-", "-", "-", "why"],
    ]


def test_the_cpu_time_of_a_process_includes_a_child_that_has_ended():
    before_ms = cpu_ms([os.getpid()])
    subprocess.run([sys.executable, "-c", "import time\nwhile time.process_time() < 0.1: pass"], check=True)
    assert cpu_ms([os.getpid()]) - before_ms >= 80  # /proc rounds down to ticks


@pytest.mark.slow
def test_an_interpreter_that_starts_for_a_release_imports_that_release():
    tree = released_tree(PREVIOUS)
    with importing(tree):
        path = subprocess.check_output([sys.executable, "-c", "import incumbent; print(incumbent.__file__)"])
    assert path.decode().startswith(str(tree))


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_a_fleet_with_more_connections_than_the_server_allows_is_reported(capfd):
    advisory = Contender("usual", suite.BASELINES["postgresql"], ROOT)
    with default_server("postgresql", connections=10) as server:
        cost = fleet_parts.measure(server, advisory, 20, Load(), FleetPlan(processes=1))
    assert math.isnan(cost.per_s)
    assert cost.problem.startswith("Can't run here: ")
    assert "too many clients" in cost.problem
    assert "Traceback" not in capfd.readouterr().err


@pytest.mark.long
@pytest.mark.timeout(180)
def test_the_cost_of_an_old_snapshot_is_measured_for_both_kinds_of_names():
    rows = printed("bench.locks.suite", "--tiny", "--part", "snapshot")["tables"]["snapshot"]
    assert [len(row) for row in rows] == [len(snapshot_part.TABLES["snapshot"])] * 2
    assert all(float(figure) > 0 for row in rows for figure in row[1:])


@pytest.mark.long
@pytest.mark.timeout(480)
def test_every_optional_part_measures_this_tree_and_a_release():
    parts = [word for part in suite.OPTIONAL_PARTS for word in ("--part", part)]
    report = printed(
        "bench.locks.suite", "--tiny", "--seconds", "2", "--engine", "redis", "--release", PREVIOUS, *parts
    )
    tables = report["tables"]
    assert tables.keys() == suite.OPTIONAL_TABLES.keys() - snapshot_part.TABLES.keys()
    for table, rows in tables.items():
        assert {len(row) for row in rows} == {len(suite.OPTIONAL_TABLES[table])}
        assert [row for row in rows if "-" in row] == []
    assert [row[2] for row in tables["fleets"]] == 2 * ["incumbent", "redis-py", PREVIOUS]


@pytest.mark.long
@pytest.mark.timeout(180)
def test_another_benchmark_is_compared_with_a_release_case_by_case():
    report = printed(
        "bench.against_release", "--rounds", "1", PREVIOUS, "bench.elections.handover", "--trials", "1"
    )
    cases = {case["name"]: case for case in report["cases"]}
    handover = cases["cluster handover"]
    assert handover["ratio"] == round(handover["p50_ms"] / handover["release_ms"], 2)
