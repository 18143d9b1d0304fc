"""The programs of docs/start/shutdown.md, stopped with SIGTERM."""

import os
import subprocess
import sys
import time

import pytest

import incumbent
from tests.examples import ROOT, programs

ASYNC, BLOCKING = programs(ROOT / "docs/start/shutdown.md")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "last_line"), [(ASYNC, "job finished"), (BLOCKING, "cleaning up")], ids=["async", "blocking"]
)
def test_sigterm_stops_the_leader_and_a_waiting_candidate_cleanly(program, last_line, tmp_path):
    url = f"local://{tmp_path}/election"

    def start():
        command = [sys.executable, program.save(tmp_path)]
        return subprocess.Popen(
            command, stdout=subprocess.PIPE, text=True, env=os.environ | {"INCUMBENT_URL": url}
        )

    with start() as leader, incumbent.blocking.connect(url) as cluster:
        assert leader.stdout.readline() == "job started\n"
        election = cluster.election("jobs")
        with start() as waiting:
            try:
                while len(election.candidates()) < 2:
                    time.sleep(0.02)
                waiting.terminate()
                assert (waiting.stdout.read(), waiting.wait()) == ("", 0)
                leader.terminate()
                assert (leader.stdout.read().splitlines()[-1], leader.wait()) == (last_line, 0)
            finally:
                leader.kill()
                waiting.kill()
        assert election.candidates() == ()
