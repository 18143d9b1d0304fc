"""A demo that runs out of time says so, without a traceback."""

import asyncio
import subprocess
import sys

import pytest

from incumbent.demo.time_limit import exit_code_of, waiting_for

IMPATIENT = """
import importlib, runpy, sys
module, _, limit = sys.argv.pop(1).rpartition(".")
setattr(importlib.import_module("incumbent.demo." + module), limit, 0.001)
runpy.run_module("incumbent", run_name="__main__")
"""


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    ("system", "limit", "reported"),
    [
        ("elections", "election.nodes.WAIT_S_MAX", "did not happen in 0.001 s"),
        (
            "ring",
            "cache.__main__.SETTLED_TIMEOUT_S",
            "ran out of time: it waited 0.001 s for the nodes a, b, c",
        ),
        (
            "partitions",
            "message_log.__main__.RECOVERY_S_MAX",
            "ran out of time: it waited 0.001 s for all brokers",
        ),
        ("standby", "matching_engine.__main__.STEP_S_MAX", "ran out of time: it waited 0.001 s for node"),
        pytest.param(
            "partitions",
            "message_log.__main__.LAST_READ_S_MAX",
            "ran out of time: it waited 0.001 s for the last messages",
            marks=pytest.mark.long,
        ),
    ],
)
def test_a_demo_whose_step_takes_too_long_reports_it_and_exits_with_1(system, limit, reported):
    command = [sys.executable, "-c", IMPATIENT, limit, "demo", system, "--rounds", "1"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert reported in done.stderr
    assert "Traceback" not in done.stderr
    assert done.returncode == 1


def test_a_step_that_runs_out_of_time_in_a_task_group_is_reported(capsys):
    async def step():
        async with waiting_for("nothing", 0):
            await asyncio.Event().wait()

    async def steps():
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(step())

    def demo():
        return asyncio.run(steps())

    assert exit_code_of(demo) == 1
    assert "it waited 0 s for nothing" in capsys.readouterr().err
