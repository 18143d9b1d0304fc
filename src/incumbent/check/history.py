"""Read a recorded history: JSON lines, one event each. Its format is described in docs/reference/history.md. PURE.

Times are nanoseconds of one host's clock, which also counts while the host is suspended. So the lines of several processes
can be sorted by time.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from incumbent.errors import InvalidInput


class HistoryEventKind(StrEnum):
    # Written by a candidate's process:
    ELECTED = "elected"  # a term begins: token, deadline_ns
    EXTENDED = "extended"  # a renewal was confirmed: token, deadline_ns
    JEOPARDY = "jeopardy"  # a renewal is overdue, the term still holds: token
    ENDED = "ended"  # the term is over: token, reason
    ACTING = "acting"  # the process has checked its term and is about to act: token
    # Written by a resource:
    ACCEPTED = "accepted"  # a write was done: token
    REFUSED = "refused"  # a write was refused: token, highest
    # Written by an operator or a test:
    KILLED = "killed"
    STOPPED = "stopped"
    CONTINUED = "continued"
    # For the progress rule:
    AVAILABLE = "available"  # a healthy, eligible process wants to lead: election, process
    UNAVAILABLE = "unavailable"  # it no longer does: election, process
    OUTAGE = "outage"  # the engine may be unreachable from now on
    RECOVERED = "recovered"  # one outage is over


OF_A_CANDIDATE: Final = {
    HistoryEventKind.ELECTED,
    HistoryEventKind.EXTENDED,
    HistoryEventKind.JEOPARDY,
    HistoryEventKind.ENDED,
    HistoryEventKind.ACTING,
}
OF_A_RESOURCE: Final = {HistoryEventKind.ACCEPTED, HistoryEventKind.REFUSED}
OF_THE_ENGINE: Final = {HistoryEventKind.OUTAGE, HistoryEventKind.RECOVERED}
WITH_ELECTION: Final = {
    *OF_A_CANDIDATE,
    *OF_A_RESOURCE,
    HistoryEventKind.AVAILABLE,
    HistoryEventKind.UNAVAILABLE,
}
DIGITS_MAX: Final = 19  # of a token, which is below 2**63
WITH_DEADLINE: Final = {HistoryEventKind.ELECTED, HistoryEventKind.EXTENDED}


@dataclass(frozen=True, slots=True)
class HistoryEvent:
    kind: HistoryEventKind
    time_ns: int
    line: int  # counted through all files of the history, so it identifies the event
    election: str = ""
    candidate: str = ""
    process: str = ""  # one run of a process, for example "pid@start time"
    token: int = 0
    deadline_ns: int = 0
    highest: int = 0
    reason: str = ""
    file: str = ""
    lines_before: int = 0  # in the files that precede this one

    @property
    def place(self) -> str:
        """The file and the line in it, for messages."""
        return _place(self.file, self.line - self.lines_before)


def parse(lines: Iterable[str]) -> Sequence[HistoryEvent]:
    """The events of a history, sorted by time. Blank lines are skipped.

    Raises InvalidInput that names the line and the field.
    """
    return parse_files([("", lines)])


def parse_files(files: Iterable[tuple[str, Iterable[str]]]) -> Sequence[HistoryEvent]:
    """Like `parse`, for the names and lines of several files. An error also names the file."""
    events: list[HistoryEvent] = []
    lines_before = 0
    for file, lines in files:
        number = 0
        for number, line in enumerate(lines, start=1):
            if line.strip():
                events.append(_event(line, file, number, lines_before))
        lines_before += number
    return sorted(events, key=lambda event: event.time_ns)  # events with equal times keep their order


def _place(file: str, number: int) -> str:
    return f"{file}, line {number}" if file else f"line {number}"


def _event(line: str, file: str, number: int, lines_before: int) -> HistoryEvent:
    place = _place(file, number)
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError) as error:
        # The decoder's own position would always say "line 1".
        cause = f"{error.msg}: column {error.colno}" if isinstance(error, json.JSONDecodeError) else error
        raise InvalidInput(
            place,
            f"is not valid JSON ({cause})",
            "write one JSON object per line, or delete an incomplete line",
        ) from error
    if not isinstance(fields, Mapping):
        raise InvalidInput(place, "is not a JSON object", "write one JSON object per line")
    take = _Taker(place, fields)
    try:
        kind = HistoryEventKind(str(fields.get("event")))
    except ValueError as error:
        raise take.error("event", "a known event", f"use one of {', '.join(HistoryEventKind)}") from error
    return HistoryEvent(
        kind,
        take.integer("time_ns"),
        lines_before + number,
        election=take.text("election") if kind in WITH_ELECTION else "",
        candidate=take.text("candidate") if kind in OF_A_CANDIDATE else "",
        process=take.text("process") if kind not in OF_A_RESOURCE | OF_THE_ENGINE else "",
        token=take.integer("token") if kind in OF_A_CANDIDATE | OF_A_RESOURCE else 0,
        deadline_ns=take.integer("deadline_ns") if kind in WITH_DEADLINE else 0,
        highest=take.integer("highest") if kind is HistoryEventKind.REFUSED else 0,
        reason=take.text("reason") if kind is HistoryEventKind.ENDED else "",
        file=file,
        lines_before=lines_before,
    )


@dataclass(frozen=True, slots=True)
class _Taker:
    place: str
    fields: Mapping[str, Any]

    def integer(self, name: str) -> int:
        value = self.fields.get(name)
        # Tokens may be text, because JSON readers that use doubles lose digits above 2**53.
        if name in ("token", "highest") and isinstance(value, str) and _is_number(value):
            value = int(value)
        if not isinstance(value, int) or isinstance(value, bool) or value < 0:
            raise self.error(name, "a non-negative integer", "use 0 or a higher integer")
        return value

    def text(self, name: str) -> str:
        value = self.fields.get(name)
        if not isinstance(value, str) or not value:
            raise self.error(name, "a name", "use a non-empty string")
        return value

    def error(self, name: str, expected: str, fix: str) -> InvalidInput:
        problem = f"{self.fields[name]!r:.80} is not {expected}" if name in self.fields else "is missing"
        return InvalidInput(f"{self.place}, {name}", problem, fix)


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= DIGITS_MAX
