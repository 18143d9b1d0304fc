"""Measures for how long the keys of a share are idle when its workers change.

    python -m bench.systems.share --part kazoo
    python -m bench.systems.share --part engines --engine postgresql

`kazoo` runs it beside kazoo's `SetPartitioner` on ZooKeeper, with equal timeouts and a `time_boundary` of one second. A sample is
the sum over all keys. `engines` has a sample for each key that moved. Idle time runs from the end of a key's work, or from the
failure of its worker, until its next work begins.
"""

import argparse
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Any

from tests.recipes.share.fleet import PROGRAM, WAIT_S, WorkerFleet
from tests.servers.every import EVERY, on_each

from bench.support.report import case, parser, show

KAZOO = Path(__file__).parents[1] / "support/rivals/set_partitioner.py"
CALM_S = 2.5
"""A division is final once nothing has changed for this long. It exceeds kazoo's `time_boundary`."""


@contextmanager
def three_workers(url: str, options: argparse.Namespace, program: Path) -> Iterator[WorkerFleet]:
    with (
        tempfile.TemporaryDirectory(prefix="incumbent-bench-") as directory,
        WorkerFleet(url, Path(directory), ttl_s=options.ttl, refresh_s=5, program=program) as fleet,
    ):
        fleet.set_keys(f"feed-{number}" for number in range(options.keys))
        for name in "abc":
            fleet.start(name, "idle")
        until_calm(fleet, "abc")
        yield fleet


def until_calm(fleet: WorkerFleet, workers: str) -> None:
    deadline_s = time.monotonic() + WAIT_S
    while time.monotonic() < deadline_s:
        owners = fleet.owners()
        is_divided = len(owners) == len(fleet.keys) and set(owners.values()) == set(workers)
        if is_divided and time.monotonic() - max(step.at_s for step in fleet.steps()) > CALM_S:
            return
        time.sleep(0.2)
    raise SystemExit(f"the keys were not divided among {workers} within {WAIT_S:g} s")


def idle_ms(fleet: WorkerFleet, change: Callable[[], object], workers: str) -> list[float]:
    """Make the change, and return the idle time of each key that had any."""
    changed_s = time.monotonic()
    change()
    until_calm(fleet, workers)
    fleet.check_no_overlap()
    by_key = defaultdict[str, float](float)
    for key, terms in fleet.terms().items():
        for earlier, later in pairwise(terms):
            if later[0].at_s > changed_s:
                by_key[key] += 1000 * (later[0].at_s - max(earlier[-1].at_s, changed_s))
    return list(by_key.values())


def beside_kazoo(url: str, options: argparse.Namespace) -> list[dict[str, Any]]:
    sums = defaultdict[tuple[str, Path], list[float]](list)
    paused = defaultdict[tuple[str, Path], list[int]](list)
    for program in PROGRAM, KAZOO:
        with three_workers(url, options, program) as fleet:
            for number in range(options.rounds):
                name = str(number)
                results = {
                    "join": idle_ms(fleet, lambda name=name: fleet.start(name, "idle"), f"abc{name}"),
                    "kill": idle_ms(fleet, lambda name=name: fleet.kill(name), "abc"),
                }
                for change, each_ms in results.items():
                    sums[change, program].append(sum(each_ms))
                    paused[change, program].append(len(each_ms))
    rows = []
    for change in "join", "kill":
        ours = sums[change, PROGRAM]
        theirs = sums[change, KAZOO]
        ratios = {
            "ratio": round(median(ours) / median(theirs), 3),
            "worst_ratio": round(max(ours) / min(theirs), 3),
        }
        rows.append(case(f"{change}, share", ours, keys_paused=max(paused[change, PROGRAM]), **ratios))
        rows.append(case(f"{change}, kazoo", theirs, keys_paused=max(paused[change, KAZOO])))
    return rows


def on_engine(engine: str, url: str, options: argparse.Namespace) -> list[dict[str, Any]]:
    """The newest worker fails, because no other member of the group waits behind it."""
    changes = {"SIGTERM": WorkerFleet.terminate, "kill": WorkerFleet.kill, "freeze": WorkerFleet.freeze}
    samples = defaultdict[str, list[float]](list)
    with three_workers(url, options, PROGRAM) as fleet:
        for name, (label, fail) in zip("def", changes.items(), strict=True):
            samples["join"] += idle_ms(fleet, lambda name=name: fleet.start(name, "idle"), f"abc{name}")
            samples[label] += idle_ms(fleet, lambda name=name, fail=fail: fail(fleet, name), "abc")
    return [case(f"{engine}, {label}", each_ms) for label, each_ms in samples.items()]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--part", choices=("kazoo", "engines"), default="kazoo")
    arguments.add_argument("--engine", action="append", choices=EVERY, help="for `engines` (all)")
    arguments.add_argument("--keys", type=int, default=60, help="(60)")
    arguments.add_argument("--ttl", type=float, default=10.0, help="also kazoo's session timeout (10)")
    arguments.add_argument("--rounds", type=int, choices=range(1, 10), default=3, help="for `kazoo` (3)")
    options = arguments.parse_args()
    if options.part == "kazoo":
        rows = on_each(["zookeeper"], lambda _, url: beside_kazoo(url, options))
    else:
        rows = on_each(options.engine, lambda engine, url: on_engine(engine, url, options))
    show(f"share: {options.part}", rows, as_json=options.json)


if __name__ == "__main__":
    main()
