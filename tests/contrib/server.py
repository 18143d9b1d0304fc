"""Runs a program with leaders in a directory of its own, strikes the leader, and waits for the next one."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.contrib.judge import Act, acts

PROGRAMS = Path(__file__).parent / "programs"
SRC = Path(__file__).parents[2] / "src"
PATIENCE_S = 30.0
UVICORN = "uvicorn --port 0 --workers 2 --timeout-worker-healthcheck 15"
"""On a busy machine workers start slowly, and uvicorn kills those that do not answer after 5 s. But it also waits this long
for a worker that dies during a check, so the timeout must be well below PATIENCE_S."""


class Server:
    """One or more programs that share an election and a history."""

    def __init__(self, directory: Path, **environment: str) -> None:
        self.directory = directory
        self.history = directory / "history"
        self.url = f"local://{directory}/election"
        self._log = directory / "log"
        self._environment = os.environ | {
            "PYTHONPATH": os.pathsep.join(map(str, [PROGRAMS, SRC])),
            "INCUMBENT_URL": self.url,
            "HISTORY": str(self.history),
        } | environment  # fmt: skip

    @contextmanager
    def running(self, *command: str, **environment: str) -> Iterator[subprocess.Popen[bytes]]:
        """A command of Python modules; at the end of the block it and its group are killed if they still run."""
        with self._log.open("ab") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", *command],
                cwd=self.directory,
                env=self._environment | environment,
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                start_new_session=True,
            )
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def wait(self, condition: Callable[[list[Act]], object], within_s: float = PATIENCE_S) -> list[Act]:
        """Until the history fulfils the condition."""
        end_s = time.monotonic() + within_s
        while not condition(history := acts(self.history)):
            assert time.monotonic() < end_s, self.log[-4000:]
            time.sleep(0.01)
        return history

    def next_act(
        self, after_ns: int = 0, not_of: int = 0, meanwhile: Callable[[], object] = lambda: None
    ) -> Act:
        """The first act after that time of a process other than `not_of`. `meanwhile` is called again and again until then."""

        def found(history: list[Act]) -> Iterator[Act]:
            return (act for act in history if act.at_ns > after_ns and act.pid != not_of)

        return next(found(self.wait(lambda history: meanwhile() or any(found(history)))))

    @property
    def log(self) -> str:
        return self._log.read_text()


def strike(pid: int, how: signal.Signals, stopped_s: float) -> int:
    """Send the signal; a stopped process goes on after that time. Returns when it was sent."""
    sent_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
    os.kill(pid, how)
    if how is signal.SIGSTOP:
        time.sleep(stopped_s)
        with suppress(ProcessLookupError):  # its supervisor has replaced it
            os.kill(pid, signal.SIGCONT)
    return sent_ns
