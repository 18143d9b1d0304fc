"""Imports only point down, none go in circles, and PURE layers touch nothing but their arguments.

Read from the source text, so imports under TYPE_CHECKING and inside functions count like any other.
"""

import ast
from functools import cache
from pathlib import Path

import pytest

from tests.syntax import statements

SRC = Path(__file__).parent.parent / "src" / "incumbent"

# From the bottom to the top. Layers of one line are strangers: they may not import each other.
LAYERS: tuple[tuple[str, ...], ...] = (
    ("text", "_public"),
    ("errors", "ids"),
    ("durations",),
    ("consensus", "kv", "check"),
    ("node",),
    ("ports",),
    ("system",),
    ("net", "storage"),
    ("voter",),
    ("engines",),
    ("fencing",),
    ("guardian",),
    ("leadership",),
    ("recipes",),
    ("client", "server"),
    ("run",),
    ("sim", "testing"),
    ("contrib", "demo", "dashboard"),
    ("cli",),
    ("__main__",),
)
RANK = {name: rank for rank, line in enumerate(LAYERS) for name in line}

VOTER_USERS = ("voter/", "engines/cluster/", "server/", "sim/", "testing/", "cli/")
"""Everything else works without the built-in cluster's server code."""

PURE = (
    "errors",
    "ids",
    "durations",
    "consensus",
    "kv",
    "check",
    "node",
    "engines/api",
    "leadership/core/lease",
)
"""These are pure, and so is every module whose docstring starts with a paragraph that says PURE."""
IMPURE_MODULES = {
    "asyncio", "concurrent", "ctypes", "datetime", "io", "logging", "multiprocessing", "os", "pathlib", "select",
    "selectors", "shutil", "signal", "socket", "sqlite3", "ssl", "subprocess", "sys", "tempfile", "threading", "time",
    "uuid",
}  # fmt: skip
IMPURE_CALLS = {"open", "print", "input", "__import__", "exec", "eval"}

# The faces at the top may import everything; the package's own page re-exports the public names.
FACES = {"__init__", "blocking"}


def layer_of(path: Path, root: Path) -> str:
    first = path.relative_to(root).parts[0]
    return first.removesuffix(".py")


def source_of(module: str, root: Path) -> Path:
    return root.parent.joinpath(module.replace("incumbent", root.name, 1).replace(".", "/") + ".py")


def imported_modules(tree: ast.Module) -> list[tuple[int, str]]:
    found: list[tuple[int, str]] = []
    for node in statements(tree):
        if isinstance(node, ast.Import):
            found += [(node.lineno, alias.name) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            if node.level:
                found.append((node.lineno, "relative import"))
            elif node.module == "incumbent":
                found += [(node.lineno, f"incumbent.{alias.name}") for alias in node.names]
            else:
                named = (f"{node.module}.{alias.name}" for alias in node.names)
                modules = {each if source_of(each, SRC).exists() else node.module or "" for each in named}
                found += [(node.lineno, module) for module in sorted(modules)]
    return found


def is_pure(path: Path, root: Path) -> bool:
    relative = path.relative_to(root).as_posix()
    if any(relative == f"{p}.py" or relative.startswith(f"{p}/") for p in PURE):
        return True
    return path.exists() and "PURE" in (ast.get_docstring(parsed(path)) or "").partition("\n\n")[0]


@cache
def parsed(path: Path) -> ast.Module:
    return ast.parse(path.read_text())


@pytest.fixture(scope="module", autouse=True)
def forget_trees():
    """Otherwise each full garbage collection would stall the event loop of a later test."""
    yield
    parsed.cache_clear()


def violations(root: Path) -> list[str]:
    """Every import that points up or sideways, and everything impure in a PURE layer."""
    bad: list[str] = []
    for path in sorted(root.rglob("*.py")):
        here = layer_of(path, root)
        if here in FACES:
            continue
        where = path.relative_to(root).as_posix()
        if here not in RANK:
            bad.append(f"{where}: {here!r} is not a layer")
            continue
        tree = parsed(path)
        for line, module in imported_modules(tree):
            if module == "relative import":
                bad.append(f"{where}:{line}: relative import; write it in full")
            if module == "incumbent" or module.startswith("incumbent."):
                there = module.split(".")[1] if "." in module else "incumbent"
                if here == "demo" and module == "incumbent":
                    continue  # they are programs of users
                if there in FACES or there not in RANK:
                    bad.append(f"{where}:{line}: imports {module}, which is no layer below")
                elif there != here and RANK[there] >= RANK[here] and (here, there) != ("ids", "errors"):
                    bad.append(f"{where}:{line}: {here} imports {module}; imports only point down")
                elif there == "voter" and not where.startswith(VOTER_USERS):
                    bad.append(f"{where}:{line}: imports {module}, which belongs to the built-in cluster")
            if is_pure(path, root):
                if module.split(".")[0] in IMPURE_MODULES:
                    bad.append(f"{where}:{line}: a PURE layer imports {module}")
                above = module.startswith("incumbent.") and RANK.get(module.split(".")[1], -1) > RANK["node"]
                if above and not is_pure(source_of(module, root), root):
                    bad.append(f"{where}:{line}: a PURE layer imports {module}")
        if is_pure(path, root):
            bad += [f"{where}:{line}: a PURE layer calls {name}" for line, name in impure_calls(tree)]
    return bad


def impure_calls(tree: ast.Module) -> list[tuple[int, str]]:
    found: list[tuple[int, str]] = []
    for node in ast.walk(tree):
        if not isinstance(node, ast.Call):
            continue
        match node.func:
            case ast.Name(id=name) if name in IMPURE_CALLS:
                found.append((node.lineno, f"{name}()"))
            case ast.Attribute(value=ast.Name(id="random"), attr=attr) if attr != "Random" and _is_module(
                tree
            ):
                found.append((node.lineno, f"random.{attr}(), the global generator"))
            case _:
                pass
    return found


def _is_module(tree: ast.Module) -> bool:
    """Whether `random` names the module here (and not an argument of that name)."""
    return any(
        isinstance(node, ast.Import) and any(alias.name == "random" for alias in node.names)
        for node in statements(tree)
    )


def imports(root: Path) -> dict[str, set[str]]:
    """Which modules each module imports. A package is its __init__.py."""
    paths = {path.relative_to(root).as_posix(): path for path in root.rglob("*.py")}
    named = {path.removesuffix(".py").removesuffix("/__init__").replace("/", "."): path for path in paths}
    graph: dict[str, set[str]] = {}
    for where, path in paths.items():
        wanted = set()
        for node in statements(parsed(path)):
            if isinstance(node, ast.Import):
                wanted |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and node.module:
                members = {f"{node.module}.{alias.name}" for alias in node.names}
                submodules = {member for member in members if member.removeprefix("incumbent.") in named}
                wanted |= submodules | ({node.module} if submodules != members else set())
        graph[where] = {
            named[name] for module in wanted if (name := module.removeprefix("incumbent.")) in named
        }
    return graph


def circles(graph: dict[str, set[str]]) -> list[list[str]]:
    """The groups of modules of which each one imports every other, directly or through others."""

    def reached_from(start: str) -> set[str]:
        seen: set[str] = set()
        ahead = list(graph[start])
        while ahead:
            if (module := ahead.pop()) not in seen:
                seen.add(module)
                ahead += graph[module]
        return seen

    reached = {module: reached_from(module) for module in graph}
    groups = {frozenset(n for n in reached[m] if m in reached[n]) for m in graph if m in reached[m]}
    return sorted(sorted(group) for group in groups)


def test_no_imports_go_in_circles() -> None:
    """Imports for types alone count too: a reader of one of these modules has to read them all."""
    assert circles(imports(SRC)) == []


def folder_circles(graph: dict[str, set[str]], package: str) -> list[list[str]]:
    """Circles between the modules and folders of one package, with each folder taken as a whole."""

    def child(path: str) -> str:
        return path.removeprefix(package).partition("/")[0]

    children: dict[str, set[str]] = {}
    for path, imported in graph.items():
        if path.startswith(package):
            inside = {child(each) for each in imported if each.startswith(package)}
            children.setdefault(child(path), set()).update(inside - {child(path)})
    return circles(children)


def test_no_folders_import_each_other() -> None:
    graph = imports(SRC)
    packages = [path.removesuffix("__init__.py") for path in graph if path.endswith("/__init__.py")]
    assert {each: found for each in packages if (found := folder_circles(graph, each))} == {}


def test_a_planted_circle_of_folders_is_found() -> None:
    graph = {"p/a.py": {"p/b/x.py"}, "p/b/x.py": set(), "p/b/y.py": {"p/a.py"}}
    assert circles(graph) == []
    assert folder_circles(graph, "p/") == [["a.py", "b"]]


def test_imports_only_point_down_and_pure_layers_are_pure() -> None:
    assert violations(SRC) == []


def test_every_layer_of_the_design_exists() -> None:
    missing = [n for n in RANK if not (SRC / f"{n}.py").exists() and not (SRC / n / "__init__.py").exists()]
    assert missing == []


@pytest.mark.parametrize(
    ("path", "source", "says"),
    [
        ("kv/bad.py", "from incumbent.voter import config\n", "imports only point down"),
        ("kv/bad.py", "import incumbent.consensus.api\n", "imports only point down"),
        ("kv/bad.py", "from incumbent import node\n", "imports only point down"),
        ("voter/bad.py", "import incumbent\n", "no layer below"),
        ("recipes/bad.py", "import incumbent.demo.cache\n", "imports only point down"),
        ("node/bad.py", "def f():\n    import socket\n", "PURE layer imports socket"),
        (
            "consensus/bad.py",
            "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import asyncio\n",
            "PURE layer imports asyncio",
        ),
        (
            "consensus/bad.py",
            "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from incumbent.engines import api\n",
            "imports only point down",
        ),
        ("leadership/core/lease.py", "from time import monotonic\n", "PURE layer imports time"),
        (
            "leadership/core/lease.py",
            "import incumbent.engines.registry\n",
            "PURE layer imports incumbent.engines",
        ),
        ("check/bad.py", "x = open('y')\n", "PURE layer calls open()"),
        ("node/bad.py", "import random\nx = random.random()\n", "the global generator"),
        ("engines/bad.py", "from . import api\n", "relative import"),
        ("engines/redis/bad.py", "import incumbent.voter.config\n", "belongs to the built-in cluster"),
        ("recipes/bad.py", '"""A rule. PURE."""\nimport time\n', "PURE layer imports time"),
        ("nowhere/bad.py", "", "is not a layer"),
    ],
)
def test_a_planted_violation_is_found(tmp_path: Path, path: str, source: str, says: str) -> None:
    """The checker can fail: each way to break the rule is planted and seen."""
    planted = tmp_path / path
    planted.parent.mkdir(parents=True)
    planted.write_text(source)
    (finding,) = {f for f in violations(tmp_path) if says in f}
    assert finding.startswith(path)


def test_what_the_rule_allows_is_not_reported(tmp_path: Path) -> None:
    allowed = tmp_path / "node" / "good.py"
    allowed.parent.mkdir()
    allowed.write_text(
        "import random\nfrom incumbent.kv import api\n\n"
        "def f(seed: int) -> float:\n    return random.Random(seed).random()\n"
    )
    assert violations(tmp_path) == []


@pytest.mark.parametrize(
    "back",
    [
        "import incumbent.kv.a",
        "from incumbent.kv.a import x",
        "from incumbent.kv import a",
        "def f():\n    from incumbent.kv import a",
        "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from incumbent.kv.a import x",
    ],
)
def test_a_planted_circle_is_found(tmp_path: Path, back: str) -> None:
    (tmp_path / "kv").mkdir()
    for name, source in {
        "__init__": "",
        "a": "import incumbent.kv.b",
        "b": "from incumbent.kv import c",
        "c": back,
    }.items():
        (tmp_path / "kv" / f"{name}.py").write_text(source)
    assert circles(imports(tmp_path)) == [["kv/a.py", "kv/b.py", "kv/c.py"]]


# --- the core of leadership -------------------------------------------------------------------------------------------

CORE = "leadership/core/"
BELOW_OR_BESIDE = (
    "engines/",
    "testing/",
    "sim/",
    "guardian/",
    *(f"{name}/" for name in RANK if RANK[name] < RANK["engines"]),
)
"""These implement or test engines. The guardian is another process, and ends sessions after a proof of death."""
BEGIN_OR_EXTEND = {
    "SessionLease",
    "TermLease",
    "TermState",
    "SessionKeepalive",
    "elected",
    "renewed",
    "renewal_confirmed",
}
NEVER_LEAD = ("leadership/reports/doctor.py", "recipes/lasting_member.py")
"""Their members and sessions have no terms."""
FRAMES = {"_getframe", "getrefcount", "get_referents", "f_back", "f_locals", "f_globals", "f_code"}


def core_violations(where: str, tree: ast.Module) -> list[str]:
    """What a module does that only the core, `release` or `frames` may do."""
    bad, is_outside = [], not where.startswith(CORE)
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(
                attr="end_session" | "leave_others" | "leave" | "remove" | "skip" as name, value=owner
            ):
                is_engine = name in ("end_session", "leave_others") or ast.unparse(owner).endswith("engine")
                if is_engine and where != f"{CORE}release.py":
                    bad.append("removes")
            case ast.Attribute(attr="renew" | "retain") if is_outside and where not in NEVER_LEAD:
                bad.append("begins or extends")
            case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)) if (
                is_outside and name in BEGIN_OR_EXTEND
            ):
                bad.append("begins or extends")
            case ast.Attribute(attr="has_ended" | "until_ns" | "deadline_ns", value=owner, ctx=ast.Store()):
                if is_outside and ast.unparse(owner) != "self":
                    bad.append("changes the core's state")
            case ast.ImportFrom(module=str(module), names=names) if module.startswith(
                "incumbent.leadership.core"
            ):
                if is_outside and where not in NEVER_LEAD and any(each.name == "release" for each in names):
                    bad.append("releases")
            case ast.Attribute(value=ast.Name(id="ReleaseReason"), attr=name):
                if where in NEVER_LEAD and name != "NEVER_LED":
                    bad.append("releases")
            case ast.Attribute(attr=name) if name in FRAMES and where.startswith(("leadership/", "recipes/")):
                if where != "leadership/hosts/frames.py":
                    bad.append("inspects frames")
    return bad


def test_only_the_core_begins_extends_or_releases_a_term() -> None:
    paths = {path.relative_to(SRC).as_posix(): path for path in SRC.rglob("*.py")}
    checked = (where for where in paths if not where.startswith(BELOW_OR_BESIDE))
    assert {where: bad for where in checked if (bad := core_violations(where, parsed(paths[where])))} == {}


@pytest.mark.parametrize(
    ("where", "source", "says"),
    [
        ("leadership/operations.py", "self._context.engine.remove(*member)", "removes"),
        ("leadership/core/pool.py", "partial(client.end_session, ref)", "removes"),
        ("recipes/lock.py", "engine.leave(member)", "removes"),
        ("recipes/lock.py", "from incumbent.leadership.core.release import release", "releases"),
        ("recipes/lasting_member.py", "release(engine, member, ReleaseReason.FORCED)", "releases"),
        ("leadership/campaign/campaign.py", "TermState(lease, clock, on_over)", "begins or extends"),
        ("leadership/campaign/campaign.py", "self.state.renewed()", "begins or extends"),
        ("run/supervisor.py", "engine.renew(session)", "begins or extends"),
        ("leadership/hosts/hold.py", "workers.has_ended = True", "changes the core's state"),
        ("leadership/hosts/hold.py", "sys._getframe(1)", "inspects frames"),
    ],
)
def test_a_planted_violation_of_the_core_is_found(where: str, source: str, says: str) -> None:
    assert core_violations(where, ast.parse(source)) == [says]


def used_by_core(graph: dict[str, set[str]]) -> set[str]:
    found, ahead = set(), [where for where in graph if where.startswith(CORE)]
    while ahead:
        if (where := ahead.pop()) not in found:
            found.add(where)
            ahead += graph[where]
    return found


def test_the_core_depends_on_neither_the_history_nor_the_folders_above_it() -> None:
    graph = imports(SRC)
    banned = tuple(f"leadership/{name}" for name in ("state/history.py", "reports/", "campaign/", "hosts/"))
    assert [where for where in used_by_core(graph) if where.startswith(banned)] == []
    graph[f"{CORE}eviction.py"].add("leadership/state/election_state.py")
    assert "leadership/state/history.py" in used_by_core(graph)
