"""The benchmarks and their baselines do not import each other in a circle."""

from __future__ import annotations

import re

from tests.examples import ROOT
from tests.test_layers import circles


def test_no_benchmark_is_part_of_an_import_circle():
    bench = ROOT / "bench"
    graph = {}
    for path in bench.rglob("*.py"):
        name = path.relative_to(bench).parts[0].removesuffix(".py")  # `rivals` counts as a whole
        imported = re.findall(r"^\s*from bench(?:\.| import )(\w+)", path.read_text(), re.MULTILINE)
        graph.setdefault(name, set()).update(set(imported) - {name})
    assert "workloads" in graph["rivals"]
    assert circles(graph) == []
