"""docs/engines/README.md shows what the engines declare, and docs/reference/engines.md what is tested. To update both:

.venv/bin/python -m tests.engines.test_engine_docs

The tested servers are those of tests/interop/versions.py. Their results are written into
tests/interop/results.md by `make interop ARGS=--write`.
"""

from dataclasses import fields
from importlib import import_module
from pathlib import Path

from incumbent.engines.api import Guarantees
from incumbent.engines.registry import BUILT_IN
from tests.interop import libraries, page
from tests.interop.versions import EVERY

DOCS = Path(__file__).parents[2] / "docs"
PAGES = DOCS / "engines"
MEANINGS = {
    "linearizable": "all observers see claims and guarded writes in one order",
    "fenced": "tokens only rise, over crashes, restarts and failover of the server",
    "survives_partition": "at most one side of a partition elects",
    "survives_pause": "late writes of a paused leader carry a lower token",
    "survives_clock_step": "a step of a wall clock doesn't end a live lease",
    "survives_failover": "the server's own failover loses nothing that was acknowledged",
    "fifo": "candidates lead in the order in which they joined",
    "fifo_with_foreign": "the same among candidates of other libraries",
    "detects_process_death": "a dead leader is noticed without a guardian",
}
"""Of what can be required."""


def declared() -> dict[str, Guarantees]:
    return {
        scheme: import_module(f"{package}.guarantees").GUARANTEES
        for scheme, package in sorted(BUILT_IN.items())
    }


def table(engines: dict[str, Guarantees]) -> str:
    def lacking(name: str) -> str:
        missing = [f"`{scheme}`" for scheme, each in engines.items() if not getattr(each, name)]
        return ", ".join(missing) or "none"

    rows = [f"| `{name}` | {meaning} | {lacking(name)} |\n" for name, meaning in MEANINGS.items()]
    return "".join(["| Guarantee | Meaning | Missing on |\n|---|---|---|\n", *rows])


def tables() -> dict[Path, dict[str, str]]:
    return {
        PAGES / "README.md": {"declared": table(declared())},
        DOCS / "reference" / "engines.md": {"tested": page.summary(), "libraries": libraries.table()},
    }


def with_tables(text: str, named: dict[str, str]) -> str:
    for name, rows in named.items():
        begin, end = (f"<!-- {name}: {edge} -->\n" for edge in ("begin", "end"))
        before, _, rest = text.partition(begin)
        text = before + begin + rows + end + rest.partition(end)[2]
    return text


def test_the_pages_show_what_the_engines_declare_and_what_they_were_tested_with() -> None:
    for path, named in tables().items():
        assert path.read_text() == with_tables(path.read_text(), named)


def test_the_page_names_servers_that_the_tests_know() -> None:
    assert list(page.unknown()) == []
    assert {server.engine for server in EVERY} == set(BUILT_IN)


def test_what_the_servers_are_held_to_is_there() -> None:
    """A file that was renamed would be tests that never run."""
    files = {test.partition("::")[0] for server in EVERY for test in (*server.tests, server.beside) if test}
    assert [file for file in files if not (DOCS.parent / file).exists()] == []


def test_everything_that_can_be_required_is_explained() -> None:
    assert [each.name for each in fields(Guarantees) if each.type is bool] == list(MEANINGS)


if __name__ == "__main__":
    for path, named in tables().items():
        path.write_text(with_tables(path.read_text(), named))
