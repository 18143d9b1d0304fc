"""``make test-loops``: run the tests of the engines, elections and recipes on uvloop and with eager tasks.

Other arguments replace the selection, and are passed to pytest.
"""

import argparse
import sys

import pytest

from tests.interop.libraries import Environment, exit_codes
from tests.loops.plugin import BOTH, LOOPS

ENVIRONMENT = Environment("3.15", ("uvloop==0.24.0",))
FOLDERS = ("contrib", "engines", "guardian", "leadership", "loops", "net", "recipes")
EVERYTHING = ("-m", "not timing and not long", *(f"tests/{each}" for each in FOLDERS))
SAMPLE = (
    "tests/engines/test_contended_locks.py::test_none_means_that_another_caller_got_it",  # on every engine
    "tests/leadership/hosts/test_awaited_threads.py",
    "tests/leadership/test_verbs_on_engines.py",
    "tests/loops",
    "tests/net/test_dialing.py",
    "tests/recipes/test_recipes_on_voters.py",
)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.loops", description=__doc__)
    parser.add_argument("--only", choices=(*LOOPS, BOTH))
    parser.add_argument("--quick", action="store_true", help="only a sample for each engine")
    parser.add_argument("--fetch", action="store_true", help="only build the environment")
    options, words = parser.parse_known_args()
    selection = words or (SAMPLE if options.quick else EVERYTHING)
    loops = [options.only] if options.only else LOOPS
    if options.fetch:
        loops = []
    steps = [
        (
            f"--loop={loop}",
            f"--junitxml=.cache/reports/{loop}.xml",
            "-n",
            "4",
            "--dist",
            "loadfile",
            *selection,
        )
        for loop in loops
    ]
    codes = exit_codes(ENVIRONMENT, steps, fetches=not options.quick)
    if codes == [pytest.ExitCode.NO_TESTS_COLLECTED]:
        return codes[0]
    return "FAILED on another event loop" if any(codes) else 0


if __name__ == "__main__":
    sys.exit(main())
