"""The benchmarks and their baselines do not import each other in a circle, and helpers import no command."""

import ast

from tests.benches.scripts import MODULES, is_command
from tests.test_layers import circles

RIVALS = "bench.support.rivals"


def imported_by(module):
    names = set()
    for node in ast.walk(ast.parse(MODULES[module].read_text())):
        if isinstance(node, ast.ImportFrom):
            names |= {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
        elif isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
    return names & MODULES.keys()


def graph_of(group):
    """The imports between groups of modules. `group` returns the name of a module's group."""
    graph = {}
    for module in MODULES:
        imported = set(map(group, imported_by(module)))
        graph.setdefault(group(module), set()).update(imported - {group(module)})
    return graph


def test_no_benchmark_is_part_of_an_import_circle():
    graph = graph_of(lambda module: RIVALS if module.startswith(RIVALS) else module)
    assert "bench.support.workloads" in graph[RIVALS]
    assert circles(graph) == []


def test_no_package_is_part_of_an_import_circle():
    graph = graph_of(lambda module: ".".join(module.split(".")[:2]))
    assert "bench.support" in graph["bench.locks"]
    assert circles(graph) == []


def test_no_helper_imports_a_command():
    helpers = [module for module in MODULES if not is_command(module)]
    assert [(helper, name) for helper in helpers for name in imported_by(helper) if is_command(name)] == []
