"""What git says of the checkout, and which mutants a change touches."""

import hashlib
import subprocess
from functools import cache
from importlib import import_module
from pathlib import PurePosixPath

from tests.mutants.mutant import SCENARIOS, Scenario, Seeds, Suite
from tests.servers.packages import ROOT
from tests.tiers.engines import WORDS, imports_of

TOPOLOGIES = "tests/engines/topologies"
CATALOGUE = ROOT / "tests/mutants/catalogue"


def git(root, *words):
    return subprocess.check_output(["git", *words], cwd=root, text=True)


def changed_since(commit, root=ROOT):
    """The files that differ from the commit, including new ones that git doesn't ignore."""
    tracked = git(root, "diff", "--name-only", "--no-renames", "-z", commit, "--")
    new = git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return sorted(filter(None, (tracked + new).split("\0")))


def state_of(root):
    """The current commit, followed by `+` and a digest if there are uncommitted changes."""
    commit = git(root, "rev-parse", "HEAD").strip()
    changed = changed_since(commit, root)
    if not changed:
        return commit
    digest = hashlib.sha256()
    for name in changed:
        path = root / name
        digest.update(f"{name}\0".encode())
        digest.update(path.read_bytes() if path.is_file() else b"missing")
    return f"{commit}+{digest.hexdigest()[:8]}"


def is_committed(state):
    return "+" not in state


def is_in_history(state, root):
    if not is_committed(state):
        return False
    command = ["git", "merge-base", "--is-ancestor", state, "HEAD"]
    return subprocess.call(command, cwd=root, stderr=subprocess.DEVNULL) == 0


def paths_of(mutant):
    """Its source file, what plants it, and the files and folders of the tests that have to find it."""
    yield f"src/incumbent/{mutant.file}"
    yield "tests/mutants/laboratory.py"
    for killer in mutant.killers:
        if isinstance(killer, Suite):
            yield from (test.partition("::")[0] for test in killer.ids)
        elif isinstance(killer, Seeds):
            yield "src/incumbent/sim"
        elif not isinstance(killer, Scenario):  # see `touches_scenario`
            yield from killer.reads


def touches_mutant(changed, mutant):
    for name in changed:
        if any(PurePosixPath(name).is_relative_to(path) for path in paths_of(mutant)):
            return True
        if mutant in mutants_defined_in(name):
            return True
        if any(isinstance(each, Scenario) and touches_scenario(name, each) for each in mutant.killers):
            return True
    return False


@cache
def mutants_defined_in(name):
    path = ROOT / name
    if path.parent != CATALOGUE or path.stem == "__init__" or not path.is_file():
        return set()
    module = import_module(f"tests.mutants.catalogue.{path.stem}")
    return {each for value in vars(module).values() if isinstance(value, tuple) for each in value}


def is_used_by_scenarios(name):
    path = PurePosixPath(name)
    if name == SCENARIOS or path.is_relative_to(TOPOLOGIES):
        return True
    if not path.is_relative_to("tests/servers"):
        return False
    imports = "\n".join(map(imports_of, (ROOT / TOPOLOGIES).glob("*.py")))
    return path.stem in imports


def touches_scenario(name, scenario):
    """A file that is named after an engine touches its scenarios, and any other file those of all engines."""
    if not is_used_by_scenarios(name):
        return False
    named = {engine for engine, words in WORDS.items() if any(word in name for word in words)}
    return not named or scenario.case.partition("-")[0] in named
