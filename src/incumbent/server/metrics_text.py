"""Writes metrics in the Prometheus text format 0.0.4."""

from collections.abc import Iterable
from http import HTTPStatus

from incumbent.server.http import TEXT, PageAnswer


def header(name: str, kind: str, description: str) -> list[str]:
    """The lines that precede a metric's samples."""
    return [f"# HELP {name} {description}", f"# TYPE {name} {kind}"]


def sample(name: str, value: float, /, **labels: str) -> str:
    pairs = ",".join(f'{label}="{_escaped(text)}"' for label, text in labels.items())
    return f"{name}{{{pairs}}} {value}" if labels else f"{name} {value}"


def gauge(name: str, description: str, value: float) -> list[str]:
    """All lines of a gauge that has no labels."""
    return [*header(name, "gauge", description), sample(name, value)]


def response(lines: Iterable[str]) -> PageAnswer:
    return HTTPStatus.OK, TEXT, "".join(f"{line}\n" for line in lines)


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
