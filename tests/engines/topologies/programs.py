"""Processes that wait for a line on standard input before each stage, and print their states."""

import signal
import subprocess
import sys
from contextlib import contextmanager

from incumbent.demo.election.guardians import GuardianProcesses
from tests.engines.candidates import ROOT
from tests.lines import complete_lines


class Programs:
    """`command` is a module and its first arguments."""

    def __init__(self, command, log):
        self._command = command
        self._log = log
        self._processes = {}

    def start(self, name, *arguments):
        with self._log.open("ab") as log, self._log.with_name(name).open("wb") as states:
            self._processes[name] = subprocess.Popen(
                [sys.executable, "-u", "-m", *self._command, *arguments],
                cwd=ROOT, stdin=subprocess.PIPE, stdout=states, stderr=log, bufsize=0,
            )  # fmt: skip

    def proceed(self, name):
        self._processes[name].stdin.write(b"\n")

    def state(self, name):
        return ["", *complete_lines(self._log.with_name(name))][-1].strip()

    @contextmanager
    def paused(self, name):
        self._processes[name].send_signal(signal.SIGSTOP)
        yield
        self._processes[name].send_signal(signal.SIGCONT)

    def crash(self, name):
        """Kill the process and its guardian, like the loss of their host."""
        with self._processes.pop(name) as process, GuardianProcesses([process.pid]) as guardians:
            process.kill()
            guardians.kill()

    def close(self):
        for name in list(self._processes):
            self.crash(name)
