"""Runs the release check, `make test-all`, or a part of it, and prints one table of the results.

It resumes after an interruption. A step that has failed only runs again after a change. Once the version is that of a
release, the steps that passed on earlier commits still count, except `.ci/run`.
"""

import argparse
import fcntl
import os
import signal
import subprocess
import sys
import time

from incumbent import __version__
from tests.servers.packages import ROOT
from tests.tiers import steps
from tests.tiers.changes import git, is_committed, state_of
from tests.tiers.engines import WORDS
from tests.tiers.results import Record, summary
from tests.tiers.runner import Runner

GROUPS = tuple(
    dict.fromkeys(step.group for step in steps.everything() if not (step.is_download or step.is_last))
)
HARMLESS_VARIABLES = {"INCUMBENT_TEST_CACHE", "INCUMBENT_TEST_JAVA", "INCUMBENT_TEST_STRICT"}
WITH_OTHER_VERSIONS = {"interop", "loops", "platforms", "versions"}


def commit(text):
    try:
        return git(ROOT, "rev-parse", "--quiet", "--verify", f"{text}^{{commit}}").strip()
    except subprocess.CalledProcessError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a commit; pass one such as main") from None


def parse(arguments):
    parser = argparse.ArgumentParser(prog="python -m tests.tiers", description=__doc__)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--release", action="store_true", help="the release check")
    which.add_argument("--only", nargs="+", choices=GROUPS, help="only these groups of steps")
    which.add_argument("--engine", choices=WORDS, help="only what concerns this engine")
    which.add_argument("--since", type=commit, help="the mutants that changes since it touch")
    parser.add_argument("--restart", action="store_true", help="set the results so far aside")
    parser.add_argument("--show", action="store_true", help="only print the table")
    return parser.parse_args(arguments)


def in_groups(groups):
    downloads = [steps.SERVERS]
    if WITH_OTHER_VERSIONS.intersection(groups):
        downloads.append(steps.OTHER_VERSIONS)
    return [step for step in steps.everything() if step.group in groups or step in downloads]


def selected(options):
    if options.release:
        return steps.release_check()
    if options.only:
        return in_groups(options.only)
    if options.engine:
        return steps.engine_steps(options.engine)
    if options.since:
        return steps.touched_steps(options.since)
    return steps.everything()


def record_of(root, version, *, is_for_a_change=False):
    folder = root / ".cache" / "checks" / ("changes" if is_for_a_change else version)
    is_release = not is_for_a_change and "dev" not in version
    return Record(folder, root, state_of(root), keeps_earlier_commits=is_release)


def selecting_variables(environment):
    """Those that would change which tests or servers a step runs."""
    names = [name for name in environment if name.startswith(("INCUMBENT_TEST_", "PYTEST_ADDOPTS"))]
    return [name for name in names if environment[name] and name not in HARMLESS_VARIABLES]


def run(chosen, record, *, restart=False):
    record.folder.parent.mkdir(parents=True, exist_ok=True)
    with (record.folder.parent / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("Another check is running in this checkout. Wait for it, or pass --show.")
        if restart and record.folder.exists():
            record.folder.rename(f"{record.folder}-until-{time.strftime('%Y%m%d-%H%M%S')}")
        runner = Runner(record, len(os.sched_getaffinity(0)))
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: runner.stopping.set())
        print(f"The output and the reports of each step are in {record.folder}.", flush=True)
        runner.run(chosen)


def report(chosen, record):
    """Print the table, and return the exit code."""
    print("\n".join(summary(chosen, record)))
    if all(map(record.has_passed, chosen)):
        return 0
    return (
        "Not every step has passed. The same command continues, and repeats the failed steps after a change."
    )


def main(arguments=None):
    if not (ROOT / ".git").exists():
        return "The results are kept by commit, so this needs a git clone."
    options = parse(arguments)
    chosen = selected(options)
    if not chosen:
        print("The changes touch no mutant, so nothing was run.")
        return 0
    record = record_of(ROOT, __version__, is_for_a_change=bool(options.engine or options.since))
    if options.show:
        return report(chosen, record)
    if variables := selecting_variables(os.environ):
        return f"Unset {', '.join(variables)}, because each step chooses its own tests and servers."
    if options.release and not is_committed(record.state):
        return "The release check tests a commit. Commit or remove the changes that `git status` lists."
    run(chosen, record, restart=options.restart)
    return report(chosen, record)


if __name__ == "__main__":
    sys.exit(main())
