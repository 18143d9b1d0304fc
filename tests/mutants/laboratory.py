"""Plant a mutant in a copy of everything and let its killers at it, in processes of their own."""

import hashlib
import os
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from enum import StrEnum
from importlib.util import cache_from_source
from pathlib import Path
from typing import Final

from tests.mutants.mutant import Finding, Killer, Mutant, Scenario, Seeds, errors_in
from tests.servers.packages import CACHE

ROOT: Final = Path(__file__).parent.parent.parent
COPIED: Final = (
    "src",
    "tests",
    "bench",
    "docs",
    "examples",
    "pyproject.toml",
    "README.md",
    "CONTRIBUTING.md",
    "Makefile",
)
COMMAND_TIMEOUT_S: Final = 300.0
SCENARIO_TIMEOUT_S: Final = 540.0
"""Longer than a scenario's own timeout, after which it still stops its servers."""
OUTPUT_CHARS_MAX: Final = 2_000
RED: Final = 1
"""The exit code of a laboratory, and of pytest, that ran and found something; others mean that it could not run."""


NOTHING: Final = Finding("-")


class Fate(StrEnum):
    KILLED = "killed"
    SURVIVED = "SURVIVED"
    NOT_RUN = "NOT RUN"  # a killer could not run at all, or ran out of time


@dataclass(frozen=True, slots=True)
class Verdict:
    mutant: str
    file: str
    fate: Fate
    by: str  # the test that found the fault, or why none could be run
    seeds: int  # looked at, the red one included
    seconds: float


def copy_everything(to: Path) -> Path:
    """A copy in which to plant; the tree may change meanwhile."""
    to.mkdir(parents=True)
    for name in COPIED:
        source = ROOT / name
        if source.is_dir():
            shutil.copytree(source, to / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy2(source, to / name)
    return to


def mutated(mutant: Mutant, tree: Path) -> str:
    """The mutated file's text. Raises ValueError when the mutant's own text does not stand there exactly once."""
    source = (tree / "src" / "incumbent" / mutant.file).read_text()
    found = source.count(mutant.text)
    if found != 1:
        raise ValueError(f"{mutant.name}: its text stands {found} times in {mutant.file}")
    return source.replace(mutant.text, mutant.instead)


def try_to_kill(mutant: Mutant, tree: Path, scratch: Path) -> Verdict:
    """Plant `mutant` in a copy of `tree` below `scratch`, and let its killers at it until one goes red."""
    began = time.monotonic()
    home = scratch / hashlib.sha256(mutant.name.encode()).hexdigest()[:16]
    # Hard links, including the bytecode: copying and compiling would take longer than most tests.
    shutil.copytree(tree, home, copy_function=os.link, ignore=shutil.ignore_patterns(".hypothesis"))
    planted = home / "src" / "incumbent" / mutant.file
    planted.unlink()
    Path(cache_from_source(str(planted))).unlink(missing_ok=True)
    planted.write_text(mutated(mutant, tree))
    seeds = 0
    fate, finding = Fate.SURVIVED, NOTHING
    for killer in mutant.killers:
        fate, finding = run(killer, home)
        seeds += finding.seeds
        if fate is not Fate.SURVIVED:
            break
    shutil.rmtree(home)
    seconds = round(time.monotonic() - began, 1)
    return Verdict(mutant.name, mutant.file, fate, finding.what, seeds, seconds)


def false_alarm(killer: Killer, tree: Path) -> str | None:
    """What `killer` says of the source as it is, when that is not that all is well: then it proves nothing about a mutant."""
    fate, finding = run(killer, tree)
    return None if fate is Fate.SURVIVED else f"red without any mutant: {finding.what}"


def run(killer: Killer, home: Path) -> tuple[Fate, Finding]:
    """What one killer says of the source in `home`."""
    words = " ".join(killer.command)
    timeout_s = SCENARIO_TIMEOUT_S if isinstance(killer, Scenario) else COMMAND_TIMEOUT_S
    try:
        done = subprocess.run(
            [sys.executable, "-m", *killer.command],
            cwd=home,
            env={
                **os.environ,
                "PYTHONPATH": str(home / "src"),
                "PYTHONDONTWRITEBYTECODE": "",
                "INCUMBENT_TEST_CACHE": str(CACHE.parent),
                "INCUMBENT_TEST_FAILURES": "",  # these tests are meant to fail
            },
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Fate.NOT_RUN, Finding(f"{words}: no end after {timeout_s:.0f} s")
    if done.returncode == RED and (finding := killer.finding(done.stdout)):
        return Fate.KILLED, finding
    if done.returncode != 0:
        output = errors_in(done.stdout)[:OUTPUT_CHARS_MAX] or (done.stdout + done.stderr)[-OUTPUT_CHARS_MAX:]
        return Fate.NOT_RUN, Finding(f"{words}: exit code {done.returncode}: {output}")
    return Fate.SURVIVED, Finding("-", killer.budget if isinstance(killer, Seeds) else 0)
