"""The generated parts of each page. Each lies between `<!-- NAME: begin … -->` and `<!-- NAME: end -->`."""

import ast
import inspect
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields
from enum import Enum
from functools import partial
from itertools import pairwise
from pathlib import Path
from types import ModuleType
from typing import Any

from prometheus_client import CollectorRegistry

from incumbent import errors
from incumbent.contrib.prometheus import instrument
from incumbent.engines.etcd.versions import KNOWN
from incumbent.leadership import events, reasons, results
from incumbent.leadership.reports import explanation, scheduled, summary
from incumbent.recipes import PartitionNodeStatus, ReplicaStatus, ShardedStatus
from incumbent.server import certificate, recipes, terms, voter
from tests.reference.commands import commands
from tests.reference.markdown import sentence, table

FOLDER = Path(__file__).parents[2] / "docs" / "reference"
METRIC_HEADER = ("Metric", "Type", "Meaning")


def error_classes(base: type[Exception] = errors.IncumbentError) -> Iterator[type[Exception]]:
    """Each class is followed by its subclasses."""
    for each in vars(errors).values():
        if inspect.isclass(each) and each.__bases__ == (base,):
            yield each
            yield from error_classes(each)


def exceptions() -> str:
    def row(error: type[Exception]) -> tuple[str, str, str]:
        text, _, attributes = inspect.cleandoc(error.__doc__ or "").partition("Attributes:")
        names = ", ".join(f"`{name}`" for name in re.findall(r"^    (\w+):", attributes, re.MULTILINE))
        base = "" if errors.IncumbentError in error.__bases__ else f"`{error.__bases__[0].__name__}`"
        return f"`{error.__name__}`", base, sentence(text) + (names and f" Attributes: {names}.")

    return table(("Error", "Subclass of", "Meaning"), map(row, error_classes()))


def members(module: ModuleType, name: str) -> str:
    """The values of an enum or the fields of a class, each with its docstring or its `#:` comment."""
    source, owner = inspect.getsource(module), getattr(module, name)
    (node,) = (
        each for each in ast.parse(source).body if isinstance(each, ast.ClassDef) and each.name == name
    )
    rows = []
    for statement, following in pairwise([*node.body, ast.Pass()]):
        if isinstance(statement, ast.Assign | ast.AnnAssign):
            line = source.splitlines()[statement.lineno - 1]
            member = re.split(r"\W", line.strip())[0]
            has_docstring = isinstance(following, ast.Expr)
            text = ast.literal_eval(ast.unparse(following)) if has_docstring else line.partition("  #: ")[2]
            assert text, f"{name}.{member} has neither a docstring nor a `#:` comment"
            rows.append((f"`{owner[member] if issubclass(owner, Enum) else member}`", sentence(text)))
    return table((f"`{name}`", "Meaning"), rows)


def election_metrics() -> str:
    collector = instrument(CollectorRegistry())
    try:
        collected = {
            each.name + "_total" * (each.type == "counter"): (each.type, each.documentation)
            for each in collector.collect()
            if each.name != certificate.NAME
        }
    finally:
        collector.close()
    rows = []
    for name, (kind, text) in (terms.METRICS | collected | terms.METRICS).items():
        exporter = (
            "`Board`" if name not in collected else "Both" if name in terms.METRICS else "`instrument()`"
        )
        rows.append((f"`{name}`", kind, sentence(text), exporter))
    return table((*METRIC_HEADER, "Exported by"), rows)


def metrics(found: Mapping[str, tuple[str, str]]) -> str:
    return table(METRIC_HEADER, ((f"`{name}`", kind, sentence(text)) for name, (kind, text) in found.items()))


def data_metrics() -> str:
    """From the response of `/metrics` for a status whose fields are all 0."""
    texts = dict[str, str]()
    for kind in (PartitionNodeStatus, ReplicaStatus, ShardedStatus):
        zeros: dict[str, Any] = {each.name: 0 for each in fields(kind)}
        texts |= re.findall(r"^# HELP (\w+) (.*)$", str(recipes._metrics(kind(**zeros))[2]), re.MULTILINE)
    return metrics({name: ("gauge", text) for name, text in texts.items() if name != certificate.NAME})


def etcd_bugs() -> str:
    def shown(version: tuple[int, ...]) -> str:
        return ".".join(map(str, version))

    rows = [
        (
            f"`{each.code}`",
            each.severity,
            shown(each.since) if any(each.since) else "",
            ", ".join(map(shown, each.mended)),
            sentence(each.words.partition(": ")[0]),
        )
        for each in KNOWN
    ]
    return table(("Finding", "Severity", "Since", "Fixed in", "Meaning"), rows)


PARTS: dict[str, dict[str, Callable[[], str]]] = {
    "cli.md": {"commands": commands},
    "codes.md": {
        name: partial(members, module, name)
        for module, name in (
            (reasons, "State"),
            (reasons, "Reason"),
            (events, "EventKind"),
            (results, "ResultCode"),
            (explanation, "StatementCode"),
            (summary, "ElectionSummary"),
            (scheduled, "ScheduledJob"),
        )
    }
    | {"ElectionKind": lambda: ", ".join(f"`{kind}`" for kind in summary.ElectionKind) + ".\n"},
    "doctor.md": {"etcd": etcd_bugs},
    "errors.md": {"errors": exceptions},
    "metrics.md": {
        "elections": election_metrics,
        "voter": partial(metrics, voter.METRICS),
        "data": data_metrics,
        "certificates": partial(metrics, {certificate.NAME: ("gauge", certificate.HELP)}),
    },
}


def updated(page: str, text: str) -> str:
    for name, generate in PARTS[page].items():
        begin, end = (
            f"<!-- {name}: begin, generated by python -m tests.reference -->\n",
            f"<!-- {name}: end -->\n",
        )
        before, _, rest = text.partition(begin)
        assert end in rest, f"{page} has no place for {name}"
        text = f"{before}{begin}\n{generate()}\n{end}{rest.partition(end)[2]}"
    return text
