"""Leaders of this release and of the previous one take turns on a schedule."""

import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

import incumbent
from tests.contrib.differential import until
from tests.lines import complete_lines
from tests.releases import scheduler_host
from tests.releases.trees import PREVIOUS, ROOT, env_of, released_env

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]

WORKER = """
import os, sys, incumbent
url, now, at_least_once, how = sys.argv[1:]

def job(tick, term):
    print(round(tick.at), flush=True)
    if how == "dies":
        os._exit(1)

client = incumbent.Client(url)
options = {"every": 100, "missed": "run_all", "missed_within": 1000, "fenced": True, "candidate": how}
incumbent.recipes.blocking.Schedule(client, "s", wall=lambda: float(now), at_least_once=at_least_once == "True", **options).run(job)
"""


@pytest.mark.parametrize("at_least_once", [False, True])
def test_each_tick_runs_once_and_has_its_outcome(tmp_path, at_least_once):
    ticks = []

    @contextmanager
    def leading(how, now):
        program = f"import incumbent.recipes.blocking{WORKER}"
        command = [sys.executable, "-c", program, f"local://{tmp_path}", str(now), str(at_least_once), how]
        env = released_env(PREVIOUS) if how == "old" else None
        with subprocess.Popen(command, env=env, stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.kill()
            ticks.extend(map(int, process.stdout.read().split()))

    def last_run():
        return [(job.last_run_ms, job.host, job.outcome, job.error) for job in operations.jobs()]

    with incumbent.Client(tmp_path) as client:
        operations = client.election("schedule/s").operations
        with leading("new", 50):
            until(last_run)
        for now, how in ((100, "new"), (200, "old"), (400, "new")):
            with leading(how, now):
                until(lambda: last_run() == [(now * 1000, how, "succeeded", None)])  # noqa: B023
        with leading("dies", 500) as process:
            process.wait()
        until(lambda: last_run()[0][2] == "unknown" or at_least_once)
        with leading("old", 600):
            until(lambda: last_run() == [(600_000, "old", "succeeded", None)])
        with leading("new", 650):
            until(lambda: client.election("schedule/s").leader())
            time.sleep(0.5)
            assert last_run() == [(600_000, "old", "succeeded", None)]
    assert ticks == [100, 200, 300, 400, 500, *[500] * at_least_once, 600]


TURNS = (
    # The release, the time, how it behaves, and how often it runs the job.
    ("new", 50, "runs", 0),
    ("new", 100, "runs", 1),
    ("old", 200, "dies", 1),
    ("new", 200, "runs", 0),
    # A report says that the tick never began, but the previous release has begun it since.
    ("new", 300, "dropped", 0),
    ("old", 300, "dies", 1),
    ("new", 300, "runs", 0),
    # The report is still there after the run has been made up.
    ("new", 400, "applied", 0),
    ("new", 400, "dies", 1),
    ("old", 400, "runs", 0),
    ("new", 400, "runs", 0),
    # The previous release ignores a report, which a later run then outdates.
    ("new", 500, "applied", 0),
    ("old", 500, "runs", 0),
    ("old", 600, "dies", 1),
    ("new", 600, "runs", 0),
    ("new", 700, "runs", 1),
)


def take_turn(election, output, how, runs):
    """Return when the host whose lines are in `output` has done all that it should."""
    if how in ("applied", "dropped"):
        until(lambda: "stalled" in complete_lines(output))
        election.operations.resign()
        until(lambda: "reported" in complete_lines(output))
    elif runs:
        until(lambda: "ran" in complete_lines(output))
    else:
        until(election.leader)
        time.sleep(2)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("scheduler", ["schedule", "apscheduler", "celery"])
def test_no_run_is_repeated_although_leaders_stall_and_die(tmp_path, scheduler):
    """P78."""
    url = f"local://{tmp_path}/engine"
    output = tmp_path / "output"
    with incumbent.Client(url) as client:
        election = client.election(scheduler_host.ELECTION)
        for release, now, how, runs in TURNS:
            command = [sys.executable, "-m", scheduler_host.__name__, url, scheduler, str(now), how]
            env = released_env(PREVIOUS) if release == "old" else env_of(ROOT)
            with output.open("w") as file, subprocess.Popen(command, env=env, stdout=file) as process:
                try:
                    take_turn(election, output, how, runs)
                finally:
                    process.kill()
            assert complete_lines(output).count("ran") == runs, (release, now, how)
            until(lambda: not election.leader())
