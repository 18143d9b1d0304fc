"""Reads what leaders did (`programs/history.py`), and says where two led at once or a tick came twice."""

from collections import Counter
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple


class Act(NamedTuple):
    at_ns: int
    pid: int
    token: int
    what: str
    detail: str


def acts(history: Path) -> list[Act]:
    """In the order in which they happened."""
    if not history.exists():
        return []
    lines = history.read_text().split("\n")[:-1]
    fields = [line.split(" ", 4) for line in lines]
    return sorted(Act(int(at_ns), int(pid), int(token), *rest) for at_ns, pid, token, *rest in fields)


SENT_EVERY_S = 0.5  # by programs/beats.py
TOO_SOON_S = 0.9 * SENT_EVERY_S


def faults(history: list[Act]) -> list[str]:
    """Acts of a leader after one of its successor, ticks that began twice, and tasks sent long before the next was due."""
    found = []
    highest = 0
    for act in history:
        if 0 < act.token < highest:  # 0: the act has none
            found.append(f"{act} came after an act with token {highest}")
        highest = max(highest, act.token)
    ticks = Counter(act.detail for act in history if act.what == "tick")
    sent = sorted((act for act in history if act.what == "sent"), key=lambda act: float(act.detail))
    found += [
        f"{after} came too soon after {before}"
        for before, after in pairwise(sent)
        if float(after.detail) - float(before.detail) < TOO_SOON_S
    ]
    return found + [f"the tick {tick} began {times} times" for tick, times in ticks.items() if times > 1]
