"""Reads the JSON of each view into one form, using only the keys that users can rely on."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

COMMANDS = ("history", "status", "why", "list")
HEALTH_VIEWS = ("status", "why", "list", "dashboard")


class Range(NamedTuple):
    """An exact value has the same `low` and `high`."""

    low: float
    high: float

    @classmethod
    def of(cls, low: float | None, high: float | None) -> Range | None:
        return None if high is None else cls(high if low is None else low, high)


class ShownTerm(NamedTuple):
    token: int
    candidate: str
    began_ms: float
    ended: Range | None = None
    gap: Range | None = None
    reason: str | None = None
    error: str | None = None


@dataclass(frozen=True)
class Sample:
    """What a view showed at some moment between `asked_ms` and `answered_ms`."""

    view: str
    asked_ms: float
    answered_ms: float
    healthy: bool = False
    leader: str | None = None
    statements: Mapping[str, str] = field(default_factory=dict)
    terms: Sequence[ShownTerm] = ()


class Scrape(NamedTuple):
    """One response of a candidate's metrics endpoint."""

    exporter: str
    instance: str
    started_ms: float
    """When the process was started."""
    asked_ms: float
    answered_ms: float
    values: Mapping[str, float]
    """By series, such as ``incumbent_leads{election="e"}``."""

    def total(self, metric: str) -> float:
        return sum(value for series, value in self.values.items() if series.startswith(metric + "{"))


def of_command(view: str, asked_ms: float, answered_ms: float, code: int, data: Mapping[str, Any]) -> Sample:
    """`data` is the output of ``incumbent VIEW --json``, and empty if it printed none."""
    shown: dict[str, Any] = {}
    if view == "history":
        shown = {"terms": [_record(record) for record in data.get("history", ())]}
    elif view == "status":
        leader = data.get("leader")
        shown = {"leader": leader, "healthy": code == 0 and leader is not None and not data.get("problems")}
    elif view == "why":
        statements = {one["code"]: one["text"] for one in reversed(data.get("why", ()))}
        first = [one["code"] for one in data.get("why", ())[:1]]
        shown = {
            "statements": statements,
            "healthy": first in (["leads"], ["starting"]) or "idle" in statements,
        }
    elif data.get("elections"):
        (election,) = data["elections"]
        shown = {"leader": election["leader"], "healthy": election["problem"] is None}
    return Sample(view, asked_ms, answered_ms, **shown)


def of_dashboard(status: Mapping[str, Any], view: Mapping[str, Any], answered_ms: float) -> Sample:
    """One event of an election's page. Unless the status is "live", the page says that its data is old."""
    row = view.get("row")
    if status["state"] != "live" or row is None:
        return Sample("dashboard", status["now"], answered_ms)
    terms = [_timeline_term(term) for term in view["terms"]]
    return Sample(
        "dashboard", status["now"], answered_ms, row["state"] in ("ok", "idle"), row["leader"], terms=terms
    )


def _record(record: Mapping[str, Any]) -> ShownTerm:
    return ShownTerm(
        record["token"],
        record["candidate"],
        record["began_ms"],
        Range.of(record.get("ended_after_ms"), record.get("ended_ms")),
        Range.of(None, record.get("gap_ms")) or Range.of(0, record.get("gap_max_ms")),
        record.get("reason"),
        record.get("error"),
    )


def _timeline_term(term: Mapping[str, Any]) -> ShownTerm:
    earliest_ms = term.get("ended_after") or (term["began"] if term["estimated"] else None)
    return ShownTerm(
        int(term["token"]),
        term["candidate"],
        term["began"],
        Range.of(earliest_ms, term["ended"]),
        Range.of(None, term["gap"]) or Range.of(0, term.get("gap_max")),
        term["reason"],
        term.get("error"),
    )
