"""The benchmark of locks fills in the tables of the performance page, and notices two holders."""

import pytest
from bench import locks
from bench.__main__ import PAGE
from bench.lock_client import Turn
from bench.report import markdown

from incumbent.engines.registry import BUILT_IN
from tests.benches.scripts import printed


def labels_on_page(table):
    """The first cell of each row of this table."""
    _, found, rest = PAGE.read_text().partition(markdown(locks.TABLES[table], []) + "\n")
    assert found, f"the page has no table with the columns of {table!r}"
    return [line.split(" | ")[0].removeprefix("| ") for line in rest.partition("\n\n")[0].splitlines()]


def test_no_engine_is_left_out():
    assert locks.ENGINES.keys() == BUILT_IN.keys()


@pytest.mark.parametrize("table", locks.TABLES)
def test_the_page_has_each_table_with_the_same_columns(table):
    assert labels_on_page(table)


def test_overlapping_holders_fail_the_run():
    with pytest.raises(SystemExit, match="two holders"):
        locks.summarize([[Turn(0, 1, 3)], [Turn(0, 2, 4)]], 0, 5)


def test_a_process_that_only_enters_after_the_window_counts_as_starved():
    turns = [[Turn(0, 0, 1), Turn(1, 1, 2)], [Turn(0, 5, 6)]]
    assert locks.summarize(turns, 0, 4) == locks.Contention(per_s=0.5, p99_wait_ms=5000, fairness=0.5)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("engine", locks.BASELINES)
def test_a_tiny_run_prints_the_rows_that_the_page_has_for_the_engine(engine):
    tables = printed("locks.py", "--tiny", "--engine", engine)["tables"]
    expected = {table for table in locks.TABLES if locks.ENGINES[engine] in labels_on_page(table)}
    assert tables.keys() == expected | ({"flushes"} if engine == "postgresql" else set())
    for table, rows in tables.items():
        for row in rows:
            assert row[0] in labels_on_page(table)
            assert len(row) == len(locks.TABLES[table])
            assert float(row[-1].replace(",", "")) >= 0
