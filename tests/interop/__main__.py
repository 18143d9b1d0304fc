"""``make interop``: test each engine on every listed server version, and next to other libraries' candidates.

Every test runs once. The exit status is 1 if a test failed, or if nothing ran on a server.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import pytest

from tests.interop import page, programs
from tests.interop.results import Case, Result, cases, command
from tests.interop.versions import EVERY, Server
from tests.servers.packages import NotAvailable, fetch_all

ROOT: Final = Path(__file__).parents[2]
AT_ONCE: Final = 3
"""Most tests wait for time."""


def run(server: Server, words: Sequence[str], report: Path) -> Sequence[Case]:
    environment = {
        **os.environ,
        **{f"INCUMBENT_TEST_{name}": version for name, version in server.chosen.items()},
    }
    with report.with_suffix(".log").open("wb") as log:
        done = subprocess.run(
            command(report, *words),
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            check=False,
        )
    found = list(cases([report])) if report.exists() else []
    if (
        done.returncode not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)
        and not Result.of(server, found).failed
    ):
        # A crash or an import error belongs to no test, and must not pass unnoticed.
        file, _, name = server.tests[0].partition("::")
        said = f"pytest exited with {done.returncode}: {report.with_suffix('.log').read_text()[-250:]}"
        found.append(Case(file, name or " ".join(("pytest", *server.only)), "failed", said, ""))
    return found


def step(server: Server, marker: str, directory: Path) -> Sequence[Case]:
    """Run the server's tests that match `marker`."""
    began = time.monotonic()
    tests = [test for test in (*server.tests, server.beside) if test]
    name = re.sub(r"\W", "-", f"{server.engine} {server.name} {marker}")
    words = ["-k", " or ".join(server.only)] if server.only else []
    found = run(server, ["-m", marker, *words, *tests], directory / f"{name}.xml")
    if found:
        failed = sum(case.outcome == "failed" for case in found)
        print(
            f"{server.name} ({marker}): {failed} of {len(found)} failed in {time.monotonic() - began:.0f} s",
            flush=True,
        )
    return found


def tell(results: Mapping[Server, Result | NotAvailable], directory: Path) -> int:
    missing = {server: told for server, told in results.items() if isinstance(told, NotAvailable)}
    found = {server: told for server, told in results.items() if isinstance(told, Result)}
    print(f"\n{page.table(found)}")
    for server, reason in missing.items():
        print(f"NOT TRIED: {server.name}: {reason}")
    for server, told in found.items():
        for case in told.failed:
            print(f"FAILED on {server.name}: {case.id}: {case.said[:300]}")
    failed = sum(len(told.failed) for told in found.values())
    empty = [server.name for server, told in found.items() if not told.passed]
    if empty:
        print(f"FAILED: nothing ran on {', '.join(empty)}")
    if failed or empty:
        print(f"what pytest said: {directory}/*.log")
    else:
        shutil.rmtree(directory)
    print(f"{sum(told.passed for told in found.values())} passed, {failed + len(empty)} failed")
    return 1 if failed or empty else 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.interop", description=__doc__)
    parser.add_argument("--only", nargs="*", default=[""], help="engines, or words in a server's name")
    parser.add_argument(
        "--fetch", action="store_true", help="only fetch and build the servers and candidates"
    )
    parser.add_argument(
        "--write", action="store_true", help=f"write the table into {page.PAGE.relative_to(ROOT)}"
    )
    options = parser.parse_args()
    words = {word.lower() for word in options.only}
    in_names = words - {each.engine for each in EVERY}  # "cluster" is an engine, and not "Redis Cluster"
    chosen = [
        each
        for each in EVERY
        if each.engine in words or any(word in f"{each.engine} {each.name}".lower() for word in in_names)
    ]
    missing = fetch_all(
        {
            f"{build.__name__} candidate": build
            for build in programs.EVERY
            if any(each.beside for each in chosen)
        }
        | {each.name: each.fetch for each in chosen}
    )
    if options.fetch:
        return 0
    directory = ROOT / ".cache" / "interop" / str(os.getpid())
    directory.mkdir(parents=True)
    results: dict[Server, Result | NotAvailable] = {
        each: missing[each.name] for each in chosen if each.name in missing
    }
    available = [each for each in chosen if each not in results]
    with ThreadPoolExecutor(AT_ONCE) as threads:
        parallel = list(threads.map(lambda each: step(each, "not timing and not peak", directory), available))
    for server, found in zip(available, parallel, strict=True):
        # The long tests include the peak tests on the default servers.
        serial = step(server, "timing or peak" if server.chosen else "timing", directory)
        results[server] = result = Result.of(server, [*found, *serial])
        if options.write and result.passed and not result.failed:
            page.write({server: result})
    return tell(results, directory)


if __name__ == "__main__":
    sys.exit(main())
