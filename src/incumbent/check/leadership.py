"""Check a recorded election. Did two processes lead at once, did tokens always rise, did a process act without leading? PURE.

A leadership is one token of one process. It begins with ELECTED. It ends with ENDED, with KILLED, or at its last recorded
deadline, whichever comes first. The deadline counts because a stopped process cannot write that its term has ended, and must
not lead after it.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise
from typing import Final

from incumbent.check.history import HistoryEvent, HistoryEventKind
from incumbent.check.progress import ElectionStall, stalls


class ElectionVerdict(StrEnum):
    OK = "ok"
    VIOLATED = "violated"
    UNKNOWN = "unknown"  # there is nothing to check, or lines are missing; never counts as ok


class ElectionFault(StrEnum):
    OVERLAP = "overlap"  # two leaderships of one election at the same time
    TOKEN_NOT_RISING = "token_not_rising"  # noqa: S105 - a later leadership has no higher token
    TOKEN_TWICE = "token_twice"  # noqa: S105 - two leaderships have one token
    ACTED_OUTSIDE_TERM = "acted_outside_term"  # a process acted while it did not lead
    ACCEPTED_STALE = "accepted_stale"  # a resource accepted a lower token after a higher one
    # a resource accepted a token with which no process was elected
    ACCEPTED_FROM_NOBODY = "accepted_from_nobody"
    # a resource refused a token that is not below the highest that it has seen
    REFUSED_WRONGLY = "refused_wrongly"
    NO_PROGRESS = "no_progress"  # no work was done within the bound: see `progress`


@dataclass(frozen=True, slots=True)
class ElectionFinding:
    fault: ElectionFault
    election: str
    explanation: str
    lines: tuple[int, ...]  # of the events that show it


@dataclass(frozen=True, slots=True)
class RecordedLeadership:
    election: str
    candidate: str
    process: str
    token: int
    start_ns: int
    end_ns: int
    line: int


@dataclass(frozen=True, slots=True)
class ElectionJudgement:
    verdict: ElectionVerdict
    findings: tuple[ElectionFinding, ...]
    leaderships: tuple[RecordedLeadership, ...]  # by their start
    accepted: int
    refused: int
    # events that are missing in the history; without them the verdict cannot be OK
    gaps: tuple[str, ...] = ()
    longest_stall_ns: int | None = None  # None: progress was not checked

    @property
    def overlaps(self) -> int:
        return sum(finding.fault is ElectionFault.OVERLAP for finding in self.findings)

    @property
    def tokens(self) -> Mapping[str, Sequence[int]]:
        """By election, the tokens in the order of their leaderships."""
        tokens: dict[str, list[int]] = defaultdict(list)
        for leadership in self.leaderships:
            tokens[leadership.election].append(leadership.token)
        return tokens


def judge(events: Sequence[HistoryEvent], *, progress_within_ns: int | None = None) -> ElectionJudgement:
    """Check a history whose events are sorted by time, as `history.parse` returns them.

    The progress rule applies only if `progress_within_ns` gives its bound.
    """
    leaderships = _leaderships(events)
    findings: list[ElectionFinding] = []
    gaps = _gaps(leaderships, events)
    stalled = {} if progress_within_ns is None else stalls(events)
    leaderships_of = _by_election(leaderships)
    events_of = _by_election([event for event in events if event.election])
    for election, its_events in sorted(events_of.items()):
        mine = leaderships_of.get(election, [])
        findings += _overlaps(mine)
        findings += _tokens(mine)
        findings += _acts(mine, its_events)
        findings += _resource(mine, its_events)
        if progress_within_ns is not None:
            findings += _too_long(stalled[election], election, progress_within_ns)
            if not stalled[election]:
                gaps.append(
                    f"{election}: progress cannot be checked; record an `available` event for each candidate, outside any outage"
                )
    verdict = (
        ElectionVerdict.VIOLATED if findings else ElectionVerdict.UNKNOWN if gaps else ElectionVerdict.OK
    )
    count = {
        kind: sum(event.kind is kind for event in events)
        for kind in (HistoryEventKind.ACCEPTED, HistoryEventKind.REFUSED)
    }
    return ElectionJudgement(
        verdict,
        tuple(findings),
        tuple(leaderships),
        count[HistoryEventKind.ACCEPTED],
        count[HistoryEventKind.REFUSED],
        tuple(gaps),
        max((stall.duration_ns for found in stalled.values() for stall in found), default=None),
    )


def _by_election[T: (HistoryEvent, RecordedLeadership)](items: Sequence[T]) -> dict[str, list[T]]:
    groups: dict[str, list[T]] = {}
    for item in items:
        groups.setdefault(item.election, []).append(item)
    return groups


@dataclass(slots=True)
class _Open:
    """A leadership whose end is not known yet."""

    elected: HistoryEvent
    deadline_ns: int
    ends: list[int] = field(default_factory=list)

    def close(self) -> RecordedLeadership:
        event = self.elected
        end_ns = max(min([self.deadline_ns, *self.ends]), event.time_ns)
        return RecordedLeadership(
            event.election, event.candidate, event.process, event.token, event.time_ns, end_ns, event.line
        )


_Key = tuple[str, str, int]  # election, process, token


def _leaderships(events: Sequence[HistoryEvent]) -> list[RecordedLeadership]:
    begun: list[_Open] = []
    latest: dict[_Key, _Open] = {}
    not_killed = defaultdict[str, list[_Open]](list)  # by process
    for event in events:
        key = (event.election, event.process, event.token)
        if event.kind is HistoryEventKind.ELECTED:
            latest[key] = _Open(event, event.deadline_ns)
            begun.append(latest[key])
            not_killed[event.process].append(latest[key])
        elif event.kind is HistoryEventKind.EXTENDED and key in latest:
            latest[key].deadline_ns = max(latest[key].deadline_ns, event.deadline_ns)
        elif event.kind is HistoryEventKind.ENDED and key in latest:
            latest[key].ends.append(event.time_ns)
        elif event.kind is HistoryEventKind.KILLED:
            for open_ in not_killed.pop(event.process, []):
                open_.ends.append(event.time_ns)
    return [open_.close() for open_ in begun]


def _gaps(leaderships: Sequence[RecordedLeadership], events: Sequence[HistoryEvent]) -> list[str]:
    """Events of leaderships that begin nowhere in the history: a file or some lines are missing."""
    if not leaderships:
        return ["the history has no `elected` event; pass the files of all candidates"]
    begun = {(leadership.election, leadership.process, leadership.token) for leadership in leaderships}
    tokens = {(leadership.election, leadership.token) for leadership in leaderships}
    gaps: list[str] = []
    for event in events:
        if event.kind in (HistoryEventKind.EXTENDED, HistoryEventKind.JEOPARDY, HistoryEventKind.ENDED):
            if (event.election, event.process, event.token) not in begun:
                gaps.append(
                    f"{event.place}: the `{event.kind}` event of token {event.token} has no `elected` event; "
                    "pass the files of all candidates"
                )
        elif event.kind is HistoryEventKind.REFUSED and (event.election, event.highest) not in tokens:
            gaps.append(
                f"{event.place}: the resource had seen token {event.highest}, which has no `elected` event; "
                "pass the files of all candidates"
            )
    return gaps


def _overlaps(leaderships: Sequence[RecordedLeadership]) -> list[ElectionFinding]:
    findings: list[ElectionFinding] = []
    longest: RecordedLeadership | None = None  # of all leaderships so far, the one that ends last
    for leadership in leaderships:
        if longest is not None and leadership.start_ns < longest.end_ns:
            overlap_ns = min(longest.end_ns, leadership.end_ns) - leadership.start_ns
            findings.append(
                ElectionFinding(
                    ElectionFault.OVERLAP,
                    leadership.election,
                    f"{_who(longest)} was still leading for {_duration(overlap_ns)} after {_who(leadership)} was elected",
                    (longest.line, leadership.line),
                )
            )
        if longest is None or leadership.end_ns > longest.end_ns:
            longest = leadership
    return findings


def _tokens(leaderships: Sequence[RecordedLeadership]) -> list[ElectionFinding]:
    findings: list[ElectionFinding] = []
    for before, after in pairwise(leaderships):
        if after.token == before.token:
            fault = ElectionFault.TOKEN_TWICE
        elif after.token < before.token:
            fault = ElectionFault.TOKEN_NOT_RISING
        else:
            continue
        findings.append(
            ElectionFinding(
                fault,
                after.election,
                f"{_who(after)} was elected after {_who(before)}, but its token is not higher",
                (before.line, after.line),
            )
        )
    return findings


def _acts(leaderships: Sequence[RecordedLeadership], events: Sequence[HistoryEvent]) -> list[ElectionFinding]:
    by_key: dict[_Key, list[RecordedLeadership]] = defaultdict(list)
    for leadership in leaderships:
        by_key[leadership.election, leadership.process, leadership.token].append(leadership)
    findings: list[ElectionFinding] = []
    for event in events:
        if event.kind is not HistoryEventKind.ACTING:
            continue
        its = by_key[event.election, event.process, event.token]
        if not any(leadership.start_ns <= event.time_ns <= leadership.end_ns for leadership in its):
            lines = (*(leadership.line for leadership in its), event.line)
            what = f"{event.candidate} passed its check with token {event.token}"
            where = "outside its term" if its else "but has no `elected` event for that token"
            findings.append(
                ElectionFinding(ElectionFault.ACTED_OUTSIDE_TERM, event.election, f"{what} {where}", lines)
            )
    return findings


def _resource(
    leaderships: Sequence[RecordedLeadership], events: Sequence[HistoryEvent]
) -> list[ElectionFinding]:
    led_with: Final = Counter(leadership.token for leadership in leaderships)
    findings: list[ElectionFinding] = []
    highest: HistoryEvent | None = None
    for event in events:
        # A resource also refuses an equal token of another holder. Then two processes have one token, which is a fault, but
        # not the resource's.
        rightly = event.token < event.highest or (event.token == event.highest and led_with[event.token] > 1)
        if event.kind is HistoryEventKind.REFUSED and not rightly:
            what = f"the resource rejected token {event.token}, although the highest that it had seen was {event.highest}"
            findings.append(
                ElectionFinding(ElectionFault.REFUSED_WRONGLY, event.election, what, (event.line,))
            )
        if event.kind is not HistoryEventKind.ACCEPTED:
            continue
        if event.token not in led_with:
            what = f"the resource accepted token {event.token}, but no leader was elected with it"
            findings.append(
                ElectionFinding(ElectionFault.ACCEPTED_FROM_NOBODY, event.election, what, (event.line,))
            )
        if highest is not None and event.token < highest.token:
            what = f"the resource accepted token {event.token} after the higher token {highest.token}"
            findings.append(
                ElectionFinding(
                    ElectionFault.ACCEPTED_STALE, event.election, what, (highest.line, event.line)
                )
            )
        if highest is None or event.token > highest.token:
            highest = event
    return findings


def _too_long(found: Sequence[ElectionStall], election: str, bound_ns: int) -> list[ElectionFinding]:
    return [
        ElectionFinding(
            ElectionFault.NO_PROGRESS,
            election,
            f"no work was done for {stall.duration_ns / 1e9:.3f} s although the engine was reachable and a "
            f"candidate was available; the bound is {bound_ns / 1e9:g} s",
            stall.lines,
        )
        for stall in found
        if stall.duration_ns > bound_ns
    ]


def _duration(ns: int) -> str:
    return f"{ns / 1e9:.3f} s" if ns >= 1e9 else f"{ns / 1e6:.3f} ms"


def _who(leadership: RecordedLeadership) -> str:
    return f"{leadership.candidate} (token {leadership.token}, process {leadership.process})"
