"""Examples in the README and the docs work: Python compiles and imports what exists, URLs have known options, commands are accepted."""

import ast
import re
import shlex
from argparse import ArgumentParser
from collections.abc import Iterator
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

import incumbent
from incumbent.cli import build_parser, without_program
from incumbent.engines.registry import BUILT_IN
from incumbent.engines.url import EngineUrl

ROOT = Path(__file__).parent.parent
PAGES = [
    ROOT / "README.md",
    *sorted((ROOT / "docs").rglob("*.md")),
    *sorted((ROOT / "examples").rglob("*.md")),
]
URL = re.compile(rf"(?:{'|'.join(BUILT_IN)})://[^\s\"'`)]+")


def blocks(page: Path, *languages: str) -> list[str]:
    return re.findall(
        rf"^```(?:{'|'.join(languages)})\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE
    )


def commands(page: Path) -> Iterator[list[str]]:
    """The words of each line that calls `incumbent`; a shell's variables stay as they are written."""
    for block in blocks(page, "sh", "console"):
        for line in block.replace("\\\n", " ").splitlines():
            words = shlex.split(line.strip().removeprefix("$ ").rstrip("& "), comments=True)
            if words[:1] == ["incumbent"] and words[1:] != ["--version"]:  # which would exit
                yield list(takewhile(lambda word: word != "|", words[1:]))


def unknown_options(url: str) -> set[str]:
    """Options of a URL that its engine would refuse."""
    scheme = url.partition("://")[0]
    known = import_module(BUILT_IN[scheme]).OPTIONS
    return set(EngineUrl.parse(url).options) - set(known)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_python_compiles_and_imports_what_exists(page: Path) -> None:
    for example in blocks(page, "python"):
        tree = ast.parse(example)
        compile(example, str(page), "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        imports = [node for node in ast.walk(tree) if isinstance(node, ast.Import | ast.ImportFrom)]
        for statement in imports:
            if "incumbent" in ast.unparse(statement):
                exec(ast.unparse(statement), {})


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_urls_have_options_that_their_engine_knows(page: Path) -> None:
    urls = [url for block in blocks(page, "python", "sh", "console") for url in URL.findall(block)]
    assert {url: unknown_options(url) for url in urls if "{" not in url and unknown_options(url)} == {}


@pytest.fixture(scope="module")
def parser() -> ArgumentParser:
    return build_parser()


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_commands_are_accepted(page: Path, parser: ArgumentParser) -> None:
    for words in commands(page):
        parser.parse_args(without_program(words)[0])


@pytest.mark.parametrize(
    "engine", ["etcd", "kubernetes", "local", "mysql", "postgresql", "redis", "zookeeper"]
)
def test_the_first_program_of_each_engine_leads(engine: str, tmp_path: Path) -> None:
    """On a directory instead of its own URL. tests/cli/test_certificates.py runs the built-in cluster's commands."""
    program, *_ = blocks(ROOT / f"docs/engines/{engine}.md", "python")
    work = Mock(spec=print, return_value=None)
    names: dict[str, Any] = {"incumbent": incumbent, "work": work}
    exec(URL.sub(f"local://{tmp_path}/e", program), names)
    names["client"].close()
    work.assert_called_once()


def test_the_first_program_about_engines_holds_its_lock(tmp_path: Path) -> None:
    program, *_ = blocks(ROOT / "docs/engines/README.md", "python")
    printed = Mock(spec=print)
    names: dict[str, Any] = {"print": printed}
    exec(URL.sub(f"local://{tmp_path}/e", program), names)
    names["client"].close()
    printed.assert_called_once_with("holding the lock with token", names["term"].token)


def test_a_wrong_example_is_noticed(tmp_path: Path, parser: ArgumentParser) -> None:
    page = tmp_path / "page.md"
    page.write_text("```sh\nincumbent leader --nonsense local:///x e   # no such option\n```\n")
    with pytest.raises(SystemExit):
        test_commands_are_accepted(page, parser)
    page.write_text("```python\nfrom incumbent import nonsense\n```\n")
    with pytest.raises(ImportError):
        test_python_compiles_and_imports_what_exists(page)
    assert unknown_options("etcd://h/p?timeout=1&nonsense=2") == {"nonsense"}
