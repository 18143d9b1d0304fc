"""One election of ours and others: each leader meets with every fault, and in the end each candidate leads."""

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from enum import StrEnum
from pathlib import Path
from typing import Final

from incumbent.check.history import HistoryEvent, HistoryEventKind, parse
from tests.interop.candidates import OURS, Candidate
from tests.interop.judge import Verdict, judge
from tests.lines import complete_lines

HOLD_S: Final = 0.3
"""So long each leader leads before something happens to it."""
PATIENCE_S: Final = 30.0


class Fault(StrEnum):
    RESIGN = "resign"
    KILL = "kill"
    STOP = "stop"  # until another leads
    CUT = "cut"  # likewise
    STOP_WAITING = "stop the next one"  # past its lease; then the leader resigns


class Election:
    def __init__(self, candidates: Sequence[Candidate], history: Path, ttl_s: float) -> None:
        self._candidates = {each.name: each for each in candidates}
        self._history = History(history)
        self._ttl_s = ttl_s

    def run(self) -> Verdict:
        """Start all, and end all. `Verdict.faults` also names who did not come to lead."""
        with ExitStack() as stack:
            for each in self._candidates.values():
                stack.callback(each.close)
                each.start()
            return self._run()

    def _run(self) -> Verdict:
        self._meet_with_every_fault()
        left_out = self._until_each_has_led()
        time.sleep(HOLD_S)
        ours = [each.name for each in self._candidates.values() if each.kind == OURS]
        troubles = [trouble for each in self._candidates.values() for trouble in each.troubles]
        verdict = judge(self._history.events(), ours, troubles)
        faults = [*verdict.faults, *(f"{name} stands and never leads" for name in left_out)]
        return Verdict(faults, verdict.late, verdict.led)

    def _meet_with_every_fault(self) -> None:
        """Each kind of candidate, as the leader."""
        met = Counter[tuple[str, Fault]]()
        wanted = {(each.kind, fault) for each in self._candidates.values() for fault in _faults_of(each)}
        term = self._until_led()
        while missing := wanted - met.keys():
            time.sleep(HOLD_S)
            leader = self._candidates[term.candidate]
            # What this leader has met already costs nothing: it hands on to one that has not.
            fault = next((fault for fault in Fault if (leader.kind, fault) in missing), Fault.RESIGN)
            met[leader.kind, fault] += 1
            term = self._after(fault, term)

    def _after(self, fault: Fault, began: HistoryEvent) -> HistoryEvent:
        """Inject a fault into the leader of a term, which may have ended by now. Return a later term."""
        leader = self._candidates[began.candidate]
        undo: Callable[[], None] | None = None
        match fault:
            case Fault.RESIGN:
                leader.resign()
            case Fault.KILL:
                leader.kill()
            case Fault.STOP:
                leader.stop()
                undo = leader.go_on
            case Fault.CUT:
                leader.cut()
                undo = leader.mend
            case Fault.STOP_WAITING:
                waiting = next(
                    each for each in self._candidates.values() if each is not leader and each.can_be_killed
                )
                waiting.stop()
                time.sleep(2 * self._ttl_s)
                leader.resign()
                undo = waiting.go_on
        successor = self._until_led(above=began.token)
        if fault is Fault.CUT:
            until(lambda: self._history.is_over(began), self._ttl_s)  # by itself, as long as nobody tells it
        if undo is not None:
            time.sleep(HOLD_S)
            undo()
        return successor

    def _until_each_has_led(self) -> Sequence[str]:
        """Now that all are well: who leads resigns, for as long as somebody has not led. Returns who was left out."""
        left, end = set(self._candidates), time.monotonic() + PATIENCE_S
        while True:
            term = self._until_led()
            left.discard(term.candidate)
            if not left or time.monotonic() > end:
                return sorted(left)
            time.sleep(HOLD_S)
            self._after(Fault.RESIGN, term)

    def _until_led(self, *, above: int = 0) -> HistoryEvent:
        """Wait for a term with a higher token, and return its start."""

        def leads() -> bool:
            leader = self._history.leader()
            return leader is not None and leader.token > above

        if not until(leads, PATIENCE_S):
            said = "\n".join(each.said() for each in self._candidates.values())
            raise AssertionError(f"nobody leads with a token above {above}\n{said}")
        return self._history.newest()


class History:
    """What the candidates wrote down so far."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def events(self) -> Sequence[HistoryEvent]:
        return parse(complete_lines(self._path))

    def newest(self) -> HistoryEvent:
        """The beginning of the leadership with the highest token."""
        return max(
            (e for e in self.events() if e.kind is HistoryEventKind.ELECTED), key=lambda event: event.token
        )

    def leader(self) -> HistoryEvent | None:
        """The same, unless it is over, or there was none."""
        elected = [event for event in self.events() if event.kind is HistoryEventKind.ELECTED]
        newest = max(elected, key=lambda event: event.token, default=None)
        return None if newest is None or self.is_over(newest) else newest

    def is_over(self, elected: HistoryEvent) -> bool:
        return any(
            event.process == elected.process
            and (
                event.kind is HistoryEventKind.KILLED
                or (event.kind is HistoryEventKind.ENDED and event.token == elected.token)
            )
            for event in self.events()
        )


def until(what: Callable[[], bool], timeout_s: float) -> bool:
    """Whether it came to be in time."""
    end = time.monotonic() + timeout_s
    while not (done := what()) and time.monotonic() < end:
        time.sleep(0.02)
    return done


def told(candidates: Sequence[Candidate], verdict: Verdict) -> str:
    """For the table: beside whom, how often, and what others cannot be held to."""
    kinds = dict.fromkeys(each.kind for each in candidates if each.kind != OURS)
    turns = f"{', '.join(kinds)}: {sum(verdict.led.values())} terms"
    late_s = verdict.together_s_max
    return f"{turns}, theirs led on for up to {late_s:.2f} s" if late_s >= 0.005 else turns


def _faults_of(candidate: Candidate) -> Sequence[Fault]:
    return tuple(Fault) if candidate.can_be_killed else (Fault.RESIGN,)
