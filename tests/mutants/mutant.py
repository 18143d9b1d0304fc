"""What a mutant is, and what may kill it.

A mutant is one deliberate fault: a text that stands exactly once in one file, and what it is replaced with. A killer is a
part of the laboratory that has to go red on the mutated source: seeds first, then stories, then the explorer, and where
nothing of that reaches (a disk's bytes, a process of its own, one rule of one page) tests by their names.
"""

import json
import re
from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple

type Command = tuple[str, ...]
"""After ``python -m``. Exit code 0: all is well; 1: something was found; anything else: it could not run."""
SCENARIOS: Final = "tests/engines/test_topologies.py"


class Finding(NamedTuple):
    """What a red command says."""

    what: str
    seeds: int = 0  # looked at, the red one included


@dataclass(frozen=True, slots=True)
class Seeds:
    """Random worlds, from seed 0 on: at most `budget` of them."""

    reads: ClassVar = ()  # the files and folders that it depends on, besides the source

    budget: int = 100
    nodes: int = 3
    gear: str = "fast"

    @property
    def command(self) -> Command:
        numbers = (
            "--seed",
            "0",
            "--seeds",
            str(self.budget),
            "--nodes",
            str(self.nodes),
            "--gear",
            self.gear,
        )
        return ("incumbent", "simulate", *numbers, "--fail-fast", "--no-shrink", "--json")

    def finding(self, output: str) -> Finding:
        """The first violation. Not every one is a predicate's: the mutant may simply have raised."""
        first = json.loads(output)["violation_list"][0]
        seed = int(re.findall(r"--seed (\d+)", first["replay"])[0])
        what = first["what"].splitlines()[0].partition(" [")[0]  # without the facts
        gear = "" if self.gear == "fast" else f", {self.gear}"
        return Finding(f"seed {seed} of {self.nodes} nodes{gear}: {what}", seed + 1)


@dataclass(frozen=True, slots=True)
class Explorer:
    """Search the worlds of three voters breadth first, up to this number."""

    reads: ClassVar = ("tests/sim/explore.py", "tests/sim/explorer")

    states: int = 20_000

    @property
    def command(self) -> Command:
        return ("tests.sim.explore", "--states", str(self.states))

    def finding(self, output: str) -> Finding:
        *way, violation = output.strip().splitlines()
        return Finding(f"explorer, {len(way) - 1} steps: {violation.partition(' [')[0]}")


@dataclass(frozen=True, slots=True)
class Stories:
    """All stories of tests/stories. One with another trace is enough."""

    reads: ClassVar = ("tests/sim/stories", "tests/stories")

    @property
    def command(self) -> Command:
        return ("tests.sim.stories",)

    def finding(self, output: str) -> Finding:
        told = re.search(r"^(?:--- )?tests/stories/([\w/-]+)\.story", output, flags=re.MULTILINE)
        return Finding(f"story {told[1]}" if told else "a story")


@dataclass(frozen=True, slots=True)
class Suite:
    """Tests by node id; one that fails is enough."""

    reads: ClassVar = ("tests",)

    ids: tuple[str, ...]

    @property
    def command(self) -> Command:
        # Hypothesis warns that it needs no seed where CI is set, because it draws the same examples there anyway.
        repeatable = ("--hypothesis-seed=0", "-W", "ignore:The --hypothesis-seed")
        return ("pytest", "-q", "-x", "-p", "no:cacheprovider", *repeatable, *self.ids)

    def finding(self, output: str) -> Finding | None:
        """The test that failed. There is none if pytest itself crashed, which has the same exit code."""
        failed = re.search(r"^(?:FAILED|ERROR) (\S+)", output, flags=re.MULTILINE)
        return Finding(failed[1].rsplit("/", 1)[-1]) if failed else None


@dataclass(frozen=True, slots=True)
class Scenario:
    """A scenario on real servers. Any other failure than the expected one, such as a server's, kills nothing."""

    reads: ClassVar = ("tests",)

    case: str  # TOPOLOGY-SCENARIO
    failure: str  # a regular expression for the message of ScenarioFailed

    @property
    def command(self) -> Command:
        return suite(f"{SCENARIOS}::test_the_declared_guarantees_hold[{self.case}]").command

    def finding(self, output: str) -> Finding | None:
        _, _, message = errors_in(output).partition("ScenarioFailed: ")
        found = re.search(self.failure, message)
        return Finding(f"{self.case}: {found[0].splitlines()[0]}") if found else None


type Killer = Seeds | Stories | Explorer | Suite | Scenario


def errors_in(output: str) -> str:
    """The exceptions in pytest's output, without the source code that it quotes."""
    return "\n".join(re.findall(r"^E {3,}(.*)", output, flags=re.MULTILINE))


def suite(*ids: str) -> Suite:
    return Suite(ids)


THREE: Final = Seeds(nodes=3)
FIVE: Final = Seeds(nodes=5)
WHOLE: Final = Seeds(budget=40, nodes=3, gear="whole")
STORIES: Final = Stories()
EXPLORER: Final = Explorer()
WORLDS: Final = (THREE, FIVE)
LABORATORY: Final = (*WORLDS, STORIES)
"""What is tried where nothing else is said."""
TOLD: Final = (STORIES,)
"""For faults that random worlds rarely find."""


@dataclass(frozen=True, slots=True)
class Mutant:
    name: str  # what is wrong, in words
    file: str  # below src/incumbent
    text: str  # stands there exactly once
    instead: str
    killers: tuple[Killer, ...] = LABORATORY  # tried in this order
    promises: tuple[str, ...] = ()  # which promises (tests/promises/statements.py) this fault breaks
