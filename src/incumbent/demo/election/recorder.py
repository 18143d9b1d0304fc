"""Writes a process's history, one JSON line per event, as `incumbent check` reads it (docs/reference/history.md)."""

from __future__ import annotations

import json
import os
import threading
from pathlib import Path
from typing import Final

from incumbent.leadership.events import EventKind, TermEvent
from incumbent.system.clock import BoottimeClock
from incumbent.system.open_files import open_file
from incumbent.system.process import process_start_ticks

CLOCK = BoottimeClock()
BEGIN_S_MAX: Final = 1.0
"""Timeout for recording the beginning of a term."""


def process_name(pid: int) -> str:
    """A name for one start of one process. It stays unique when the kernel reuses the pid."""
    return f"{pid}@{process_start_ticks(pid)}"


class Recorder:
    """Appends events to a file. Each event is one write, so a killed process never leaves half a line."""

    def __init__(self, path: Path) -> None:
        self._fd = open_file(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    def record(self, event: str, *, time_ns: int | None = None, **fields: object) -> None:
        """Write one event that happened at `time_ns`, by default now."""
        line = {"event": event, "time_ns": CLOCK.now_ns() if time_ns is None else time_ns, **fields}
        os.write(self._fd, json.dumps(line).encode() + b"\n")

    def close(self) -> None:
        os.close(self._fd)


class TermRecorder:
    """A listener that records every event of an election's terms. A separate thread calls it."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._process = process_name(os.getpid())
        self._begun: dict[str, int] = {}  # the newest token whose beginning is recorded, by election
        self._began = threading.Condition()

    def __call__(self, event: TermEvent) -> None:
        fields: dict[str, object] = {
            "election": event.election,
            "candidate": event.candidate,
            "process": self._process,
            "token": event.token,
        }
        match event.kind:
            case EventKind.ELECTED | EventKind.EXTENDED:
                fields["deadline_ns"] = event.deadline_ns
            case EventKind.LOST | EventKind.RELEASED:
                fields["reason"] = str(event.reason)
            case EventKind.JEOPARDY:
                pass
        ended = event.kind in (EventKind.LOST, EventKind.RELEASED)
        self._recorder.record("ended" if ended else event.kind.value, time_ns=event.time_ns, **fields)
        if event.kind is EventKind.ELECTED:
            with self._began:
                self._begun[event.election] = event.token
                self._began.notify_all()

    def acting(self, election: str, candidate: str, token: int, *, time_ns: int) -> None:
        """Record that the process passed its check at `time_ns`. First waits until the beginning of the term is recorded: otherwise a kill
        between the two would leave a history in which a process acted without having been elected."""
        with self._began:
            self._began.wait_for(lambda: self._begun.get(election, 0) >= token, BEGIN_S_MAX)
        self._recorder.record(
            "acting",
            time_ns=time_ns,
            election=election,
            candidate=candidate,
            process=self._process,
            token=token,
        )
