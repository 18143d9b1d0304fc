"""Each sentence in the tables of SECURITY.md names the test that shows it, visibly or in an HTML comment."""

import json
import re
from pathlib import Path

import pytest

from incumbent.cli import main
from tests.examples import blocks

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "SECURITY.md"
TEST = re.compile(r"(tests/[\w/]+\.py)::(?:(\w+)::)?(\w+)")


def rows(text: str) -> list[str]:
    """Those below the line of dashes of a table."""
    found, inside = list[str](), False
    for line in text.splitlines():
        if re.fullmatch(r"\|[-:| ]+\|", line):
            inside = True
        elif not line.startswith("|"):
            inside = False
        elif inside:
            found.append(line)
    return found


def unproven(text: str) -> list[str]:
    """Rows that name no test, or one that does not exist."""

    def exists(match: re.Match[str]) -> bool:
        file = ROOT / match[1]
        return (
            file.exists()
            and re.search(rf"^ *(async )?def {match[3]}\(", file.read_text(), re.MULTILINE) is not None
        )

    found = {row: list(TEST.finditer(row)) for row in rows(text)}
    return [row for row, tests in found.items() if not tests or not all(map(exists, tests))]


def test_every_sentence_names_a_test_that_exists() -> None:
    page = PAGE.read_text()
    assert len(rows(page)) > 20
    assert unproven(page) == []


def test_a_sentence_without_a_test_is_found() -> None:
    here = "tests/security/test_page.py::test_a_sentence_without_a_test_is_found"
    table = f"| says | shown |\n|---|---|\n| good | `{here}` |\n| good | <!-- {here} --> |\n"
    assert unproven(table) == []
    assert unproven(f"{table}| bad | |\n| worse | `{here}_not` |\n") == [
        "| bad | |",
        f"| worse | `{here}_not` |",
    ]


def test_the_rules_on_the_page_are_taken(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (node,) = blocks(ROOT / "docs/cluster/operating.md", "toml")
    (rules,) = blocks(ROOT / "docs/cluster/security.md", "toml")
    (tmp_path / "billing.secret").write_text("0123456789abcdef")
    (tmp_path / "node.toml").write_text(node + rules.replace("/etc/incumbent/billing", f"{tmp_path}/billing"))
    names = ["orders/eu", "billing", "lock/billing", "other"]
    asked = [word for name in names for word in ("--election", name)]
    assert main(["cluster", "rules", str(tmp_path / "node.toml"), *asked, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["denied"] == ["other"]
