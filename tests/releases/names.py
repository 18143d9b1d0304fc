"""Describes the public Python names of the imported release, and compares them with a recorded one.

A name is `module:Class.member`. A trailing `()` stands for the class of the result, which programs use
without importing it, so that class may move or be renamed.
"""

from __future__ import annotations

import ast
import dataclasses
import dis
import inspect
import re
import sys
from collections.abc import Iterable, Iterator
from enum import Enum
from functools import cache, reduce
from importlib import import_module
from inspect import Parameter
from itertools import pairwise
from pathlib import Path
from typing import Any

PUBLIC_MODULES = (
    "", ".blocking", ".errors", ".testing", ".testing.kubernetes", ".consensus.api", ".engines.api",
    ".fencing.api", ".kv.api", ".node.api", ".engines.examination", ".engines.history", ".engines.inputs",
    ".engines.reference", ".engines.trips", ".engines.wakeups", ".recipes.partition_logs", ".recipes.standby",
    ".recipes.ticks",
)  # fmt: skip
"""Every name in these is public. Other modules contribute the names that the API reference lists, and those
that the docs and examples import."""
PRIVATE_CONSTRUCTORS = {
    "incumbent:Cluster", "incumbent:Election", "incumbent:Term", "incumbent.blocking:Cluster",
    "incumbent.blocking:Election", "incumbent.leadership.term:Term", "incumbent.fencing.files:Draft",
    "incumbent.recipes.partition_logs:LedPartition", "incumbent.recipes.semaphore:Slot", "incumbent.testing:Lab",
    "incumbent:Campaign", "incumbent:Guard", "incumbent:Operations", "incumbent.blocking:Operations",
    "incumbent.contrib.prometheus:ElectionCollector", "incumbent.recipes:LedPartition", "incumbent.recipes:Slot",
    "incumbent:Hold",
}  # fmt: skip
INTERNAL_MEMBERS = re.compile(
    r"recipes\.blocking:\w+\.(portal|recipe|inner)$|:LedPartition\.(commit|finish|leader|service)$"
    r"|blocking:Operations\.(portal|inner)$|board:HOLDING$|examination:TRIAL_ATTEMPTS$"
    r"|wakeups:(BellCursor|CHANNELS_MAX|COMMON|RINGS_MAX|SECOND_S|UNWANTED_MAX)\b"
    r"|wakeups:Wakeups\.(channels|ring|sequence|subscribed|until_channels_change|updated|watch_bell|watching)$"
)
"""Never documented, although they have no underscore."""
SPECIAL_METHODS = {"__enter__", "__aenter__", "__iter__", "__aiter__", "__call__", "__bool__", "__len__"}
IMPORT = re.compile(r"^\s*from (incumbent[\w.]*) import (\([^)]*\)|[\w, ]+)", re.MULTILINE)
DIRECTIVE = re.compile(
    r"^\.\. (?:auto|current)(module|class|function):: ([\w.]+).*((?:\n   :.*)*)", re.MULTILINE
)
INSTANCE_ATTRIBUTE = object()


def record(tree: str, known: Iterable[str]) -> dict[str, Any]:
    """Describe the public names of `tree`, and those in `known` that it has, each with its members."""
    found, reference = {}, dict(_reference(Path(tree)))
    listed = {resolve(name): members for name, members in reference.items() if members is not None}
    for name in {*known, *reference, *_exported(Path(tree)), *_documented(Path(tree))}:
        if (description := describe(name)) is not None:
            found[name] = description
            if description["kind"] == "class":
                defined = _members(resolve(name))
                members = {*listed.get(resolve(name), defined), *(defined & SPECIAL_METHODS)}
                found |= {f"{name}.{each}": describe(f"{name}.{each}") for each in members}
    return {name: each for name, each in found.items() if not INTERNAL_MEMBERS.search(name)}


def breaks(recorded: dict[str, Any]) -> list[str]:
    """Everything that would break a program written against `recorded`."""
    return [f"{name} {fault}" for name, old in recorded.items() for fault in _compare(old, describe(name))]


def resolve(name: str) -> Any:
    module, _, path = name.partition(":")
    value: Any = import_module(module)
    for step in path.split("."):
        if step.endswith("()"):
            value = _result_class(value, step.removesuffix("()"))
        elif isinstance(value, type) and not hasattr(value, step) and step in _members(value):
            value = INSTANCE_ATTRIBUTE
        else:
            value = getattr(value, step)
    return value


def describe(name: str) -> dict[str, Any] | None:
    try:
        value = resolve(name)
    except ImportError, AttributeError:
        return None
    if isinstance(value, type) and issubclass(value, Enum):
        return {"kind": "enum", "members": {key: each.value for key, each in value.__members__.items()}}
    if isinstance(value, type):
        found: dict[str, Any] = {"kind": "class"}
        if issubclass(value, BaseException):  # `except` clauses depend on these
            found["bases"] = [base.__name__ for base in value.__mro__[1:-2]]
        if name not in PRIVATE_CONSTRUCTORS and "()" not in name and not vars(value).get("_is_protocol"):
            found["parameters"] = _parameters(value)
        return found
    if inspect.isfunction(value) or inspect.ismethod(value):
        kind = "coroutine" if inspect.iscoroutinefunction(value) else "function"
        return {"kind": kind, "parameters": _parameters(value)}
    if "_MAX" in name and isinstance(value, int | float):
        return {"kind": "value", "limit": value}
    return {"kind": "value"}


def _compare(old: dict[str, Any], new: dict[str, Any] | None) -> Iterator[str]:
    if new is None:
        yield "is gone"
        return
    if new["kind"] != old["kind"]:
        yield f"was a {old['kind']} and is now a {new['kind']}"
        return
    for key, value in old.get("members", {}).items():
        if new["members"].get(key) != value:
            yield f"lost {key} = {value!r}"
    yield from (f"is no longer a {base}" for base in old.get("bases", ()) if base not in new.get("bases", ()))
    if new.get("limit", 0) < old.get("limit", 0):
        yield f"is lower than {old['limit']}"
    if old.get("parameters") is not None:
        yield from _compare_parameters(old["parameters"], new.get("parameters") or [])


def _compare_parameters(old: list[list[Any]], new: list[list[Any]]) -> Iterator[str]:
    remaining = {name: (index, kind, default) for index, (name, kind, *default) in enumerate(new)}
    for index, (name, kind, *default) in enumerate(old):
        if name not in remaining:
            yield f"lost the parameter {name}"
            continue
        new_index, new_kind, new_default = remaining.pop(name)
        if new_kind not in (kind, "either") or (kind in ("either", "positional") and new_index != index):
            yield f"takes {name} in a different position"
        elif default and not new_default:
            yield f"now requires {name}"
        elif default and not _same_default(default[0], new_default[0]):
            yield f"changed the default of {name} from {default[0]} to {new_default[0]}"
    for name, (_, kind, default) in remaining.items():
        if not default and kind != "variadic":
            yield f"now requires {name}"


def _same_default(old: Any, new: Any) -> bool:
    if isinstance(old, dict) and isinstance(new, dict):  # an object may gain fields
        return all(_same_default(value, new.get(key)) for key, value in old.items())
    return old == new


def _parameters(value: Any) -> list[list[Any]] | None:
    """`[name, kind]` for each, followed by the default if there is one."""
    try:
        parameters = inspect.signature(value).parameters.values()
    except ValueError:  # a built-in constructor
        return None
    kinds = {Parameter.POSITIONAL_ONLY: "positional", Parameter.KEYWORD_ONLY: "keyword"}
    found: list[list[Any]] = []
    for each in parameters:
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            found.append(["*" if each.kind is each.VAR_POSITIONAL else "**", "variadic"])
        elif each.name != "self" and not each.name.startswith("_"):
            default = [] if each.default is each.empty else [_default(each.default)]
            found.append([each.name, kinds.get(each.kind, "either"), *default])
    return found


def _default(value: Any) -> Any:
    if isinstance(value, Enum):
        return repr(value.value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: _default(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, frozenset):
        return repr(sorted(value))
    return repr(value) if isinstance(value, str | bytes | int | float | tuple | None) else "<object>"


@cache
def _members(cls: type) -> set[str]:
    """Public methods and attributes that this package defines, including those that `__init__` sets."""
    found = set()
    for base in cls.__mro__:
        if base.__module__.startswith("incumbent"):
            found |= {*vars(base), *inspect.get_annotations(base)}
            if inspect.isfunction(constructor := vars(base).get("__init__")):
                for load, store in pairwise(dis.get_instructions(inspect.unwrap(constructor))):
                    # Since Python 3.13 one instruction can load two variables.
                    target = load.argval[-1:] if isinstance(load.argval, tuple) else (load.argval,)
                    if store.opname == "STORE_ATTR" and target == ("self",):
                        found.add(store.argval)
    public = {name for name in found if not name.startswith("_") or name in SPECIAL_METHODS}
    return {name for name in public if not isinstance(getattr(cls, name, None), type)}


def _result_class(owner: Any, member: str) -> type:
    """The first class of this package in the member's type annotation."""
    value = getattr(owner, member, None)
    function = inspect.unwrap(getattr(value, "fget", value))
    if inspect.isfunction(function):
        annotation, module = function.__annotations__.get("return"), function.__globals__["__name__"]
    else:
        annotation, module = inspect.get_annotations(owner).get(member), owner.__module__
    for word in re.findall(r"[\w.]+", str(annotation)):
        # An annotation that was resolved to a class prints with its full path.
        start = sys.modules["incumbent" if word.startswith("incumbent.") else module]
        path = word.removeprefix("incumbent.").split(".")
        found = reduce(lambda parent, key: getattr(parent, key, None), path, start)
        if isinstance(found, type) and found.__module__.startswith("incumbent"):
            return found
    raise AttributeError(member)


def _exported(tree: Path) -> Iterator[str]:
    for name in (f"incumbent{suffix}" for suffix in PUBLIC_MODULES):
        path = tree.joinpath("src", *name.split("."))
        if path.is_dir() or path.with_suffix(".py").exists():
            yield from (f"{name}:{each}" for each in _exports(name))
    yield "incumbent:__version__"


def _exports(name: str) -> list[str]:
    module = import_module(name)
    exported = getattr(module, "__all__", None) or _defined(ast.parse(inspect.getsource(module)))
    return [each for each in exported if each[0] != "_" and each != "logger"]


def _reference(tree: Path) -> Iterator[tuple[str, list[str] | None]]:
    """The names in the API reference. A class comes with its members if the reference shows only some."""
    for path in tree.glob("docs/api/*.rst"):
        module = ""
        for kind, target, text in DIRECTIVE.findall(path.read_text()):
            options = {key: re.findall(r"\w+", value) for key, value in re.findall(r":([\w-]+):(.*)", text)}
            members = options.get("members")
            if kind != "module":
                yield f"{module}:{target}", None if members == [] or kind == "function" else members or []
                continue
            module = target
            if members is not None:
                shown = {*(members or _exports(module))} - {*options.get("exclude-members", ())}
                yield from ((f"{module}:{each}", None) for each in shown)


def _defined(module: ast.Module) -> Iterator[str]:
    for node in module.body:
        match node:
            case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
                yield node.name
            case ast.Assign(value=ast.Call(func=ast.Name(id="TypeVar"))):
                pass
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                yield name


def _documented(tree: Path) -> Iterator[str]:
    for path in [tree / "README.md", *tree.glob("docs/**/*.md"), *tree.glob("examples/**/*.py")]:
        for module, imported in IMPORT.findall(path.read_text()):
            for name in re.findall(r"\w+", imported):
                is_module = tree.joinpath("src", *module.split("."), f"{name}.py").exists()
                if not is_module and not module.startswith(("incumbent.demo", "incumbent.examples")):
                    yield f"{module}:{name}"
