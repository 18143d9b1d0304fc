"""Hosts of this release and of the previous one take turns on a job with `--once-per`."""

import subprocess
import sys
import time

import pytest

from tests.releases.formats import MAIN_AT
from tests.releases.trees import PREVIOUS, released_env
from tests.run.test_starts import script

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

DAY = 86400


def test_each_period_runs_once_also_after_a_withdrawn_record(tmp_path):
    first = time.time()
    ran = tmp_path / "ran"
    broken = script(tmp_path / "broken", b"#!/etc/passwd\n")

    def fire(host, day):
        job = [broken] if host == "broken" else ["sh", "-c", f"echo {day}:{host} >> {ran}"]
        words = ["run", "--once-per", "1d", "--fenced", f"local://{tmp_path}/e", "job", "--", *job]
        call = [sys.executable, "-c", MAIN_AT, str(first + day * DAY), *words]
        env = released_env(PREVIOUS) if host == "old" else None
        return subprocess.run(call, env=env, check=False).returncode

    assert [fire(host, 0) for host in ("broken", "old", "new")] == [126, 0, 75]
    assert [fire(host, 1) for host in ("new", "old")] == [0, 75]
    assert fire("broken", 2) == 126
    assert fire("old", 1) == 75
    assert [fire(host, 2) for host in ("old", "broken")] == [0, 75]
    assert ran.read_text().split() == ["0:old", "1:new", "2:old"]
