"""Read a recorded history: JSON lines, one event each. Its format is described in docs/reference/history.md. PURE.

Times are nanoseconds of one host's clock, which also counts while the host is suspended. So the lines of several processes
can be sorted by time.
"""

from __future__ import annotations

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
    line: int  # of the event in the history, for messages
    election: str = ""
    candidate: str = ""
    process: str = ""  # one run of a process, for example "pid@start time"
    token: int = 0
    deadline_ns: int = 0
    highest: int = 0
    reason: str = ""


def parse(lines: Iterable[str]) -> Sequence[HistoryEvent]:
    """The events of a history, sorted by time. Blank lines are skipped.

    Raises InvalidInput that names the line and the field.
    """
    events = [_event(number, line) for number, line in enumerate(lines, start=1) if line.strip()]
    return sorted(events, key=lambda event: event.time_ns)  # events with equal times keep their order


def _event(number: int, line: str) -> HistoryEvent:
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise InvalidInput(
            f"line {number}", f"is not JSON ({error})", "give one JSON object per line"
        ) from error
    if not isinstance(fields, Mapping):
        raise InvalidInput(f"line {number}", "is not a JSON object", "give one JSON object per line")
    try:
        kind = HistoryEventKind(str(fields.get("event")))
    except ValueError as error:
        known = ", ".join(HistoryEventKind)
        raise InvalidInput(
            f"line {number}, event", f"{fields.get('event')!r} is unknown", f"use one of {known}"
        ) from error
    take = _Taker(number, fields)
    return HistoryEvent(
        kind,
        take.integer("time_ns"),
        number,
        election=take.text("election") if kind in WITH_ELECTION else "",
        candidate=take.text("candidate") if kind in OF_A_CANDIDATE else "",
        process=take.text("process") if kind not in OF_A_RESOURCE | OF_THE_ENGINE else "",
        token=take.integer("token") if kind in OF_A_CANDIDATE | OF_A_RESOURCE else 0,
        deadline_ns=take.integer("deadline_ns") if kind in WITH_DEADLINE else 0,
        highest=take.integer("highest") if kind is HistoryEventKind.REFUSED else 0,
        reason=take.text("reason") if kind is HistoryEventKind.ENDED else "",
    )


@dataclass(frozen=True, slots=True)
class _Taker:
    number: int
    fields: Mapping[str, Any]

    def integer(self, name: str) -> int:
        value = self.fields.get(name)
        # Tokens may be text, because JSON readers that use doubles lose digits above 2**53.
        if name in ("token", "highest") and isinstance(value, str) and _is_number(value):
            value = int(value)
        if not isinstance(value, int) or isinstance(value, bool) or value < 0:
            raise InvalidInput(
                f"line {self.number}, {name}", f"{value!r} is not a whole number", "give one, 0 or more"
            )
        return value

    def text(self, name: str) -> str:
        value = self.fields.get(name)
        if not isinstance(value, str) or not value:
            raise InvalidInput(
                f"line {self.number}, {name}", f"{value!r} is not a name", "give a text that is not empty"
            )
        return value


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= DIGITS_MAX
