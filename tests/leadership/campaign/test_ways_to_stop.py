"""One rule for stopping: each kind of work is told, finishes and runs once, however the stop arrives."""

import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

import incumbent
from tests.guardian.harness import PATIENCE_S, wait_until

PROGRAM = Path(__file__).with_name("stopped_program.py")
ELECTIONS = {
    "job": "schedule/x",
    "async job": "schedule/x",
    "run": "x",
    "async run": "x",
    "ring": "x",
    "campaign": "x",
    "async campaign": "x",
    "lock": "lock/x",
    "async lock": "lock/x",
    "semaphore": "semaphore/x/0",
    "async semaphore": "semaphore/x/0",
}
RUNS = ("job", "async job", "run", "async run", "ring")
EXIT_CODES = {"SIGTERM": -signal.SIGTERM, "stop_on_sigterm": 0, "lifespan": 0}
WAYS = (*EXIT_CODES, "handover", "drain")
SAMPLE = {
    ("job", "SIGTERM"),
    ("async job", "drain"),
    ("run", "drain"),
    ("async run", "lifespan"),
    ("ring", "handover"),
    ("lock", "SIGTERM"),
    ("async lock", "lifespan"),
    ("async semaphore", "stop_on_sigterm"),
}


def is_possible(kind, way):
    """A ring has no lifespan. A semaphore's waiters aren't in its slot's queue, so nobody could be handed the slot."""
    return (kind, way) != ("ring", "lifespan") and not (kind.endswith("semaphore") and way == "handover")


CASES = [
    pytest.param(kind, way, marks=pytest.mark.slow if (kind, way) in SAMPLE else pytest.mark.long)
    for kind in ELECTIONS
    for way in WAYS
    if is_possible(kind, way)
]


@pytest.mark.linux
@pytest.mark.parametrize(("kind", "way"), CASES)
def test_work_is_told_and_finishes_and_runs_once(kind, way, tmp_path):
    url = f"local://{tmp_path}/engine"
    log = tmp_path / "log"
    is_repeating = way == "lifespan" and kind.endswith("job")

    def start():
        command = [sys.executable, PROGRAM, url, kind, way, "1800000000"]
        output = stack.enter_context(log.open("a"))
        process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, stdout=output, stderr=output))
        stack.callback(process.kill)
        return process

    def count(line):
        return log.read_text().splitlines().count(line)

    with ExitStack() as stack:
        client = stack.enter_context(incumbent.Client(url))
        election = client.election(ELECTIONS[kind])
        queue = client.election("semaphore/x/queue") if kind.endswith("semaphore") else None
        first = start()
        if kind.endswith("job"):
            wait_until(election.operations.jobs, "the schedule has begun")
            (tmp_path / "due").touch()
        wait_until(lambda: count("started"), "the work has started")
        leader = election.leader()
        start()
        wait_until(lambda: queue.candidates() if queue else election.candidates()[1:], "a successor waits")
        if way == "SIGTERM" and kind not in RUNS:
            another = client.election("schedule/another")
            wait_until(lambda: another.candidates()[1:], "both have a run that handles the signal")

        if way == "handover":
            assert election.operations.handover(warm_s=PATIENCE_S, drain_s=PATIENCE_S).code == "done"
        elif way == "drain":
            election.operations.drain(leader.candidate)
        else:
            first.terminate()
            assert first.wait(PATIENCE_S) == EXIT_CODES[way], log.read_text()

        def has_succeeded():
            successor = election.leader()
            return successor and successor.candidate != leader.candidate

        wait_until(has_succeeded, "the successor leads")
        assert count("finished") == 1, log.read_text()
        if is_repeating:
            wait_until(lambda: count("started") == 2, "the successor starts the next run")
        elif kind.endswith("job"):
            wait_until(lambda: election.operations.jobs()[0].outcome == "succeeded", "the run has succeeded")
        assert count("started") == 1 + is_repeating
        if way == "drain" and kind in RUNS:
            wait_until(lambda: election.candidates()[1:], "the drained process is a candidate again")
            assert not count("returned")
        assert "Traceback" not in log.read_text()
