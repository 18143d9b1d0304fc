"""The generated lists are up to date, and the written ones are complete."""

import re
from importlib import import_module
from pathlib import Path

import pytest

import incumbent
from incumbent.engines.registry import BUILT_IN
from tests.reference.pages import FOLDER, PARTS, updated

SOURCE = Path(incumbent.__file__).parent
HEADINGS = {
    "cluster": "Built-in cluster",
    "etcd": "etcd",
    "kubernetes": "Kubernetes",
    "local": "Local directory",
    "mysql": "MySQL",
    "postgresql": "PostgreSQL",
    "redis": "Redis",
    "zookeeper": "ZooKeeper",
}
NOT_FINDINGS = {"incumbent-doctor", "maxmemory-policy", "min-replicas-to-write"}


@pytest.mark.parametrize("page", PARTS)
def test_the_generated_parts_are_up_to_date(page):
    """To update them: python -m tests.reference"""
    text = (FOLDER / page).read_text()
    assert text == updated(page, text)


def test_a_stale_part_is_replaced_and_a_missing_one_is_reported():
    text = (FOLDER / "errors.md").read_text()
    stale = text.replace("| `LockTaken` |", "| `Gone` |")
    assert stale != text
    assert updated("errors.md", stale) == text
    with pytest.raises(AssertionError, match="has no place for errors"):
        updated("errors.md", "# Errors\n")


def listed(page, heading):
    """The second cell of each table row in a section, by the names in its first cell."""
    section = (FOLDER / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    rows = re.findall(r"^\| (`.*?) \|(.*?)\|", section, re.MULTILINE)
    return {name: second.strip() for first, second in rows for name in re.findall("`(.+?)`", first)}


@pytest.mark.parametrize("scheme", BUILT_IN)
def test_the_url_page_lists_exactly_the_options_of_each_engine(scheme):
    engine = import_module(BUILT_IN[scheme])
    assert listed("urls.md", HEADINGS[scheme]).keys() == {
        *engine.OPTIONS,
        *getattr(engine, "REMOTE_OPTIONS", ()),
    }


def findings_in(*files):
    """The severity of each code, or None where the source doesn't have it right before the code."""
    source = "".join(file.read_text() for file in files if file.exists())
    found = dict.fromkeys(set(re.findall(r'"([a-z]+(?:-[a-z]+)+)"', source)) - NOT_FINDINGS)
    found |= {f"{engine}-plain-text": "warning" for engine in re.findall(r'plain_text\("(\w+)"', source)}
    pairs = re.findall(r'Severity\.(\w+),\s+"([a-z-]+)"', source)
    return found | {code: severity.lower() for severity, code in pairs}


@pytest.mark.parametrize("scheme", [None, *BUILT_IN])
def test_the_doctor_page_lists_exactly_the_findings_with_their_severity(scheme):
    if scheme is None:
        page = listed("doctor.md", "All engines")
        found = findings_in(SOURCE / "leadership/reports/doctor.py", SOURCE / "engines/comparison.py")
        found |= {"splits": None}
    else:
        page, folder = (
            listed("doctor.md", HEADINGS[scheme]),
            SOURCE.parent / BUILT_IN[scheme].replace(".", "/"),
        )
        found = findings_in(folder / "doctor.py", folder / "versions.py")
    assert page == {code: severity or page.get(code, "missing") for code, severity in found.items()}
