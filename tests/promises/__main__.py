"""``python -m tests.promises``: prints the promises, and exits with 1 if one lacks a test or a mutant."""

import argparse
import sys
from collections.abc import Iterable, Mapping, Sequence

from tests.promises.evidence import Evidence, gather
from tests.promises.report import explain, listing
from tests.promises.statements import PROMISES


def complaints(found: Mapping[int, Evidence], promises: Iterable[int] = tuple(PROMISES)) -> list[str]:
    """Promises without a test or a planted fault, and tests and faults without a promise."""
    stated = set(promises)
    return [
        *(f"no test names P{number}" for number in sorted(stated) if not found.get(number, Evidence()).tests),
        *(
            f"no fault names P{number}"
            for number in sorted(stated)
            if not found.get(number, Evidence()).faults
        ),
        *(f"P{number} is not a promise" for number in sorted(found.keys() - stated)),
    ]


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.promises", description=__doc__)
    parser.add_argument(
        "--evidence", metavar="P30", help="print the tests and planted faults of this promise"
    )
    options = parser.parse_args(arguments)
    found = gather()
    if options.evidence is not None:
        name = options.evidence.upper().removeprefix("P")
        if not name.isdigit() or int(name) not in PROMISES:
            parser.error(f"{options.evidence} is not a promise: run without --evidence to list them")
        print(*explain(int(name), found.get(int(name), Evidence())), sep="\n")
        return 0
    missing = complaints(found)
    print(*listing(), *missing, sep="\n")
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
