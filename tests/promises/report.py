"""The printed list of promises, and the evidence for one of them."""

from collections.abc import Iterator
from itertools import groupby

from tests.promises.evidence import Evidence
from tests.promises.statements import AREAS, PROMISES


def listing() -> Iterator[str]:
    """Each area, followed by its promises."""
    for area, promises in AREAS.items():
        yield area
        yield from (f"  P{number} {words}" for number, words in promises.items())


def explain(number: int, evidence: Evidence) -> Iterator[str]:
    """The tests and planted faults of one promise, a line each."""
    yield f"P{number} {PROMISES[number]}"
    yield f"on: {', '.join(sorted(evidence.engines))}"
    for file, tests in groupby(sorted(evidence.tests), key=lambda test: test.file):
        yield f"{file}: {', '.join(test.name for test in tests)}"
    yield from (f"planted: {fault}" for fault in evidence.faults)
