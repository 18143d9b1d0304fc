"""The public names are few, and stay what they are; and importing them costs little."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import incumbent

if TYPE_CHECKING:
    pass

ROOT = Path(__file__).parent.parent
NAMES_MAX = 28


def test_the_public_names() -> None:
    """A change here is a change for users: it belongs into the changelog."""
    assert incumbent.__all__ == [
        "UNKNOWN",
        "Candidate",
        "Cluster",
        "Election",
        "EngineError",
        "EngineUnavailable",
        "EventKind",
        "Handover",
        "IncumbentError",
        "InvalidInput",
        "Leader",
        "LeadershipLost",
        "LeaseTooShort",
        "NotAllowed",
        "Outcome",
        "OutcomeUnknown",
        "Overloaded",
        "Preference",
        "Reason",
        "Record",
        "SessionGone",
        "StaleToken",
        "State",
        "Term",
        "TermEvent",
        "Unsupported",
        "blocking",
        "connect",
    ]
    assert len(incumbent.__all__) <= NAMES_MAX


def test_every_public_name_is_there_and_listed() -> None:
    for name in incumbent.__all__:
        assert getattr(incumbent, name) is not None
        assert name in dir(incumbent)
    with pytest.raises(AttributeError, match="nonesuch"):
        _ = incumbent.nonesuch  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    ("owner", "names"),
    [
        (incumbent.Cluster, ["election", "engine", "guarantees", "last_error"]),
        (
            incumbent.Election,
            [
                "campaign",
                "candidates",
                "handover",
                "leader",
                "observe",
                "operations",
                "proclaim",
                "resign",
                "resign_here",
                "run",
                "try_campaign",
            ],
        ),
        (incumbent.blocking.Cluster, ["close", "election", "guarantees", "last_error"]),
        (
            incumbent.blocking.Election,
            [
                "campaign",
                "candidates",
                "handover",
                "leader",
                "observe",
                "operations",
                "proclaim",
                "resign",
                "run",
                "try_campaign",
            ],
        ),
        (
            incumbent.Term,
            [
                "beat",
                "candidate",
                "check",
                "claimed",
                "election",
                "guard",
                "handover_requested",
                "in_this_thread",
                "is_valid",
                "reason",
                "remaining",
                "state",
                "token",
                "wait_handover",
            ],
        ),
    ],
)
def test_what_the_public_classes_offer(owner: type, names: list[str]) -> None:
    """Besides what is set per object: the name, candidate and fenced of an Election."""
    assert [name for name in dir(owner) if not name.startswith("_")] == names


def test_every_public_name_is_documented() -> None:
    page = (ROOT / "docs" / "reference" / "api.md").read_text()
    assert [name for name in incumbent.__all__ if f"`{name}" not in page] == []
    assert [reason for reason in incumbent.Reason if f"| `{reason}` |" not in page] == []
    assert [state.name for state in incumbent.State if f"`{state.name}`" not in page] == []


def test_importing_brings_neither_a_codec_nor_an_engine_nor_asyncio() -> None:
    code = "import sys, incumbent; print([m for m in sys.modules if m in ('asyncio', 'msgspec') or 'engines' in m])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


@pytest.mark.slow
def test_importing_costs_at_most_its_budget() -> None:
    """At most 60 ms over a bare interpreter; the median of a few, since other work may run beside."""
    script = [sys.executable, str(ROOT / "bench" / "import_time.py"), "--json", "-n", "5"]
    report = json.loads(subprocess.run(script, capture_output=True, text=True, check=True).stdout)
    assert report["bench"] == "import_time"
    assert report["machine"]["cores"] >= 1
    first = report["cases"][0]
    assert first["name"] == "import incumbent"
    assert first["p50_ms"] <= first["budget_ms"] == 60.0
    assert first["p50_ms"] <= first["p99_ms"] <= first["max_ms"]


@pytest.mark.slow
def test_type_checkers_see_what_the_reference_says() -> None:
    command = [sys.executable, "-m", "mypy", "--no-error-summary", "tests/typed_use.py"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "")
