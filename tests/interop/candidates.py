"""Processes that stand in one election and what is done to them; all that happens goes into one history.

A candidate of another library is a small program around that library. It prints ``leads TOKEN TIME`` and ``ended TOKEN TIME``, the time in
nanoseconds of the wall clock, and says so before it lets go. For a line on its standard input it resigns, and stands again.
"""

import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from incumbent.check.history import HistoryEventKind
from incumbent.demo.election.guardians import GuardianProcesses
from incumbent.demo.election.recorder import CLOCK, Recorder, process_name
from tests.interop.judge import Trouble
from tests.interop.ours import ELECTION
from tests.interop.relay import Relay
from tests.servers import family

ROOT: Final = Path(__file__).parents[2]
OURS: Final = "ours"
FOREVER_NS: Final = 1 << 62
"""Others name no deadline."""


class Candidate:
    """One process at a time by this name. `command` is what starts it."""

    kind = OURS
    can_be_killed = True
    """And stopped, and cut off: its session ends in good time."""

    def __init__(self, name: str, command: Sequence[str], relay: Relay, history: Path) -> None:
        self.name = name
        self.troubles = list[Trouble]()
        self.relay = relay
        self._command = command
        self._log = history.with_name(f"{name}.log")
        self._recorder = Recorder(history)
        self._since_ns = 0

    def start(self) -> None:
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                self._command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        self.process = process_name(self._process.pid)

    def resign(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write("\n")
        self._process.stdin.flush()

    def kill(self) -> None:
        """And start it again."""
        family.pause(self._process.pid)  # between a look at the clock and the kill it would act on
        killed_ns = CLOCK.now_ns()
        self._process.kill()
        self._reap()
        self._recorder.record(HistoryEventKind.KILLED.value, time_ns=killed_ns, process=self.process)
        self.start()

    def stop(self) -> None:
        family.pause(self._process.pid)
        self._since_ns = CLOCK.now_ns()
        self._recorder.record(HistoryEventKind.STOPPED.value, process=self.process)

    def go_on(self) -> None:
        self._recorder.record(HistoryEventKind.CONTINUED.value, process=self.process)
        self.troubles.append(Trouble(self.process, self._since_ns, CLOCK.now_ns(), awake=False))
        self._process.send_signal(signal.SIGCONT)

    def cut(self) -> None:
        self._since_ns = CLOCK.now_ns()
        self.relay.cut()

    def mend(self) -> None:
        self.troubles.append(Trouble(self.process, self._since_ns, CLOCK.now_ns(), awake=True))
        self.relay.mend()

    def close(self) -> None:
        with GuardianProcesses([self._process.pid]) as kin:  # guardians
            self._process.kill()
            self._reap()
            kin.kill()
        self._recorder.close()
        self.relay.close()

    def wait(self, timeout_s: float) -> int:
        """Until it ends by itself; its exit status."""
        return self._process.wait(timeout_s)

    def said(self) -> str:
        """On its standard error, for a test that fails."""
        return f"{self.name}: {self._log.read_text()[-1000:]}"

    def _reap(self) -> None:
        self._process.communicate()


class Ours(Candidate):
    """`url`: where it finds the servers, by way of the relay."""

    def __init__(
        self,
        name: str,
        url: Callable[[Relay], str],
        ttl_s: float,
        relay: Relay,
        history: Path,
        *,
        guardian: bool = False,
    ) -> None:
        words = [url(relay), str(ttl_s), str(history), name, "guardian" if guardian else "alone"]
        super().__init__(name, [sys.executable, "-m", "tests.interop.ours", *words], relay, history)


class Foreign(Candidate):
    """`kind` is the recipe that it follows; `command` gets the relay and the name."""

    def __init__(
        self,
        kind: str,
        name: str,
        command: Callable[[Relay, str], Sequence[str]],
        relay: Relay,
        history: Path,
    ) -> None:
        super().__init__(name, command(relay, name), relay, history)
        self.kind = kind

    def start(self) -> None:
        super().start()
        self._reader = threading.Thread(target=self._listen, args=(self._process, self.process), daemon=True)
        self._reader.start()

    def _reap(self) -> None:
        self._reader.join()  # before its pipe and the history are closed
        super()._reap()

    def _listen(self, process: subprocess.Popen[str], known_as: str) -> None:
        assert process.stdout is not None
        to_boottime_ns = _boottime_ahead_ns()
        for line in process.stdout:
            what, token, wall_ns = line.split()
            self.record(what, int(token), known_as, int(wall_ns) + to_boottime_ns)

    def record(self, what: str, token: int, known_as: str, time_ns: int) -> None:
        kind, more = (
            (HistoryEventKind.ELECTED, {"deadline_ns": FOREVER_NS})
            if what == "leads"
            else (HistoryEventKind.ENDED, {"reason": what})
        )
        self._recorder.record(
            kind.value, time_ns=time_ns, election=ELECTION, candidate=self.name, process=known_as, token=token, **more
        )  # fmt: skip


def _boottime_ahead_ns() -> int:
    """Of the wall clock: the least of a few looks, since a busy machine may pause between the two."""

    def look() -> tuple[int, int]:
        before_ns, wall_ns, after_ns = CLOCK.now_ns(), time.time_ns(), CLOCK.now_ns()
        return after_ns - before_ns, before_ns - wall_ns

    return min(look() for _ in range(10))[1]
