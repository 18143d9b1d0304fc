"""Code still runs under `sys.settrace`, as in a debugger, after work was interrupted by force."""

import subprocess
import sys

import pytest

PROGRAM = """
import contextlib, sys, time
import incumbent.blocking

stuck = []
with incumbent.blocking.connect(sys.argv[1], ttl=60, guardian=False) as cluster:
    election = cluster.election("e", healthy=lambda: not stuck, probe_interval=0.05, on_stuck="raise", grace=0.1)
    with contextlib.suppress(incumbent.LeadershipLost), election.campaign():
        stuck.append(True)
        while True:
            time.sleep(0.01)
sys.settrace(lambda *_: None)
print((lambda: "traced")())
"""


@pytest.mark.slow
def test_traced_code_runs_after_an_interruption(tmp_path):
    """In its own process, because a failure leaves the whole interpreter unable to trace."""
    command = [sys.executable, "-c", PROGRAM, f"local://{tmp_path}"]
    output = subprocess.check_output(command, text=True, timeout=30)
    assert output == "traced\n"
