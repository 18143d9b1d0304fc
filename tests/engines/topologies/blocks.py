"""Processes that take blocking locks with the default settings, and whose blocks ignore the loss of a term.

    python -m tests.engines.topologies.blocks URL hold|try LOCK...

One line on standard input makes the process connect, and a second one ends its block. It prints its states.
"""

import logging
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress

import incumbent
from incumbent.demo.election.guardians import GuardianProcesses
from incumbent.recipes import Lock
from tests.engines.candidates import ROOT
from tests.lines import complete_lines


class Blocks:
    def __init__(self, url, log, environment):
        self._url, self._log, self._environment = url, log, os.environ | (environment or {})
        self._processes = {}

    def start(self, name, *arguments):
        with self._log.open("ab") as log, self._log.with_name(name).open("wb") as states:
            self._processes[name] = subprocess.Popen(
                [sys.executable, "-u", "-m", __name__, self._url, *arguments],
                cwd=ROOT, stdin=subprocess.PIPE, stdout=states, stderr=log, env=self._environment, bufsize=0,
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


def main(url, how, *names):
    input()
    with incumbent.blocking.connect(url) as cluster, suppress(incumbent.LeadershipLost), ExitStack() as stack:
        print("connected")
        locks = [Lock(cluster, name) for name in names]
        terms = [stack.enter_context(lock.hold() if how == "hold" else lock.try_hold(0)) for lock in locks]
        print("skipped" if None in terms else "inside")
        input()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format=f"%(asctime)s {sys.argv[2:]}: %(message)s")
    main(*sys.argv[1:])
