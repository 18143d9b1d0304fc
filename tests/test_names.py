"""A newcomer finds things by name: each class name stands once, each module says its purpose, each document it names exists.

How to read a failure:

- ``Lock: recipes/lock.py fencing/filelock.py``: both modules define a class `Lock`, so a search finds the wrong one. Give
  the class in the more special place the more special name (`FileLock`). A name that users import stays.
- ``kv/state.py: says no purpose``: its docstring must begin with what the module is for, in four words or more.
- ``kv/api.py:26: 'ADR 20'``: the text refers to a document that is not in this repository. Say the fact itself, or name a
  page below docs/ by its path.

``python -m tests.test_names`` prints the counts.
"""

import ast
import re
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest

from tests.syntax import statements

ROOT = Path(__file__).parent.parent
SRC = ROOT / "src" / "incumbent"

# The blocking face has the same public names as the asynchronous one: `incumbent.blocking.Election` is `incumbent.Election`
# for threads.
BLOCKING = ("blocking.py", "blocking_lock.py")
SHARED_ON_PURPOSE = {
    "Cell": "public in incumbent.engines.api and in incumbent.check.models",
    "Check": "public in each module of incumbent.fencing, as fencing.redis.Check",
    "Fence": "public in each module of incumbent.fencing, as fencing.redis.Fence",
    "Fenced": "public in incumbent.fencing.asgi and incumbent.fencing.wsgi",
    "Leader": "public in incumbent and in incumbent.check.models",
    "Membership": "public in incumbent.recipes; in consensus it is Raft's own word",
}

DOCUMENT = re.compile(
    r"\b(?:ADR|DESIGN|PROTOCOLS|STYLE)\b[:,]? ?(?:§? ?\d[\d.]*|says|preference)"  # a title, and a place in it
    r"|\bdocs/[\w/.-]+\.md\b"
)


parsed = cache(ast.parse)


@pytest.fixture(scope="module", autouse=True)
def forget_trees():
    """Otherwise each full garbage collection would stall the event loop of a later test."""
    yield
    parsed.cache_clear()


def modules(root: Path) -> dict[str, ast.Module]:
    return {
        path.relative_to(root).as_posix(): parsed(path.read_text()) for path in sorted(root.rglob("*.py"))
    }


def classes(root: Path) -> dict[str, list[str]]:
    """The modules that define a class of each name, one for each class."""
    found: defaultdict[str, list[str]] = defaultdict(list)
    for where, tree in modules(root).items():
        for node in statements(tree):
            if isinstance(node, ast.ClassDef):
                found[node.name].append(where)
    return found


def shared(root: Path) -> dict[str, list[str]]:
    """The class names that more than one module defines, but for those that are to be the same."""
    found = {}
    for name, places in classes(root).items():
        counted = {place for place in places if Path(place).name not in BLOCKING}
        if len(counted) > 1 and name not in SHARED_ON_PURPOSE:
            found[name] = places
    return found


def without_purpose(root: Path) -> list[str]:
    """Modules whose docstring does not begin with what they are for."""
    silent = []
    for where, tree in modules(root).items():
        purpose = (ast.get_docstring(tree) or "").partition("\n\n")[0]
        if len(purpose.split()) < 4 or purpose.startswith("TODO"):
            silent.append(f"{where}: says no purpose")
    return silent


def absent(root: Path, *folders: str) -> list[str]:
    """References to documents that are not below `root`."""
    found = []
    for path in sorted(path for folder in folders for path in (root / folder).rglob("*.py")):
        if path == Path(__file__):
            continue
        for number, line in enumerate(path.read_text().splitlines(), start=1):
            found += [
                f"{path.relative_to(root).as_posix()}:{number}: {named!r}"
                for named in DOCUMENT.findall(line)
                if not (root / named).exists()
            ]
    return found


@pytest.mark.slow
def test_each_class_name_stands_once() -> None:
    found = [f"{name}: {' '.join(places)}" for name, places in shared(SRC).items()]
    assert found == []


@pytest.mark.slow
def test_what_is_shared_on_purpose_is_shared() -> None:
    found = classes(SRC)
    assert [name for name in SHARED_ON_PURPOSE if len(found[name]) < 2] == []


@pytest.mark.slow
def test_each_module_says_its_purpose() -> None:
    assert without_purpose(SRC) == []


def test_no_text_refers_to_a_document_that_is_not_here() -> None:
    assert absent(ROOT, "src", "tests", "bench") == []


# --- the checks can fail ---------------------------------------------------------------------------------------------


def planted(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_a_planted_second_class_of_a_name_is_found(tmp_path: Path) -> None:
    planted(
        tmp_path,
        {"a.py": "class Lock: ...", "b/c.py": "if True:\n    class Lock: ...", "d.py": "class Other: ..."},
    )
    assert shared(tmp_path) == {"Lock": ["a.py", "b/c.py"]}


def test_a_blocking_twin_is_allowed_and_hides_no_other(tmp_path: Path) -> None:
    planted(tmp_path, {"lock.py": "class Lock: ...", "blocking.py": "class Lock: ..."})
    assert shared(tmp_path) == {}
    planted(tmp_path, {"files.py": "class Lock: ..."})
    assert list(shared(tmp_path)) == ["Lock"]


@pytest.mark.parametrize(
    "text", ["", "x = 1", '"""State."""', '"""TODO: say in a line what this package is for."""']
)
def test_a_planted_module_without_a_purpose_is_found(tmp_path: Path, text: str) -> None:
    planted(tmp_path, {"bad.py": text, "good.py": '"""The log of one voter."""'})
    assert without_purpose(tmp_path) == ["bad.py: says no purpose"]


@pytest.mark.parametrize(
    "text", ["# (DESIGN §4.5)", '"""PROTOCOLS 2.3 (b): why."""', "# see ADR 20", "# docs/gone.md tells"]
)
def test_a_planted_reference_to_an_absent_document_is_found(tmp_path: Path, text: str) -> None:
    planted(tmp_path, {"src/bad.py": f"x = 1\n{text}", "src/good.py": "# docs/here.md", "docs/here.md": ""})
    (finding,) = absent(tmp_path, "src")
    assert finding.startswith("src/bad.py:2: ")


# --- the counts ------------------------------------------------------------------------------------------------------


def main() -> None:
    places = classes(SRC).values()
    count, twice = sum(map(len, places)), sum(len(found) for found in places if len(found) > 1)
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    words = sum(len(page.read_text().split()) for page in pages)
    lines = sum(len(path.read_text().splitlines()) for path in SRC.rglob("*.py"))
    print(f"classes that share their name: {100 * twice / count:.1f} % ({twice} of {count})")
    print(f"references to absent documents: {len(absent(ROOT, 'src', 'tests', 'bench'))}")
    print(f"docs: {words:,} words on {len(pages)} pages")
    print(f"source: {lines:,} lines")


if __name__ == "__main__":
    main()
