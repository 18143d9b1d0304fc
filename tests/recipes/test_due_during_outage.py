"""A run that becomes due during an outage of the engine happens exactly once, with default settings."""

import math
import time

import pytest

from tests.contrib.server import Server
from tests.lines import complete_lines
from tests.servers.outages import ENGINES

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

SCHEDULERS = ("schedule", "apscheduler", "celery", "once_per")
SAMPLE = {("schedule", "postgresql", "stall"), ("apscheduler", "postgresql", "stall")}
TTL_S = 4
ELECTION_S = 3
LEAD_S = 1
"""The outage begins this long before the due time, so that the leader still has its term and tries to record the run."""
OUTAGE_S = 2 * TTL_S
REPEAT_S = 3
"""How long a second run is waited for."""


def rows():
    for scheduler in SCHEDULERS:
        for engine, (_, outages) in ENGINES.items():
            for outage in outages:
                row = (scheduler, engine, outage)
                yield pytest.param(*row, marks=() if row in SAMPLE else pytest.mark.long)


def sleep_until(at):
    time.sleep(max(0, at - time.time()))


@pytest.mark.parametrize(("scheduler", "engine", "outage"), list(rows()))
def test_run_happens_once(scheduler, engine, outage, tmp_path):
    """P78."""
    runs = tmp_path / "runs"
    runs.touch()
    start_engine, _ = ENGINES[engine]
    with start_engine(tmp_path) as (url, outages):
        hosts = Server(tmp_path, INCUMBENT_URL=url, TTL_S=str(TTL_S))
        with hosts.running("daily_job", scheduler) as one, hosts.running("daily_job", scheduler) as two:
            hosts.wait(lambda _: hosts.log.count("connected\n") == 2)
            due = math.ceil(time.time() + ELECTION_S + LEAD_S)
            (tmp_path / "due.new").write_text(str(due))
            (tmp_path / "due.new").rename(tmp_path / "due")
            sleep_until(due - LEAD_S)
            with outages[outage]:
                sleep_until(due - LEAD_S + OUTAGE_S)
                assert complete_lines(runs) == [], "the outage began too late"
            hosts.wait(lambda _: complete_lines(runs), 60)
            time.sleep(REPEAT_S)
            assert (one.poll(), two.poll()) == (None, None), hosts.log
    assert len(complete_lines(runs)) == 1, hosts.log
