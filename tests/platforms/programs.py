"""Starts Python programs on any platform, and waits for what they print."""

import os
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).parents[2]
PATIENCE_S = 50.0
CANDIDATE = """
import sys, incumbent
with incumbent.blocking.connect(sys.argv[1], ttl=float(sys.argv[2])) as cluster:
    print("connected")
    with cluster.election(sys.argv[3], fenced=True).campaign() as term:
        print("leading with token", term.token)
        sys.stdin.read()
"""


def until(condition, what, patience_s=PATIENCE_S):
    deadline_s = time.monotonic() + patience_s
    while not (found := condition()):
        assert time.monotonic() < deadline_s, f"timed out waiting for {what}"
        time.sleep(0.02)
    return found


class Program:
    def __init__(self, process, log):
        self.process, self._log = process, log

    @property
    def output(self):
        return self._log.read_text(errors="replace")

    def wait_for(self, text, patience_s=PATIENCE_S):
        """The rest of the first whole line that has this text."""
        until(
            lambda: "\n" in self.output.partition(text)[2] or self.process.poll() is not None,
            text,
            patience_s,
        )
        assert text in self.output, self.output
        return self.output.partition(text)[2].splitlines()[0]

    def kill(self):
        self.process.kill()
        self.process.wait()


@contextmanager
def running(directory, *arguments, **variables):
    log = directory / f"{os.urandom(4).hex()}.log"
    environment = {**os.environ, "PYTHONUNBUFFERED": "1", **variables}
    command = [sys.executable, *map(str, arguments)]
    with (
        log.open("wb") as output,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=output, stderr=output, env=environment
        ) as process,
    ):
        try:
            yield Program(process, log)
        finally:
            process.kill()


def command(*words):
    """Run the `incumbent` command to its end."""
    return subprocess.run(
        [sys.executable, "-m", "incumbent", *words], input="", capture_output=True, text=True, check=False
    )
