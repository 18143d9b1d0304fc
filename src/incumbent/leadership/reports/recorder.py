"""Writes the history that `incumbent check` reads: one JSON line per event (docs/reference/history.md).

The checker has its own parser, so that it shares no code with what it checks.

These files are stored data since release 0.4.0, so later releases must read them.
"""

import json
import math
import os
from pathlib import Path
from typing import Final

from incumbent._public import public
from incumbent.errors import InvalidInput
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.term import Term
from incumbent.system import native
from incumbent.system.clock import BoottimeClock
from incumbent.system.open_files import append, open_file
from incumbent.system.process import process_start_ticks

CLOCK: Final = BoottimeClock()
CATCH_UP_NS_MAX: Final = 1_000_000_000
"""How long `Recorder.check` waits for the listener's thread."""
CATCH_UP_POLL_S: Final = 0.001


@public("incumbent")
class Recorder:
    """Records a history for ``incumbent check``. Pass it to an election as `listener`::

        recorder = incumbent.Recorder("history.jsonl")
        election = client.election("jobs", listener=recorder)

    Threads, forked children and other processes of the same host can share the file, except on Windows, where
    each process needs its own. Nothing is buffered, so the history is usable after ``kill -9``, and there is
    nothing to close.

    Args:
        path: The file to append to. It is created if it doesn't exist.

    Raises:
        InvalidInput: The file can't be written.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = Path(path).absolute()
        # By election and candidate: the newest token in the file, and the time up to which the file covers its term.
        self._covered: dict[tuple[str, str], tuple[int, float]] = {}
        try:
            self._append(b"")
        except OSError as error:
            raise InvalidInput(
                "path", f"{path} cannot be written: {error.strerror}", "use a file in a writable directory"
            ) from error

    def __call__(self, event: TermEvent) -> None:
        """Record an event of a term."""
        name, details = event.kind.value, dict[str, object]()
        until_ns: float = event.deadline_ns
        if event.kind in (EventKind.LOST, EventKind.RELEASED):
            name, details, until_ns = "ended", {"reason": str(event.reason)}, math.inf
        elif event.kind is not EventKind.JEOPARDY:
            details = {"deadline_ns": event.deadline_ns}
        self._of_term(name, event.election, event.candidate, event.token, event.time_ns, details)
        if event.kind is not EventKind.JEOPARDY:
            self._covered[event.election, event.candidate] = event.token, until_ns

    def check(self, term: Term) -> None:
        """Call ``term.check()``, and record that this process is about to act as the leader.

        This recorder must be the election's listener. Listeners run in another thread, so the call blocks until
        the term's start or latest renewal is in the file, for one second at most.

        Raises:
            LeadershipLost: The term has ended. Nothing is recorded.
        """
        time_ns = CLOCK.now_ns()  # read first, so that a pause cannot move the event out of its term
        term.check()
        self._acting(term.election, term.candidate, term.token, time_ns)

    def record(self, event: str, *, time_ns: int | None = None, **fields: object) -> None:
        """Record any other event, for example ``record("killed", process=name)``.

        Args:
            event: The event's name in the history format.
            time_ns: When it happened, on the clock of `TermEvent.time_ns`. The default is now.
            **fields: The event's other fields.

        Raises:
            OSError: The file can't be written.
        """
        line = {"event": event, "time_ns": CLOCK.now_ns() if time_ns is None else time_ns, **fields}
        self._append(json.dumps(line).encode() + b"\n")

    @staticmethod
    def process_name(pid: int) -> str:
        """Return the name of a process in a history: its PID and start time. The process must still exist."""
        return f"{pid}@{process_start_ticks(pid)}"

    def _acting(self, election: str, candidate: str, token: int, time_ns: int) -> None:
        # Without the wait, a kill could leave a history in which this process acted outside its recorded term.
        # Polling needs no lock, which a fork could copy while it is held.
        give_up_ns = CLOCK.now_ns() + CATCH_UP_NS_MAX
        while self._covered.get((election, candidate), (0, 0)) < (token, time_ns):
            if CLOCK.now_ns() >= give_up_ns:
                break
            native.sleep(CATCH_UP_POLL_S)
        self._of_term("acting", election, candidate, token, time_ns, {})

    def _of_term(
        self, name: str, election: str, candidate: str, token: int, time_ns: int, details: dict[str, object]
    ) -> None:
        self.record(
            name,
            time_ns=time_ns,
            election=election,
            candidate=candidate,
            process=self.process_name(os.getpid()),
            token=token,
            **details,
        )

    def _append(self, line: bytes) -> None:
        """One write in append mode, so that the lines of different writers never mix."""
        fd = open_file(self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            if append(fd, line) < len(line):
                raise OSError(f"only part of an event was written to {self._path}; check the free disk space")
        finally:
            native.close(fd)
