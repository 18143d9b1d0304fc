"""The page of promises, docs/internals/promises.md, and what stands behind one of them."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from typing import Final

from tests.promises.evidence import ROOT, Evidence
from tests.promises.statements import AREAS, PROMISES

PAGE: Final = ROOT / "docs" / "internals" / "promises.md"
HEAD: Final = """\
# Promises

Each promise has tests, and a mutant (a deliberate bug in the source) that makes one of them fail. `python -m tests.promises --evidence P30` prints both.

This page is generated: `python -m tests.promises --rewrite`.
"""


def render() -> str:
    lines = [HEAD.rstrip()]
    for area, promises in AREAS.items():
        lines += ["", f"## {area}", "", *(f"- **P{number}** {words}" for number, words in promises.items())]
    return "\n".join(lines) + "\n"


def explain(number: int, evidence: Evidence) -> Iterator[str]:
    """The tests and planted faults of one promise, a line each."""
    yield f"P{number} {PROMISES[number]}"
    yield f"on: {', '.join(sorted(evidence.engines))}"
    for file, tests in groupby(sorted(evidence.tests), key=lambda test: test.file):
        yield f"{file}: {', '.join(test.name for test in tests)}"
    yield from (f"planted: {fault}" for fault in evidence.faults)
