"""The table of tests/interop/results.md that says what the engines were held to, and its summary for docs/reference/engines.md."""

import re
from collections.abc import Iterable, Mapping
from itertools import groupby
from pathlib import Path
from typing import Final

from tests.interop.results import Result
from tests.interop.versions import EVERY, Server

PAGE: Final = Path(__file__).with_name("results.md")
HEAD: Final = (
    "| engine | server | checks passed | other tests passed | beside candidates of others |\n"
    "| --- | --- | --- | --- | --- |\n"
)

Name = tuple[str, str]  # of an engine and a server, as the table has them


def table(results: Mapping[Server, Result]) -> str:
    return HEAD + "".join(_lines(results).values())


def write(results: Mapping[Server, Result]) -> None:
    """Of a server that was not run, the page keeps what it said."""
    before, lines = read()
    lines |= _lines(results)
    order = [_name(server) for server in EVERY]
    shown = "".join(lines[name] for name in order if name in lines)
    PAGE.write_text(before + HEAD + shown)


def read() -> tuple[str, dict[Name, str]]:
    """The text before the table, and its lines."""
    before, _, shown = PAGE.read_text().partition(HEAD)
    lines = dict[Name, str]()
    for line in shown.splitlines(keepends=True):
        _, engine, server, *_ = (cell.strip() for cell in line.split("|"))
        lines[engine, server] = line
    return before, lines


def summary() -> str:
    """The servers that `make interop` runs, and the longest recorded overlap with another library's leader."""
    _, lines = read()
    rows = ["| engine | tested with | other libraries led on for up to |\n|---|---|---|\n"]
    for engine, of_engine in groupby(map(_name, EVERY), key=lambda name: name[0]):
        names = list(of_engine)
        overlaps = [float(s) for name in names for s in re.findall(r"up to ([\d.]+) s", lines.get(name, ""))]
        longest = f"{max(overlaps)} s" if overlaps else "–"  # noqa: RUF001
        rows.append(f"| {engine} | {', '.join(server for _, server in names)} | {longest} |\n")
    return "".join(rows)


def unknown() -> Iterable[Name]:
    """What the page names and the tests do not have."""
    _, lines = read()
    return lines.keys() - {_name(server) for server in EVERY}


def _lines(results: Mapping[Server, Result]) -> dict[Name, str]:
    return {
        _name(server): f"| {' | '.join((*_name(server), *told.columns()))} |\n"
        for server, told in results.items()
    }


def _name(server: Server) -> Name:
    return f"`{server.engine}://`", server.name
