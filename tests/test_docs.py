"""What the documentation says exists, and what exists is documented."""

import inspect
import re
import tomllib
from pathlib import Path

from incumbent import errors
from incumbent.check.history import HistoryEventKind
from incumbent.check.leadership import ElectionFault

ROOT = Path(__file__).parent.parent
TOPS = (ROOT / "docs", ROOT / "examples")
PAGES = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "bench" / "RESULTS.md",
    *(page for top in TOPS for page in sorted(top.rglob("*.md"))),
]
GUIDE_WORDS_MAX = 45_500
"""Of all pages outside `docs/reference/`, counted as by `wc -w`."""


def error_names() -> list[str]:
    return [
        name
        for name, value in inspect.getmembers(errors, inspect.isclass)
        if issubclass(value, errors.IncumbentError) and value is not errors.IncumbentError
    ]


def test_every_error_is_documented() -> None:
    page = (ROOT / "docs" / "reference" / "errors.md").read_text()
    assert [name for name in error_names() if f"| `{name}` |" not in page] == []


def test_the_tree_at_the_top_of_the_errors_is_complete() -> None:
    assert errors.__doc__
    drawn = set(re.findall(r"[├└]── (\w+)", errors.__doc__))
    assert drawn == set(error_names())


def dead_links(page: Path) -> list[str]:
    """Relative links of a page that lead nowhere."""
    targets = re.findall(r"\]\((?!https?://|#)([^)#]+)(?:#[^)]*)?\)", page.read_text())
    there = [(t, (page.parent / t).resolve()) for t in targets]
    return [f"{page.relative_to(ROOT)}: {t}" for t, path in there if not path.exists()]


def test_no_link_leads_nowhere() -> None:
    assert [dead for page in PAGES for dead in dead_links(page)] == []


def names_nowhere(page: Path, words: set[str]) -> list[str]:
    """Files, folders and names in a page's text that are neither in the repository nor in its source."""
    text = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)
    # The folders in `.cache` are made by the commands that fill them: a fresh clone has only their names.
    names = re.findall(r"`(?!/|your|Your)(?:\.cache/)?([^`\s:{…]+)`", text)
    tops = [ROOT, ROOT / "src" / "incumbent", ROOT / "tests"]
    unknown = [name for name in names if not any((top / name).exists() for top in tops)]
    return [name for name in unknown if "/" in name or set(re.findall(r"[A-Za-z_]\w+", name)) - words]


def test_what_pages_for_maintainers_name_exists(tmp_path: Path) -> None:
    source = [path.read_text() for top in ("src", "tests") for path in (ROOT / top).rglob("*.py")]
    words = set(re.findall(r"\w+", "".join(source)))
    pages = [ROOT / "CONTRIBUTING.md", *(ROOT / "docs" / "internals").glob("*.md")]
    assert [name for page in pages for name in names_nowhere(page, words)] == []
    (tmp_path / "page.md").write_text("`consensus/api.py` has `Ready`, `consensus/gone.py` has `Unready`")
    assert names_nowhere(tmp_path / "page.md", {"Ready"}) == ["consensus/gone.py", "Unready"]


def test_every_fault_and_event_of_the_judge_is_documented() -> None:
    page = (ROOT / "docs" / "reference" / "history.md").read_text()
    assert [name for name in (*ElectionFault, *HistoryEventKind) if f"`{name}`" not in page] == []


def anchors(page: Path) -> set[str]:
    """Of its headings, as GitHub makes them."""
    text = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)
    headings = re.findall(r"^#+ (.*)$", text, flags=re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_link_to_a_heading_finds_it() -> None:
    dead = []
    for page in PAGES:
        for target, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#([^)]+)\)", page.read_text()):
            there = (page.parent / target).resolve() if target else page
            if not there.exists() or anchor not in anchors(there):
                dead.append(f"{page.relative_to(ROOT)}: {target}#{anchor}")
    assert dead == []


def test_only_the_upgrade_notes_mention_earlier_releases() -> None:
    pages = [page for page in PAGES if page.name not in ("upgrading.md", "CONTRIBUTING.md", "releasing.md")]
    releases = "|".join(re.escape(path.name) for path in (ROOT / "tests/releases/recorded").glob("*.*.*"))
    mention = re.compile(rf"(?<![\d.])({releases})(?!\.?\d)")
    assert mention.search((ROOT / "docs/operations/upgrading.md").read_text())
    assert [page.name for page in pages if mention.search(page.read_text())] == []


def test_the_pages_outside_the_reference_stay_within_their_word_limit() -> None:
    """If this fails, cut a topic: CONTRIBUTING.md says what belongs in a guide."""
    docs = ROOT / "docs"
    pages = [page for page in docs.rglob("*.md") if not page.is_relative_to(docs / "reference")]
    assert 0 < sum(len(page.read_text().split()) for page in pages) <= GUIDE_WORDS_MAX


def test_the_installation_page_lists_every_extra_with_its_libraries() -> None:
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    rows = re.findall(r"^\| (`.*?) \|(.*?)\|", (ROOT / "docs/start/install.md").read_text(), re.MULTILINE)
    quoted = re.compile("`(.+?)`").findall
    assert {extra: quoted(libraries) for names, libraries in rows for extra in quoted(names)} == extras
