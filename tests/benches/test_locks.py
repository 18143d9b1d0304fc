"""The benchmark of locks fills in the tables of the performance page, and notices two holders."""

import subprocess
import sys

import pytest
from bench.__main__ import ROOT, published
from bench.locks import suite
from bench.locks.support.client import Turn
from bench.support.report import markdown

from incumbent.engines.registry import BUILT_IN
from tests.benches.scripts import printed


def labels_on_page(table):
    """The first cell of each row of this table."""
    _, found, rest = published().partition(markdown(suite.TABLES[table], []) + "\n")
    assert found, f"the page has no table with the columns of {table!r}"
    return [line.split(" | ")[0].removeprefix("| ") for line in rest.partition("\n\n")[0].splitlines()]


def test_no_engine_is_left_out():
    assert suite.ENGINES.keys() == BUILT_IN.keys()


@pytest.mark.parametrize("table", suite.TABLES)
def test_the_page_has_each_table_with_the_same_columns(table):
    assert labels_on_page(table)


def test_overlapping_holders_fail_the_run():
    with pytest.raises(SystemExit, match="two holders"):
        suite.summarize([[Turn(0, 1, 3)], [Turn(0, 2, 4)]], 0, 5)


def test_a_process_that_only_enters_after_the_window_counts_as_starved():
    turns = [[Turn(0, 0, 1), Turn(1, 1, 2)], [Turn(0, 5, 6)]]
    assert suite.summarize(turns, 0, 4) == suite.Contention(
        per_s=0.5, p99_wait_ms=5000, fairness=0.5, cycles=3
    )


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_every_part_prints_rows_that_fit_the_page():
    tables = printed("bench.locks.suite", "--tiny", "--engine", "postgresql")["tables"]
    assert tables.keys() == suite.TABLES.keys()
    for table, rows in tables.items():
        for row in rows:
            assert row[0] in labels_on_page(table)
            assert len(row) == len(suite.TABLES[table])


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize("engine", [engine for engine in suite.BASELINES if engine != "postgresql"])
def test_each_other_baseline_runs_with_and_without_contention(engine):
    report = printed(
        "bench.locks.suite", "--tiny", "--engine", engine, "--part", "cycles", "--part", "contended"
    )
    assert list(report["tables"]) == ["cycles", "cycle ratios", "contended", "waits"]
    ((label, baseline, *figures),) = report["tables"]["cycle ratios"]
    assert (label, baseline) == (suite.ENGINES[engine], suite.BASELINES[engine])
    assert min(map(float, figures)) > 0


@pytest.mark.slow
def test_both_distant_locks_go_through_the_relay():
    # In a process of its own, because the fork server can't be stopped.
    program = """
from bench.locks import suite
from bench.support import relay
relay.PINGS, suite.delay_for = 5, lambda _: 0.02
((_, cells),) = suite.measure({"redis": ["distant"]}, suite.TINY)
print(*cells[1:4])
"""
    output = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT)
    round_trip_ms, ours_ms, baseline_ms = map(float, output.split())
    assert round_trip_ms >= 20
    assert min(ours_ms, baseline_ms) >= 40
