"""The judge of an election in which candidates of ours stand beside those of others. PURE.

Each leadership has a token, which is its candidate's place in the queue. So of two that led at one time, or in the wrong order, the one
with the lower token **led late**: its place was over, or the other one would not have been first.

- Ours must never lead late.
- A candidate of others may, after it was stopped or cut off: its recipe does not hold it to a deadline. That is measured.
- Where nothing had happened to it, its place was not over: whoever has the higher token passed it over. Ours must not.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Final

from incumbent.check import leadership
from incumbent.check.history import HistoryEvent
from incumbent.check.leadership import ElectionFault, RecordedLeadership

JUDGED_HERE: Final = {ElectionFault.OVERLAP, ElectionFault.TOKEN_NOT_RISING}


@dataclass(frozen=True, slots=True)
class Trouble:
    """A process was stopped or cut off."""

    process: str
    begin_ns: int
    end_ns: int
    awake: bool
    """Cut off: it may act meanwhile. A stopped one cannot."""


@dataclass(frozen=True, slots=True)
class Late:
    """A candidate of others led on, or led after all, beside or after its successor."""

    candidate: str
    successor: str
    together_s: float


@dataclass(frozen=True, slots=True)
class Verdict:
    faults: Sequence[str]
    """Of ours. None are allowed."""
    late: Sequence[Late]
    """Others, as their recipes allow."""
    led: Mapping[str, int]
    """How often each candidate led."""

    @property
    def together_s_max(self) -> float:
        return max((one.together_s for one in self.late), default=0.0)


def judge(events: Sequence[HistoryEvent], ours: Collection[str], troubles: Sequence[Trouble]) -> Verdict:
    """`events` in order of time; `ours` are names of candidates."""
    told = leadership.judge(events)
    faults = [
        f"{found.fault}: {found.explanation}" for found in told.findings if found.fault not in JUDGED_HERE
    ]
    faults += told.gaps
    late = list[Late]()
    for one, other in combinations(told.leaderships, 2):
        older, newer = sorted((one, other), key=lambda each: each.token)
        # Ours are held to their deadline, also while they sleep: they could wake up before it.
        asleep = () if older.candidate in ours else troubles
        together_s = _together_ns(older, newer, asleep) / 1e9
        if together_s <= 0 and older.start_ns <= newer.start_ns:
            continue
        told_as = f"{_named(newer)} led when {_named(older)} did, for {together_s:.3f} s"
        if older.candidate in ours:
            faults.append(f"ours led late: {told_as}")
        elif _was_in_trouble(older, newer, troubles) or newer.candidate not in ours:
            late.append(Late(older.candidate, newer.candidate, together_s))
        else:
            faults.append(f"ours passed somebody over: {told_as}")
    return Verdict(faults, late, Counter(each.candidate for each in told.leaderships))


def _together_ns(older: RecordedLeadership, newer: RecordedLeadership, troubles: Sequence[Trouble]) -> int:
    """For how long both could act."""
    begin_ns, end_ns = max(older.start_ns, newer.start_ns), min(older.end_ns, newer.end_ns)
    together_ns = 0
    for trouble in sorted(troubles, key=lambda trouble: trouble.begin_ns):
        if trouble.process in (older.process, newer.process) and not trouble.awake:
            together_ns += max(0, min(trouble.begin_ns, end_ns) - begin_ns)
            begin_ns = max(begin_ns, trouble.end_ns)
    return together_ns + max(0, end_ns - begin_ns)


def _was_in_trouble(
    older: RecordedLeadership, newer: RecordedLeadership, troubles: Sequence[Trouble]
) -> bool:
    return any(each.process == older.process and each.begin_ns < newer.start_ns for each in troubles)


def _named(each: RecordedLeadership) -> str:
    return f"{each.candidate} (token {each.token})"
