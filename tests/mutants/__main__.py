"""``python -m tests.mutants``: plant every mutant, let the laboratory kill it, print the table. Exit code 1 when one lives.

What is known from a run that was broken off is not asked again; see results.py.
"""

import argparse
import json
import sys
import tempfile
import xml.etree.ElementTree as ET
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

from tests.mutants.catalogue import MUTANTS
from tests.mutants.laboratory import Fate, Verdict, copy_everything, false_alarm, try_to_kill
from tests.mutants.mutant import EXPLORER, FIVE, THREE, WHOLE, Killer, Mutant
from tests.mutants.results import RESULTS, Results
from tests.tiers.changes import changed_since, touches_mutant
from tests.tiers.parts import Part


class Judge:
    """Knows one copy of everything, and what was found on it."""

    def __init__(self, scratch: Path, *, quiet: bool) -> None:
        self._scratch, self._quiet = scratch, quiet
        self._tree = copy_everything(scratch / "tree")
        self._results = Results(RESULTS, self._tree)

    def alarm(self, killer: Killer) -> str | None:
        """Why this killer proves nothing; None when it is quiet without a mutant."""
        if self._results.get(killer) is not None:
            return None
        why = false_alarm(killer, self._tree)
        if why is None:
            self._results.put(killer, {})
        self._tell(f"{'quiet without a mutant' if why is None else why}: {killer}")
        return why

    def verdict(self, mutant: Mutant) -> Verdict:
        row = self._results.get(mutant)
        if row is not None:
            return Verdict(**{**row, "fate": Fate(str(row["fate"]))})  # type: ignore[arg-type]
        verdict = try_to_kill(mutant, self._tree, self._scratch)
        if verdict.fate is not Fate.NOT_RUN:
            self._results.put(mutant, asdict(verdict))
        self._tell(f"{verdict.fate}: {verdict.mutant}: {verdict.by} ({verdict.seconds} s)")
        return verdict

    def _tell(self, line: str) -> None:
        if not self._quiet:
            sys.stderr.write(line + "\n")


def judge(mutants: Sequence[Mutant], *, jobs: int, quiet: bool) -> list[Verdict]:
    """Every mutant's verdict, in the catalogue's order."""
    with (
        tempfile.TemporaryDirectory(prefix="incumbent-mutants-") as directory,
        ThreadPoolExecutor(jobs) as pool,
    ):
        judge = Judge(Path(directory), quiet=quiet)
        killers = list(dict.fromkeys(killer for mutant in mutants for killer in mutant.killers))
        alarms = dict(zip(killers, pool.map(judge.alarm, killers), strict=True))

        def one(mutant: Mutant) -> Verdict:
            for killer in mutant.killers:
                why = alarms[killer]
                if why is not None:
                    return Verdict(mutant.name, mutant.file, Fate.NOT_RUN, why, 0, 0.0)
            return judge.verdict(mutant)

        return list(pool.map(one, mutants))


def table(verdicts: Sequence[Verdict]) -> str:
    rows = [("mutant", "file", "fate", "by", "seeds", "seconds")]
    rows += [
        (v.mutant, v.file, v.fate.value, v.by, str(v.seeds or "-"), f"{v.seconds:.1f}") for v in verdicts
    ]
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows
    ]
    killed = sum(v.fate is Fate.KILLED for v in verdicts)
    budget = (
        f"at most {THREE.budget} seeds of {THREE.nodes} nodes and {FIVE.budget} of {FIVE.nodes}, {WHOLE.budget} of the "
        f"whole gear, {EXPLORER.states} states of the explorer"
    )
    return "\n".join([*lines, f"{killed} of {len(verdicts)} killed; each may cost {budget}"]) + "\n"


def write_report(verdicts: Sequence[Verdict], path: Path) -> None:
    suite = ET.Element("testsuite", name="mutants")
    for verdict in verdicts:
        module = verdict.file.removesuffix(".py")
        case = ET.SubElement(suite, "testcase", classname=module, name=verdict.mutant)
        if verdict.fate is not Fate.KILLED:
            ET.SubElement(case, "failure", message=verdict.fate.value)
    ET.ElementTree(suite).write(path)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    parser.add_argument(
        "--only",
        metavar="WORDS",
        action="append",
        help="mutants with these words in their name or file; repeatable",
    )
    parser.add_argument("--jobs", type=int, default=2, help="how many at a time")
    parser.add_argument("--json", action="store_true", help="print the verdicts as JSON instead of a table")
    parser.add_argument("--since", metavar="COMMIT", help="only those that the changes since then touch")
    parser.add_argument("--part", type=Part.parse, metavar="2/5", help="only this part of them")
    parser.add_argument("--junitxml", type=Path, metavar="PATH", help="also write a JUnit report")
    options = parser.parse_args(arguments)
    wanted = options.only or [""]
    mutants = [each for each in MUTANTS if any(word in each.name or word in each.file for word in wanted)]
    if not mutants:
        parser.error(f"no mutant has {' or '.join(map(repr, wanted))} in its name or file")
    if options.since:
        changed = changed_since(options.since)
        mutants = [each for each in mutants if touches_mutant(changed, each)]
    if options.part:  # by file, because the mutants of one file share their killers
        mutants = [each for each in mutants if options.part.has(each.file)]
    verdicts = judge(mutants, jobs=max(options.jobs, 1), quiet=options.json)
    if options.junitxml:
        write_report(verdicts, options.junitxml)
    sys.stdout.write(
        json.dumps([asdict(v) for v in verdicts], indent=1) + "\n" if options.json else table(verdicts)
    )
    return 0 if all(v.fate is Fate.KILLED for v in verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
