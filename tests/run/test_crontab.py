"""Three hosts fire the crontab line of docs/guides/cron.md on every engine, while hosts are killed.

A period is a step of the hosts' wall clocks; only leases take real time. For a longer run:

    INCUMBENT_TEST_PERIODS=100 pytest -s tests/run/test_crontab.py
"""

import json
import os
import random
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import pytest

from incumbent.durations import seconds
from incumbent.leadership.core.lease import RELEASE_DELAY_S
from incumbent.run.tree import children, send
from incumbent.system.cgroup import Cgroup, own_cgroup
from tests.run.hosts import environment, is_alive, until, until_written
from tests.servers.every import EVERY

ROOT = Path(__file__).parents[2]
PERIODS = int(os.environ.get("INCUMBENT_TEST_PERIODS", "2"))
SKEW_S = {"a": -120, "b": 0, "c": 120}
JITTER_S = 60
TTL_S = 5
EXPIRY_S = TTL_S + RELEASE_DELAY_S + 2
"""ZooKeeper expires sessions only every two seconds."""


class Fleet:
    def __init__(self, directory, url, crond):
        self.directory, self.url, self.crond = directory, url, crond
        line = re.search(
            r"^0 3 \* \* \* +incumbent (.*) etcd://", (ROOT / "docs/guides/cron.md").read_text(), re.MULTILINE
        )
        # With the default TTL, the test would wait half a minute after each kill.
        self.words = [*line[1].split(), "--ttl", str(TTL_S)]
        self.period_s = seconds("period", self.words[self.words.index("--once-per") + 1])
        self.first = time.time()
        self.rng = random.Random(1)
        self.pids = {}
        self.expired_at = 0.0

    def fire(self, period, host, then="true"):
        at = self.first + period * self.period_s + SKEW_S[host] + self.rng.uniform(0, JITTER_S)
        job = f"echo {host} >> {self.directory}/{period}.ran; {then}"
        words = [*self.words, self.url, "backup", "--", "sh", "-c", job]
        request = [at - time.time(), f"{self.directory}/{period}{host}", words]
        self.crond.stdin.write(json.dumps(request).encode() + b"\n")
        self.pids[host] = int(self.crond.stdout.readline())

    def ran(self, period):
        path = self.directory / f"{period}.ran"
        return path.read_text().split() if path.exists() else []

    def logs(self, period):
        return {path.name: path.read_text() for path in self.directory.glob(f"{period}[abc].*")}

    def wait(self, period):
        for host in list(self.pids):
            code = int(until_written(self.directory / f"{period}{host}.code"))
            del self.pids[host]
            assert code == (0 if host in self.ran(period) else 75), self.logs(period)

    def kill(self, host):
        """As in a power failure: all processes are frozen first, so that none can end the session."""
        pids = [self.pids.pop(host)]
        for pid in pids:
            send(pid, signal.SIGSTOP)
            pids.extend(children(pid))
        for pid in reversed(pids):
            send(pid, signal.SIGKILL)
        until(lambda: not any(map(is_alive, pids)), "the host is dead")
        self.expired_at = time.monotonic() + EXPIRY_S
        if above := own_cgroup():
            for path in above.glob(f"incumbent-{pids[0]}-*"):
                Cgroup(path).remove()

    def run_period(self, period, kill):
        time.sleep(max(0, self.expired_at - time.monotonic()))
        hosts = self.rng.sample(list(SKEW_S), 3)
        together = 2 if period % 2 else 3
        for host in hosts[:together]:
            self.fire(period, host, "exec sleep 300" if kill == "in the job" else "true")
        if kill == "in the job":
            until(lambda: self.ran(period) or not any(map(is_alive, self.pids.values())), "the job starts")
            assert self.ran(period), self.logs(period)
            self.kill(self.ran(period)[0])
        elif kill == "at random":
            time.sleep(self.rng.uniform(0, 1))
            self.kill(hosts[0])
        self.wait(period)
        for host in hosts[together:]:  # starts after the job has ended
            self.fire(period, host)
        self.wait(period)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180 + 30 * PERIODS)
@pytest.mark.parametrize("engine", EVERY)
def test_each_period_runs_once_while_hosts_are_killed(engine, tmp_path):
    (directory := tmp_path / "hosts").mkdir()
    outcomes = Counter()
    with (
        EVERY[engine](tmp_path) as url,
        subprocess.Popen(
            [sys.executable, "-m", "tests.run.crond", url],
            cwd=ROOT,
            env=environment(TMPDIR=str(directory)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
        ) as crond,
    ):
        fleet = Fleet(directory, url, crond)
        try:
            for period in range(PERIODS):
                kill = {0: "in the job", 4: "at random", 5: "in the job"}.get(period % 25)
                fleet.run_period(period, kill)
                runs = len(fleet.ran(period))
                # A host that dies between its election and the job's start takes that one period with it.
                assert runs in ((0, 1) if kill == "at random" else (1,)), fleet.logs(period)
                outcomes[kill, runs] += 1
        finally:
            for host in list(fleet.pids):
                fleet.kill(host)
    print(f"{engine}: periods by (kill, runs): {dict(outcomes)}")
