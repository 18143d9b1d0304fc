"""What there is for each promise: tests, stories, conformance checks and planted faults that name it."""

import ast
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from incumbent.engines.registry import BUILT_IN
from tests.engines.broken import FAULTS
from tests.engines.stranger import StrangerEngine
from tests.mutants.catalogue import MUTANTS
from tests.promises.conformance import COVERED
from tests.syntax import statements

ROOT: Final = Path(__file__).parent.parent.parent
NAMED: Final = re.compile(r"\bP([1-9]\d?)\b")
RANGE: Final = re.compile(r"\bP([1-9]\d?) to P([1-9]\d?)\b")
CONFORMANCE: Final = ROOT / "src" / "incumbent" / "engines" / "conformance"
STORIES: Final = ROOT / "tests" / "stories"
ENGINES: Final[Mapping[str, tuple[str, ...]]] = {
    "local": ("tests/engines/local/test_conformance.py",),
    "cluster": (
        "tests/engines/cluster/test_conformance_memory.py",
        "tests/engines/cluster/test_conformance_voters.py",
    ),
    "etcd": ("tests/engines/etcd/test_conformance.py",),
    "zookeeper": ("tests/engines/zookeeper/test_conformance.py",),
    "postgresql": ("tests/engines/postgres/test_conformance.py",),
    "mysql": ("tests/engines/mysql/test_conformance.py",),
    "redis": ("tests/engines/redis/test_conformance.py",),
    "kubernetes": ("tests/engines/kubernetes/test_conformance.py",),
}
"""Where each engine runs the conformance checks."""
PLACES: Final[tuple[tuple[str, str], ...]] = (
    ("tests/engines/local/test_", "local"),
    ("tests/engines/cluster/test_", "cluster"),
    ("tests/engines/etcd/test_", "etcd"),
    ("tests/engines/zookeeper/test_", "zookeeper"),
    ("tests/engines/postgres/test_", "postgresql"),
    ("tests/engines/mysql/test_", "mysql"),
    ("tests/engines/records/", "mysql"),
    ("tests/engines/redis/test_", "redis"),
    ("tests/engines/kubernetes/test_", "kubernetes"),
    ("tests/engines/test_trips.py", "every engine"),
    ("tests/engines/test_expiry.py", "core"),
    ("tests/consensus/", "core"),
    ("tests/node/", "core"),
    ("tests/kv/", "core"),
    ("tests/sim/", "core"),
    ("tests/stories/", "core"),
    ("tests/system/test_process_lock.py", "every engine"),
    *((f"tests/{folder}/", "cluster") for folder in ("voter", "storage", "net", "system")),
    ("tests/fencing/", "fence"),
    ("tests/recipes/", "every engine"),
    ("tests/leadership/", "every engine"),
    ("tests/server/", "every engine"),
    ("tests/platforms/", "every engine"),
    ("tests/guardian/", "guardian"),
    ("tests/cli/test_doctor.py", "every engine"),
    ("tests/cli/test_elections.py", "local"),
    ("tests/cli/", "demo"),
    ("tests/run/", "incumbent run"),
    ("tests/contrib/", "frameworks"),
    ("tests/releases/test_mixed_schedules.py", "frameworks"),
    ("tests/test_ids.py", "every engine"),
)
"""What the tests below a path are about."""
LED_ON: Final = ("local", "cluster")
"""The engines on which the stories of leadership are run."""
ON_EACH: Final[Mapping[str, tuple[str, ...]]] = {
    "tests/engines/leadership_stories.py": LED_ON,
    "tests/leadership/test_verbs_on_engines.py": LED_ON,
    "tests/engines/test_resuming.py": tuple(BUILT_IN),
    "tests/engines/test_short_lived_clients.py": ("postgresql", "mysql", "kubernetes"),
    "tests/torture/partitions/test_slices.py": ("cluster", "etcd", "zookeeper"),
    "tests/torture/engines/test_slices.py": (
        "etcd",
        "zookeeper",
        "postgresql",
        "mysql",
        "redis",
        "kubernetes",
    ),
    "tests/torture/test_systems.py": ("cluster", "etcd", "zookeeper"),
}
"""Stories that are run on several engines, by the file that tells them."""


class Proof(NamedTuple):
    file: str  # from the root
    name: str


@dataclass(slots=True)
class Evidence:
    tests: list[Proof] = field(default_factory=list)
    engines: set[str] = field(default_factory=set)
    on: Counter[str] = field(default_factory=Counter)  # tests, by what they are about
    faults: list[str] = field(default_factory=list)  # by name


@cache
def gather() -> dict[int, Evidence]:
    """By the promise's number."""
    found: dict[int, Evidence] = {}
    for promise, test in (*_tests(), *_stories()):
        evidence = found.setdefault(promise, Evidence())
        evidence.tests.append(test)
        places = ON_EACH.get(test.file) or (_place(test.file),)
        evidence.engines.update(places)
        evidence.on.update(places)
    for promise, check in _checks():
        evidence = found.setdefault(promise, Evidence())
        evidence.tests.append(check)
        evidence.engines |= set(ENGINES)
        evidence.on.update(list(ENGINES))
        evidence.faults.append(f"an engine that breaks `{check.name}`: {_broken(check.name)}")
    for mutant in MUTANTS:
        for name in mutant.promises:
            found.setdefault(int(name[1:]), Evidence()).faults.append(mutant.name)
    return found


def _tests() -> Iterator[tuple[int, Proof]]:
    for path in sorted((ROOT / "tests").rglob("*.py")):
        yield from named_in(path, ("test_", "check_"))


def _checks() -> Iterator[tuple[int, Proof]]:
    files = {
        function.name: str(path.relative_to(ROOT))
        for path in CONFORMANCE.glob("*.py")
        for function in _functions(path, ("check_",))
    }
    for check, promises in COVERED.items():
        if check not in files:
            raise ValueError(f"{check} is in conformance.COVERED, but is not a conformance check")
        for promise in promises:
            yield promise, Proof(files[check], check)


def _functions(path: Path, prefixes: tuple[str, ...]) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    for node in statements(ast.parse(path.read_text())):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith(prefixes):
            yield node


def named_in(path: Path, prefixes: tuple[str, ...]) -> Iterator[tuple[int, Proof]]:
    """Every promise that the docstring of a function with such a name names, and the function."""
    for function in _functions(path, prefixes):
        for promise in numbers(ast.get_docstring(function) or ""):
            yield promise, Proof(str(path.relative_to(ROOT)), function.name)


def _stories() -> Iterator[tuple[int, Proof]]:
    for path in sorted(STORIES.rglob("*.story")):
        for promise in numbers(path.read_text()):
            yield promise, Proof(str(path.relative_to(ROOT)), path.stem)


def numbers(text: str) -> list[int]:
    """The promises that a text names ("P7", or "P51 to P59"), each once, in order."""
    found = {int(number) for number in NAMED.findall(text)}
    for first, last in RANGE.findall(text):
        found.update(range(int(first), int(last) + 1))
    return sorted(found)


def _broken(check: str) -> str:
    fault = FAULTS[check]
    return (fault.store if fault.engine is StrangerEngine else fault.engine).__name__


def _place(file: str) -> str:
    for prefix, place in PLACES:
        if file.startswith(prefix):
            return place
    raise ValueError(f"{file}: evidence.PLACES does not say what it is about")
