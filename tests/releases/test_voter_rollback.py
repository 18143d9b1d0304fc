"""Voters are rolled back to the previous release, and the tools of each version work with the other's voters."""

import asyncio
import subprocess

import pytest

from incumbent.engines import registry
from tests.releases.trees import PREVIOUS, released_env
from tests.voter.processes import COMMAND, processes, until
from tests.voter.test_operating import keys, put


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
def test_a_cluster_is_rolled_back_one_voter_at_a_time(tmp_path):
    released = ("env", f"PYTHONPATH={released_env(PREVIOUS)['PYTHONPATH']}", *COMMAND)
    with processes(tmp_path, "abc") as nodes:
        nodes.form(*"abc")
        put(nodes, b"k-new")

        nodes.kill("c")
        nodes.leader()
        remove = [*released, "cluster", "remove", "b", "--endpoints", nodes.endpoint("a")]
        done = subprocess.run(remove, capture_output=True, text=True, check=False)
        assert done.returncode == 2
        assert "no working majority" in done.stderr
        nodes.start("c")

        for name in "abc":
            until(lambda: all(each.get("leader") for each in nodes.status(of="abc").values()), 60)
            nodes.stop(name)
            nodes.start(name, command=released)
        until(lambda: all(each.get("leader") for each in nodes.status(of="abc").values()), 60)
        put(nodes, b"k-old")
        assert keys(nodes) >= {b"k-new", b"k-old"}

        examination = asyncio.run(registry.examine(f"cluster://{nodes.endpoint('a')}"))
        assert "3 of 3 nodes up" in examination.server
        assert {each.code for each in examination.findings} <= {"slow-disk"}
