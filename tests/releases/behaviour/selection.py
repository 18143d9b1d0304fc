"""Reduces a checkout of a release to its tests of public behaviour. Run it with that release's source:

    python -m tests.releases.behaviour.selection VERSION CHECKOUT

A test stays if it uses no internal class or function, also not through the fixtures and helpers of a test module,
and if its own code doesn't patch the product, read its source or that of the tests, or touch a private attribute.
Other modules only set the scene.

The rule doesn't look at today's source, so no change to the product can remove a test from the selection.
"""

import ast
import gc
import json
import pkgutil
import re
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from types import ModuleType

from tests.releases.trees import RECORDED

FOLDERS = (
    "cli", "contrib", "dashboard", "fencing", "guardian/sidecar", "hosts", "leadership", "recipes", "run",
    "server", "sidecar", "surroundings", "test_client.py", "testing",
)  # fmt: skip
"""The tests of the API, the command line and the integrations."""
TOOLS = {"main", "simulate", "Simulation", "MemoryEngine", "children", "descendants"}
"""Internal names with which tests run the command, simulate time or an engine, and find processes."""
MOVED = {
    "incumbent.leadership.blocking:portal": "incumbent.system:portal",
    "incumbent.leadership.campaign:active_term": "incumbent.leadership.core:member",
    "incumbent.leadership.hosts:hold": "incumbent.leadership.hosts:misuse",
    "incumbent.leadership.rules.member_value:member_value": "incumbent.leadership.state.member_value:member_value",
    "incumbent.leadership.support.instruments:INSTRUMENTS": "incumbent.leadership.reports.instruments:INSTRUMENTS",
    "incumbent.leadership:doctor": "incumbent.leadership.reports:doctor",
    "incumbent.leadership:dropped_generators": "incumbent.leadership.hosts:dropped_generators",
    "incumbent.leadership:hold": "incumbent.leadership.hosts:misuse",
}
"""Internal names that support modules need and that have moved since, from `module:name` to `module:name`."""
DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
MAY_BE_GONE = "try: pass\nexcept (ImportError, NameError, AttributeError, TypeError): pass"


def imported(module, name):
    """Support modules also try names that only other releases have. The result for those is a new object."""
    with suppress(ImportError, AttributeError):
        return getattr(__import__(module, fromlist=[name]), name)
    return object()


def is_constant(value):
    return type(value) in (int, float, str, bytes)


def is_code(value):
    """A class or function, or a table of them."""
    return any(map(callable, value.values() if isinstance(value, dict) else [value]))


def is_from(node, package):
    return isinstance(node, ast.ImportFrom) and (node.module or "").partition(".")[0] == package


def bound_by(node):
    if isinstance(node, DEFINITIONS):
        return {node.name}
    if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
        return {node.id}
    children = () if isinstance(node, ast.comprehension) else ast.iter_child_nodes(node)
    return set().union(*map(bound_by, children))


def is_test(statement):
    return getattr(statement, "name", "").startswith(("test_", "Test"))


def reaches_inside(node):
    match node:
        case ast.Attribute(value=owner, attr=name) if re.match("_[a-z]", name):
            return ast.unparse(owner) not in ("self", "os", "sys")
        case ast.Call(func=ast.Attribute(attr="setattr"), args=[ast.Constant(value=str(target)), *_]):
            return target.startswith("incumbent.")
        case ast.BinOp(op=ast.Div(), right=ast.Constant(value="tests")):  # the selection changes those files
            return True
        case ast.Constant(value=str(text)):
            return text.partition("/")[0] == "src"
    return False


def mentions(node):
    """Each `name` and `name.attribute` in this code. An argument counts, because it can request a fixture."""
    match node:
        case ast.Attribute(value=ast.Name(id=name), attr=attribute):
            yield name, attribute
        case ast.Name(id=name) | ast.arg(arg=name):
            yield name, None
        case _:
            for child in ast.iter_child_nodes(node):
                yield from mentions(child)


def tolerant(statement):
    """If an internal name is gone, only the code that uses it fails, and not the import of its module."""
    (wrapper,) = ast.parse(MAY_BE_GONE).body
    wrapper.body = [statement]
    return wrapper


class Selection:
    def __init__(self, checkout, names):
        self.checkout = checkout
        self.names = {name for name in names if name.partition(":")[2].isidentifier()}
        self.paths = {id(pkgutil.resolve_name(name)): name for name in sorted(self.names, reverse=True)}
        self.internal_names = cache(self.internal_names)

    def is_internal(self, statement, used, product):
        """`product` has what the module imports from the product, by name."""
        is_helper = isinstance(statement, DEFINITIONS) and not is_test(statement)
        for name, attribute in used:
            if name in product and TOOLS.isdisjoint((name, attribute)):
                value = product[name]
                if isinstance(value, ModuleType) and attribute:
                    value = getattr(value, attribute, value)
                elif is_constant(value):
                    continue
                if id(value) not in self.paths and (is_code(value) or not is_helper):
                    return True
        return is_test(statement) and any(map(reaches_inside, ast.walk(statement)))

    def internal_names(self, path):
        """What a module defines with internal names, or imports from a test module that does."""
        internal, product, module = set(), {}, ast.parse(path.read_text())
        for node in ast.walk(module):
            if is_from(node, "incumbent"):
                product |= {each.asname or each.name: imported(node.module, each.name) for each in node.names}
            elif is_from(node, "tests") and ".test_" in node.module:
                there = self.internal_names(self.checkout / f"{node.module.replace('.', '/')}.py")
                internal |= {each.asname or each.name for each in node.names if each.name in there}
        uses = {statement: set(mentions(statement)) for statement in module.body}
        internal.update(*(bound_by(each) for each in uses if self.is_internal(each, uses[each], product)))
        while found := [each for each in uses if any(name in internal for name, _ in uses[each])]:
            for statement in found:
                internal |= bound_by(statement)
                del uses[statement]
        return internal

    def stable_import(self, module, alias):
        """An import that doesn't depend on where today's source defines the name."""
        value, name, path = imported(module, alias.name), alias.asname or alias.name, f"{module}:{alias.name}"
        if path not in self.names:
            if is_constant(value):
                return ast.Assign([ast.Name(name)], ast.Constant(value), lineno=0)
            path = self.paths.get(id(value), MOVED.get(path, path))
        module, _, attribute = path.partition(":")
        statement = ast.ImportFrom(module, [ast.alias(attribute, name)], 0)
        return statement if path in self.names else tolerant(statement)

    def reduced(self, path):
        module, internal, body = ast.parse(path.read_text()), self.internal_names(path), []
        for statement in module.body:
            if is_from(statement, "incumbent"):
                body += [self.stable_import(statement.module, alias) for alias in statement.names]
            elif bound_by(statement).isdisjoint(internal):
                body.append(statement)
            elif not is_test(statement):
                body.append(tolerant(statement))
        module.body = body
        return ast.unparse(module)

    def apply(self):
        tests = self.checkout / "tests"
        paths = [
            path
            for path in tests.rglob("*.py")
            if any(path.is_relative_to(tests / each) for each in FOLDERS) or not path.name.startswith("test_")
        ]
        for path, text in [(path, self.reduced(path)) for path in paths]:
            path.write_text(text)


if __name__ == "__main__":
    gc.disable()  # syntax trees are many objects and no garbage
    version, checkout = sys.argv[1:]
    Selection(Path(checkout), json.loads((RECORDED / version / "names.json").read_text())).apply()
