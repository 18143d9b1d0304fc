"""Runs another benchmark with this tree and with a release in turns, and compares the times of its cases.

    python -m bench.against_release --rounds 3 0.8.0 bench.elections.handover --trials 20

It suits the benchmarks that print a time for each case, such as `handover`, `failover_holder` and `engines` in
`bench.elections`. The release also runs in the processes that they start. A sample is the median of one run, and a ratio
below 1 means that this tree is faster. A baseline's cases are the same code in both runs, so their ratios show the noise.
"""

import argparse
import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median

from tests.releases.trees import ROOT, env_of, released_tree, releases

from bench.support.report import case, parser, show


def medians_ms(tree: Path, module: str, options: list[str]) -> dict[str, float]:
    command = [sys.executable, "-m", module, "--json", *options]
    done = subprocess.run(command, env=env_of(tree), stdout=subprocess.PIPE, check=False)
    if done.returncode:
        raise SystemExit(f"{module} failed with the library in {tree}")
    report = json.loads(done.stdout)
    if "cases" not in report:
        raise SystemExit(f"{module} prints no cases; see whether it has --release")
    return {each["name"]: each["p50_ms"] for each in report["cases"]}


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--rounds", type=int, default=2, help="runs of each (2)")
    arguments.add_argument("release", choices=releases("0.6.0"))
    arguments.add_argument("module", help="a benchmark's module, such as bench.elections.handover")
    arguments.add_argument("options", nargs=argparse.REMAINDER, help="passed to the module")
    options = arguments.parse_args()
    if options.rounds < 1:
        arguments.error("--rounds: pass 1 or more")
    ours = defaultdict[str, list[float]](list)
    theirs = defaultdict[str, list[float]](list)
    order = [(ROOT, ours), (released_tree(options.release), theirs)]
    for _ in range(options.rounds):
        for tree, samples in order:
            for name, took_ms in medians_ms(tree, options.module, options.options).items():
                samples[name].append(took_ms)
        order.reverse()
    rows = []
    for name, took_ms in ours.items():
        release_ms = median(theirs[name])
        rows.append(
            case(name, took_ms, release_ms=round(release_ms, 3), ratio=round(median(took_ms) / release_ms, 2))
        )
    show(f"{options.module} against {options.release}", rows, as_json=options.json)


if __name__ == "__main__":
    main()
