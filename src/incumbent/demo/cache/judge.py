"""Judges what nodes and clients of the cache wrote down. It knows nothing of rings and views.

- No slot had two owners: what an owner served, it served before the next one began.
- No read was older than a confirmed write: one copy of each key, asked one thing at a time, could have given all answers.
"""

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from incumbent.check.linear import Verdict
from incumbent.check.linear import judge as judge_answers
from incumbent.check.models import UNKNOWN, Model, Operation
from incumbent.demo.cache.messages import ServedRequest

STORED: Final = "stored"
ABSENT_VALUE: Final = ""


class AskedOfCache(NamedTuple):
    key: str
    new: str | None = None  # None: a read


class CachedKey(Model):
    """One copy. A read gives the last value that was written."""

    initial = ABSENT_VALUE

    def key(self, asked: AskedOfCache) -> str:
        return asked.key

    def step(self, state: str, asked: AskedOfCache, told: Any) -> str | None:
        if asked.new is not None:
            return asked.new
        return state if told in (state, UNKNOWN) else None

    # These make the search fast.

    def observes(self, asked: AskedOfCache, told: Any) -> bool:  # noqa: ARG002
        return asked.new is None

    def writes(self, asked: AskedOfCache, told: Any) -> str | None:  # noqa: ARG002
        return asked.new

    def reads(self, asked: AskedOfCache, told: Any) -> str | None:
        return None if asked.new is not None or told is UNKNOWN else str(told)

    def shows(self, state: str) -> str:
        return state


def read_history(paths: Iterable[Path]) -> list[ServedRequest]:
    lines = [line for path in paths for line in path.read_bytes().splitlines()]
    return [msgspec.json.decode(line, type=ServedRequest) for line in lines]


def judge_cache(answers: Iterable[Operation], served: Iterable[ServedRequest]) -> list[str]:
    """What is wrong; nothing, if all is well."""
    return [*_two_owners(served), *_stale_reads(answers)]


def _two_owners(served: Iterable[ServedRequest]) -> Iterable[str]:
    slots: defaultdict[int, list[ServedRequest]] = defaultdict(list)
    for one in served:
        slots[one.slot].append(one)
    for slot, requests in slots.items():
        epochs: defaultdict[int, list[ServedRequest]] = defaultdict(list)
        for one in requests:
            epochs[one.epoch].append(one)
        before: list[ServedRequest] = []  # the last request that was served in an earlier epoch
        for epoch, group in sorted(epochs.items()):
            if len(nodes := sorted({one.node for one in group})) > 1:
                yield f"slot {slot}: {' and '.join(nodes)} owned it in epoch {epoch}"
            first = min(group, key=lambda one: one.from_ns)
            if before and before[0].until_ns > first.from_ns:
                late_ms = (before[0].until_ns - first.from_ns) / 1e6
                yield f"slot {slot}: {before[0].node} served it {late_ms:.3f} ms after {first.node} had begun"
            before = sorted([*before, *group], key=lambda one: one.until_ns)[-1:]


def _stale_reads(answers: Iterable[Operation]) -> Iterable[str]:
    judgement = judge_answers(CachedKey(), answers)
    if judgement.violation is not None:
        yield judgement.violation.explain()
    elif judgement.verdict is not Verdict.LINEARIZABLE:
        yield f"too many requests at the same time to check the responses for {judgement.undecided}"
