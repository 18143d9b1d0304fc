"""PID and time namespaces that stand in for containers, and a sidecar that shares a directory with them."""

import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import incumbent
from tests.servers.packages import ROOT, NotAvailable

UNSHARE_PID = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
UNSHARE = (*UNSHARE_PID, "--time")
PATIENCE_S = 20
TTL_S = 40
"""No session expires while a test waits, so only the sidecar can have ended it."""
QUIET_S = 0.7
"""Longer than the sidecar takes to read all files again."""

LEADER = """
import os, signal, sys, incumbent
{before}
with incumbent.blocking.connect(os.environ["INCUMBENT_URL"], ttl={ttl}, {options}) as cluster:
    with cluster.election("jobs", fenced={fenced}).campaign():
        print("leading", flush=True)
        {work}
"""


def leader(*, before="", options="", fenced=True, work="signal.pause()", ttl=TTL_S):
    program = LEADER.format(before=before, ttl=ttl, options=options, fenced=fenced, work=work)
    return [sys.executable, "-c", program]


def need_namespaces():
    if not shutil.which("unshare") or subprocess.run([*UNSHARE, "true"], check=False).returncode:
        raise NotAvailable("this user cannot create a pid namespace with a time namespace")


def first_process(unshare_pid):
    """Return the pid, as seen from outside, of the first process in the namespace."""
    return int(Path(f"/proc/{unshare_pid}/task/{unshare_pid}/children").read_text().split()[0])


def until(condition, context=str):
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, context()
        time.sleep(0.01)


class Container:
    def __init__(self, command, environment, log, outside=()):
        self._log = log
        with log.open("w") as output:
            self.process = subprocess.Popen(
                [*outside, *command], cwd=ROOT, env=environment, stdout=output, stderr=output
            )

    @property
    def output(self):
        return self._log.read_text()

    def says(self, text, times=1):
        until(lambda: self.output.count(text) >= times, lambda: self.output)
        return self

    def send(self, number):
        os.kill(first_process(self.process.pid), number)

    def kill(self):
        if self.process.poll() is None:
            with suppress(IndexError, OSError):
                self.send(signal.SIGKILL)
                self.process.wait(PATIENCE_S)
            self.process.kill()
            self.process.wait()


class Pod(ExitStack):
    """Its processes are killed when the `with` block ends."""

    def __init__(self, url, directory, unshare=UNSHARE):
        super().__init__()
        need_namespaces()
        self.url = url
        self.volume = directory / ("volume-with-a-long-path-" * 5)
        self.volume.mkdir()
        self._directory = directory
        self._unshare = unshare
        self._started = 0
        self._cluster = self.enter_context(incumbent.blocking.connect(url, guardian=False))

    def start(self, command, *, outside=(), **variables):
        environment = {"INCUMBENT_URL": self.url, "INCUMBENT_GUARD_DIR": str(self.volume), **variables}
        self._started += 1
        log = self._directory / f"container-{self._started}.log"
        container = Container(command, os.environ | environment, log, (*outside, *self._unshare))
        self.callback(container.kill)
        return container

    def incumbent(self, *words, **variables):
        return self.start([sys.executable, "-m", "incumbent", *words], **variables)

    def guard(self, path=None):
        return self.incumbent("guard", str(path or self.volume)).says("watching")

    def candidates(self):
        return {candidate.candidate for candidate in self._cluster.election("jobs").candidates()}

    def stays(self, candidates, seconds=QUIET_S):
        assert candidates
        time.sleep(seconds)
        assert self.candidates() == candidates

    def empties(self, guard):
        until(lambda: not self.candidates(), lambda: guard.output)

    def files(self):
        return sorted(self.volume.iterdir())
