"""The public API is complete, easy to reach and cheap to import. tests/releases checks that released names stay."""

import ast
import dataclasses
import inspect
import pickle
import pydoc
import re
import subprocess
import sys
import typing
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec
import pytest

import incumbent
from incumbent import blocking, recipes
from incumbent.recipes import blocking as blocking_recipes
from incumbent.recipes import cache_ring, partition_logs, partitions, standby
from incumbent.recipes.partition_logs import blocking as blocking_logs
from incumbent.recipes.share import blocking as blocking_shares

ROOT = Path(__file__).parent.parent
EXPORTING = (incumbent, blocking, recipes, blocking_recipes, blocking_shares)
ALL_PUBLIC = ("incumbent.errors", "incumbent.engines.api", "incumbent.engines.url")
"""Every class of these modules is public."""
OPAQUE = (incumbent.Campaign, incumbent.Hold, incumbent.Environment, recipes.StandbyHost)
"""Programs only enter these or pass them on. Their members are for the library and its simulator."""
MADE_BY_THE_LIBRARY = (
    incumbent.Cluster, incumbent.Election, incumbent.Operations, incumbent.Term,
    blocking.Cluster, blocking.Election, blocking.Operations, recipes.LedPartition,
)  # fmt: skip


def exports(module: ModuleType) -> list[Any]:
    return [getattr(module, name) for name in module.__all__]


def classes_in(annotation: Any) -> Iterator[type]:
    """The classes of this package that an annotation mentions."""
    origin = typing.get_origin(annotation) or annotation
    if isinstance(origin, type) and origin.__module__.startswith("incumbent"):
        yield origin
    for argument in annotation if isinstance(annotation, list) else typing.get_args(annotation):
        yield from classes_in(argument)


def annotations_of(value: Any) -> Iterator[tuple[str, Any]]:
    """The annotations of a function, or of a class's public fields, methods and properties."""
    if inspect.isfunction(value):
        yield from ((value.__qualname__, each) for each in typing.get_type_hints(value).values())
    elif isinstance(value, type) and value not in OPAQUE:
        for name, each in typing.get_type_hints(value).items():
            if not name.startswith("_"):
                yield f"{value.__name__}.{name}", each
        for name, member in inspect.getmembers(value):
            function = getattr(member, "fget", None) or getattr(member, "__func__", member)
            is_public = not name.startswith("_") or name in ("__enter__", "__aenter__")
            if name == "__init__":
                is_public = value not in MADE_BY_THE_LIBRARY
            if is_public and inspect.isfunction(function) and function.__module__.startswith("incumbent"):
                yield from annotations_of(function)


def hidden_types(public: list[Any]) -> list[str]:
    """The classes in the signatures of `public` that are not public themselves."""
    return sorted(
        {
            f"{where} uses {cls.__module__}.{cls.__name__}"
            for value in public
            for where, annotation in annotations_of(value)
            for cls in classes_in(annotation)
            if cls not in public and cls.__module__ not in ALL_PUBLIC
        }
    )


def run(code: str) -> str:
    return subprocess.check_output([sys.executable, "-c", code], text=True).strip()


def test_every_type_in_a_public_signature_is_public() -> None:
    """To fix a failure, add the class to `incumbent/__init__.py` or `incumbent/recipes/__init__.py`."""
    public = [value for module in EXPORTING for value in exports(module)]
    assert hidden_types([*public, blocking_logs.PartitionClient]) == []


def test_hidden_type_is_detected() -> None:
    assert hidden_types([incumbent.Outcome]) == [
        "Outcome.__init__ uses incumbent.ResultCode",
        "Outcome.code uses incumbent.ResultCode",
    ]
    assert "Election.operations uses incumbent.Operations" in hidden_types([incumbent.Election])


@pytest.mark.parametrize("module", [incumbent, recipes])
def test_all_names_exactly_what_is_imported(module: ModuleType) -> None:
    imported = [
        alias.asname or alias.name
        for node in ast.parse(inspect.getsource(module)).body
        if isinstance(node, ast.Import | ast.ImportFrom) and "incumbent" in ast.unparse(node)
        for alias in node.names
    ]
    assert sorted(imported) == sorted(module.__all__)
    assert set(imported) <= set(dir(module))
    assert len(exports(module)) == len(imported)
    with pytest.raises(AttributeError, match="nonesuch"):
        _ = module.nonesuch


@pytest.mark.parametrize("module", [incumbent, blocking, cache_ring, partition_logs, partitions, standby])
def test_exports_show_a_public_path(module: ModuleType) -> None:
    for value in exports(module):
        if isinstance(value, type) or inspect.isfunction(value):
            assert value.__module__ in (module.__name__, "incumbent.errors")
            assert pickle.loads(pickle.dumps(value)) is value


@pytest.mark.slow
@pytest.mark.parametrize("first", ["incumbent.connect", "incumbent.blocking"])
def test_types_that_a_program_never_imports_show_a_public_path(first: str) -> None:
    code = f"import incumbent; {first}; from incumbent.leadership.term import Term; print(Term)"
    assert run(code) == "<class 'incumbent.Term'>"


def test_annotations_resolve_under_the_public_path() -> None:
    assert typing.get_type_hints(incumbent.Outcome) == {"code": incumbent.ResultCode, "candidate": str}
    assert [field.type for field in dataclasses.fields(incumbent.Outcome)] == [incumbent.ResultCode, str]
    status = incumbent.ElectionStatus(
        leader=incumbent.Leader("a", 1), candidates=(), control=incumbent.Control()
    )
    assert msgspec.json.decode(msgspec.json.encode(status), type=incumbent.ElectionStatus) == status


def test_help_describes_the_token() -> None:
    text = pydoc.render_doc(incumbent.Term, renderer=pydoc.plaintext)
    assert "class Term in module incumbent\n" in text
    assert "The fencing token" in text


@pytest.mark.parametrize("recipe", exports(blocking_recipes))
def test_blocking_recipe_matches_the_async_one_in_its_own_words(recipe: type) -> None:
    for name, method in inspect.getmembers(getattr(recipes, recipe.__name__), inspect.isfunction):
        if name.startswith("_") and name != "__init__":
            continue
        own = getattr(recipe, name)
        if own is method:  # a lock's shared methods serve both kinds of code
            assert recipe.__name__ in ("Lock", "Semaphore")
            continue
        signature = inspect.signature(own)
        assert [(each.name, each.kind, each.default) for each in signature.parameters.values()] == [
            (each.name, each.kind, each.default) for each in inspect.signature(method).parameters.values()
        ]
        assert "Async" not in str(signature.return_annotation)
        if name != "__init__":
            assert [word for word in ("async ", "await ", "is cancelled") if word in own.__doc__] == []


def test_blocking_holds_warn_that_the_block_keeps_running() -> None:
    for hold in (blocking_recipes.Lock.hold, blocking_recipes.Semaphore.hold):
        assert "the block is not cancelled" in pydoc.getdoc(hold)


@pytest.mark.slow
def test_importing_one_recipe_loads_no_other() -> None:
    loaded = "import sys; print(sorted(m for m in sys.modules if m.startswith('incumbent.recipes.')))"
    assert (
        run(f"from incumbent.recipes import Lock; {loaded}")
        == "['incumbent.recipes.lock', 'incumbent.recipes.lockable', 'incumbent.recipes.open_transaction']"
    )


@pytest.mark.parametrize(
    ("owner", "names"),
    [
        (incumbent.Cluster, ["election", "elections", "engine", "guarantees", "last_error"]),
        (
            incumbent.Election,
            [
                "campaign",
                "candidates",
                "handover",
                "is_leader",
                "leader",
                "observe",
                "operations",
                "proclaim",
                "resign",
                "resign_here",
                "run",
                "term",
                "try_campaign",
            ],
        ),
        (
            incumbent.blocking.Cluster,
            ["close", "close_async", "election", "elections", "elections_async", "guarantees", "last_error"],
        ),
        (
            incumbent.Client,
            [
                "close",
                "close_async",
                "election",
                "elections",
                "elections_async",
                "guarantees",
                "last_error",
                "lock",
                "locked",
                "schedule",
                "semaphore",
                "share",
            ],
        ),
        (
            incumbent.blocking.Election,
            [
                "campaign",
                "candidate",
                "candidates",
                "candidates_async",
                "handover",
                "handover_async",
                "is_leader",
                "leader",
                "leader_async",
                "observe",
                "observe_async",
                "operations",
                "proclaim",
                "proclaim_async",
                "resign",
                "resign_async",
                "run",
                "run_async",
                "term",
                "try_campaign",
            ],
        ),
        (
            incumbent.Term,
            [
                "beat",
                "candidate",
                "check",
                "claimed",
                "election",
                "guard",
                "handover_requested",
                "in_this_thread",
                "is_valid",
                "reason",
                "remaining",
                "state",
                "token",
                "wait_handover",
            ],
        ),
    ],
)
def test_what_the_public_classes_offer(owner: type, names: list[str]) -> None:
    """Besides what is set per object: the name, candidate and fenced of an Election."""
    assert [name for name in dir(owner) if not name.startswith("_")] == names


@pytest.mark.parametrize("module", EXPORTING)
def test_every_public_name_is_in_the_reference(module: ModuleType) -> None:
    pages = {path.name: path.read_text() for path in (ROOT / "docs" / "api").glob("*.rst")}
    overview = (ROOT / "docs" / "reference" / "api.md").read_text()
    assert [page for page in pages if f"(../api/{page})" not in overview] == []
    assert "automodule:: incumbent.errors\n   :members:\n" in pages["exceptions.rst"]
    elsewhere = {"blocking", "Tick", *vars(incumbent.errors)}  # these have their own pages
    listed, current = [], ""
    for kind, name, options in re.findall(
        r"^\.\. (\w+):: ([\w.]+).*\n((?:   :.*\n)*)", "".join(pages.values()), re.MULTILINE
    ):
        if kind.endswith("module"):
            current = name
        if current == module.__name__ and kind != "currentmodule":
            listed += module.__all__ if (kind, options) == ("automodule", "   :members:\n") else [name]
    assert sorted(listed) == sorted(
        name for name in module.__all__ if module is not incumbent or name not in elsewhere
    )


@pytest.mark.slow
def test_undocumented_name_and_broken_link_fail_the_manual(tmp_path: Path) -> None:
    (tmp_path / "sample.py").write_text('def bare(): ...\ndef described():\n    """Do it."""\n')
    (tmp_path / "navigation.md").write_text("## Pages\n\n- api\n")
    (tmp_path / "api.rst").write_text("API\n===\n\n.. automodule:: sample\n   :members:\n")
    (tmp_path / "README.md").write_text("# Sample\n\n[Works](api.rst), [broken](missing.md).\n")
    (tmp_path / "conf.py").write_text(
        f"import runpy, sys\nsys.path.insert(0, {str(tmp_path)!r})\n"
        f"settings = runpy.run_path({str(ROOT / 'docs' / 'site' / 'conf.py')!r})\n"
        "globals().update({name: value for name, value in settings.items() if name[0] != '_'})\n"
        "include_patterns = ['README.md', 'api.rst']\n"
    )
    command = [sys.executable, "-m", "sphinx", "--quiet", "--fail-on-warning", "-b", "dummy", ".", "out"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "the public function sample.bare has no docstring" in done.stderr
    assert "missing.md" in done.stderr
    assert "sample.described" not in done.stderr


@pytest.mark.slow
def test_the_site_redirects_an_old_address_and_reports_a_redirect_to_nowhere(tmp_path: Path) -> None:
    (guides := tmp_path / "docs/guides").mkdir(parents=True)
    (guides / "new.md").write_text("# New\n")
    (tmp_path / "navigation.md").write_text("## Pages\n\n- docs/guides/new\n")
    (tmp_path / "README.md").write_text("# Sample\n")
    (tmp_path / "conf.py").write_text(
        f"import runpy\nsettings = runpy.run_path({str(ROOT / 'docs' / 'site' / 'conf.py')!r})\n"
        "globals().update({name: value for name, value in settings.items() if name[0] != '_'})\n"
        "include_patterns = ['README.md', 'docs/**']\n"
        "redirects = {'tutorials/old': 'guides/new', 'lost': 'missing'}\n"
    )
    command = [sys.executable, "-m", "sphinx", "--quiet", "--fail-on-warning", ".", "out"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert 'href="../guides/new.html"' in (tmp_path / "out/docs/tutorials/old.html").read_text()
    assert "the redirect from lost to missing" in done.stderr
    assert done.returncode == 1


def test_every_code_is_documented() -> None:
    page = (ROOT / "docs" / "reference" / "codes.md").read_text()
    codes = [*incumbent.State, *incumbent.Reason, *incumbent.ResultCode, *incumbent.StatementCode]
    assert [code for code in codes if f"| `{code}` |" not in page] == []


def test_importing_brings_neither_a_codec_nor_an_engine_nor_asyncio() -> None:
    code = "import sys, incumbent; print([m for m in sys.modules if m in ('asyncio', 'msgspec') or 'engines' in m])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


IMPORT_LINES_MAX = 1000
TRACED_IMPORT = """
import collections.abc, importlib.machinery, sys, typing, warnings

before, lines = set(sys.modules), 0

def trace(frame, event, _):
    global lines
    lines += event == "line"
    return None if frame.f_code.co_filename.startswith("<frozen") else trace

sys.settrace(trace)
import incumbent
sys.settrace(None)
print([sorted(set(sys.modules) - before), lines])
"""


def test_importing_loads_three_modules_and_runs_little_code():
    """Counts the work beyond a few standard modules. `bench.costs.import_time` measures the time."""
    path = f"import sys; sys.path[0] = {str(Path(incumbent.__file__).parents[1])!r}"
    output = subprocess.check_output([sys.executable, "-S", "-c", path + TRACED_IMPORT], text=True)
    modules, lines = ast.literal_eval(output)
    assert modules == ["incumbent", "incumbent.errors", "incumbent.text"]
    assert 0 < lines <= IMPORT_LINES_MAX


@pytest.mark.slow
def test_type_checkers_see_what_the_reference_says() -> None:
    command = [sys.executable, "-m", "mypy", "--no-error-summary", "tests/typed_use.py"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_pyright_agrees_with_mypy() -> None:
    """It brings its own Node.js, which is too large for the development environment."""
    pyright = [sys.executable, "-m", "uv", "tool", "run", "--from", "pyright[nodejs]==1.1.414", "pyright"]
    command = [*pyright, "--pythonpath", sys.executable, "tests/typed_use.py"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_annotations_of_a_named_tuple_resolve_in_a_fresh_process() -> None:
    code = "import incumbent, typing; print(typing.get_type_hints(incumbent.Statement)['code'].__name__)"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "StatementCode\n"
