"""What pytest's XML reports say of one server."""

import re
import sys
import xml.etree.ElementTree as ET
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.interop.versions import Server

CHECK: Final = re.compile(r"\bcheck_\w+")


def command(report: Path, *words: str) -> Sequence[str]:
    """The command that runs the tests and writes their report."""
    return [sys.executable, "-m", "pytest", "-q", f"--junitxml={report}", *words]


@dataclass(frozen=True, slots=True)
class Case:
    file: str
    name: str
    outcome: str
    """passed, failed or skipped."""
    said: str
    """Of a failure or a skip."""
    beside: str
    is_expected_failure: bool = False

    @property
    def id(self) -> str:
        return f"{self.file}::{self.name}"


def cases(reports: Iterable[Path]) -> Iterator[Case]:
    for report in reports:
        for case in ET.parse(report).iter("testcase"):
            told = {child.tag: _message(child) for child in case}
            outcome = (
                "failed"
                if told.keys() & {"failure", "error"}
                else "skipped"
                if "skipped" in told
                else "passed"
            )
            properties = {each.get("name"): each.get("value", "") for each in case.iter("property")}
            yield Case(
                case.get("classname", "").replace(".", "/") + ".py", case.get("name", ""), outcome,
                next((message for message in told.values() if message), ""), properties.get("beside", ""),
                case.find("skipped[@type='pytest.xfail']") is not None,
            )  # fmt: skip


def _message(element: ET.Element) -> str:
    """The reason for skipping a whole module is only in the text."""
    message = element.get("message", "")
    return (element.text or "") if message == "collection skipped" else message


@dataclass(frozen=True, slots=True)
class Result:
    checks: Sequence[Case]
    others: Sequence[Case]
    beside: Sequence[Case]

    @classmethod
    def of(cls, server: Server, found: Iterable[Case]) -> Result:
        """Those of `found` that are the server's."""
        mine = [case for case in found if case.file in server.tests or case.id in server.tests]
        if server.only:
            mine = [case for case in mine if any(word in case.name for word in server.only)]
        beside = [case for case in found if case.file == server.beside]
        return cls(
            [case for case in mine if "conformance" in case.file],
            [case for case in mine if "conformance" not in case.file],
            beside,
        )

    @property
    def failed(self) -> Sequence[Case]:
        return [case for case in (*self.checks, *self.others, *self.beside) if case.outcome == "failed"]

    @property
    def passed(self) -> int:
        return sum(case.outcome == "passed" for case in (*self.checks, *self.others, *self.beside))

    def columns(self) -> tuple[str, str, str]:
        """Checks of the suite, other tests, and candidates of others."""
        return (
            _share(_by_check(self.checks)),
            _share([each.outcome for each in self.others]),
            self._told_beside(),
        )

    def _told_beside(self) -> str:
        told = [
            case.beside if case.outcome == "passed" else f"{case.name}: {case.outcome}"
            for case in self.beside
        ]
        return "; ".join(filter(None, told)) or "-"


def _by_check(found: Sequence[Case]) -> Sequence[str]:
    """One outcome a check, however often it ran: on one member and on three."""
    outcomes = dict[str, set[str]]()
    for case in found:
        if (named := CHECK.search(case.name)) is not None:
            outcomes.setdefault(named[0], set()).add(case.outcome)
    return [next(one for one in ("failed", "passed", "skipped") if one in each) for each in outcomes.values()]


def _share(outcomes: Sequence[str]) -> str:
    """How many passed, and of how many that apply where that is another number."""
    passed, apply = outcomes.count("passed"), len(outcomes) - outcomes.count("skipped")
    return "-" if apply == 0 else str(passed) if passed == apply else f"{passed} of {apply}"
