"""The map in docs/internals/architecture.md names files, classes and functions that exist.

How to read a failure: ``voter/loop/driver.py: Driver.call`` is on the page and not in that file. After a renaming write the new name there;
if the code goes another way now, correct the journey.
"""

import ast
import re
from pathlib import Path

from tests.test_layers import RANK

ROOT = Path(__file__).parent.parent
SRC = ROOT / "src" / "incumbent"
PAGE = (ROOT / "docs" / "internals" / "architecture.md").read_text()


def defined(file: Path) -> set[str]:
    """The functions and classes of a module, methods as `Class.method`."""
    found = set[str]()

    def visit(body: list[ast.stmt], prefix: str) -> None:
        for node in body:
            if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
                found.add(prefix + node.name)
            if isinstance(node, ast.ClassDef):
                visit(node.body, f"{prefix}{node.name}.")

    visit(ast.parse(file.read_text()).body, "")
    return found


def missing(page: str) -> list[str]:
    """What the page names and the source does not have."""
    places = re.findall(r"`([\w/]+\.py)(?:: ([\w.]+))?`", page)
    return [
        f"{path}: {name}"
        for path, name in places
        if not ((root := SRC if not path.startswith("tests/") else ROOT) / path).exists()
        or (name and name not in defined(root / path))
    ]


def test_every_hop_exists() -> None:
    assert missing(PAGE) == []
    assert len(re.findall(r"`[\w/]+\.py: [\w.]+`", PAGE)) > 30


def test_the_argument_for_one_holder_names_existing_code_and_a_short_reading_list() -> None:
    page = (ROOT / "docs" / "internals" / "one-holder.md").read_text()
    assert missing(page) == []
    files = re.findall(r"^\| `([\w/]+\.py)` \|", page, re.MULTILINE)
    assert 1000 < sum(len((SRC / file).read_text().splitlines()) for file in files) <= 2000


def test_a_planted_hop_that_does_not_exist_is_found() -> None:
    page = "`ids.py: make_token` `ids.py: no` `no.py: make_token` `no.py` `kv/machine.py: Machine.no`"
    assert missing(page) == ["ids.py: no", "no.py: make_token", "no.py: ", "kv/machine.py: Machine.no"]


def test_the_picture_shows_every_layer() -> None:
    picture = PAGE.split("```")[1]
    assert [layer for layer in RANK if not re.search(rf"\b{layer}\b", picture) and layer[0] != "_"] == []


def test_the_page_lists_every_package_folder_and_no_other() -> None:
    """A folder counts as listed when the page has its path, or a path below it, in backticks with a final slash."""
    listed = {Path(path) for path in re.findall(r"`([\w/]+)/`", PAGE)}
    packages = {path.parent.relative_to(SRC) for path in SRC.rglob("__init__.py")}
    assert listed.union(*(path.parents for path in listed)) == packages
