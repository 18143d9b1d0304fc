"""Runs each feature at its usual size or age and at ten times that, and prints the ratios of CPU and peak memory.

Each measurement has a new process and a new engine. CPU is the time of all processes that take part, including the
engine's servers, divided by the operations. Its ratio compares the median samples. Memory is the sum of those processes'
peaks. Both leave out the set-up and a warm-up. Needs Linux.

The command fails if a ratio reaches 2, unless its row states why it must grow. To measure another version, put that
version's `src` in ``PYTHONPATH``.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.servers.every import EVERY
from tests.servers.redis import redis

from bench.growth.support.rows import FACTOR, RATIO_MAX, ROWS, Row, compare
from bench.support import report

ROOT: Final = Path(__file__).parents[2]
SAMPLES: Final = 5
MEASUREMENT_S_MAX: Final = 600
COLUMNS: Final = ("Row", "Sizes", "Operation", "CPU, ms (slowest)", "Ratio", "Peak memory, MiB", "Ratio")


@contextmanager
def redis_in_memory(directory: Path) -> Iterator[str]:
    """The set-ups would mostly wait for its disk otherwise."""
    with redis(directory, persistent=False) as server:
        yield f"{server.url()}?accept=advisory"


ENGINES: Final = {"redis": redis_in_memory} | {name: EVERY[name] for name in ("local", "cluster", "etcd")}
"""Their servers are child processes, so their CPU is counted."""


def measure(row: Row, size: int, samples: int, engine: str) -> dict[str, Any]:
    with (
        tempfile.TemporaryDirectory(prefix="incumbent-bench-") as directory,
        ENGINES[engine](Path(directory)) as url,
    ):
        command = [sys.executable, "-m", "bench.growth.support.trial", row.workload, url, directory]
        command += [str(size), str(samples)]
        log = Path(directory, "trial.log")
        with (
            log.open("w") as errors,
            subprocess.Popen(
                command, cwd=ROOT, stdout=subprocess.PIPE, stderr=errors, process_group=0
            ) as process,
        ):
            try:
                output, _ = process.communicate(timeout=MEASUREMENT_S_MAX)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
        if process.returncode != 0:
            raise SystemExit(f"{log.read_text()}{row.name}: the measurement at size {size} failed")
    return json.loads(output)


def rounded(figure: float) -> str:
    return f"{figure:.3g}" if figure < 100 else f"{figure:,.0f}"


def cells(case: dict[str, Any]) -> list[str]:
    both = (case["usual"], case["larger"])
    return [
        case["name"],
        " → ".join(f"{one['size']:,}" for one in both),
        case["operation"],
        " → ".join(f"{rounded(one['p50_ms'])} ({rounded(one['max_ms'])})" for one in both),
        f"{case['cpu_ratio']:.2f}",
        " → ".join(f"{one['peak_mib']:.0f}" for one in both),
        f"{case['memory_ratio']:.2f}",
    ]


def main() -> str | None:
    parser = report.parser(__doc__)
    parser.add_argument(
        "--only",
        action="append",
        metavar="TEXT",
        help="run the rows whose names contain this text; repeatable",
    )
    parser.add_argument("--engine", choices=ENGINES, default="redis", help="default: redis")
    parser.add_argument("--quick", action="store_true", help="only check that the rows run, at tiny sizes")
    options = parser.parse_args()
    for text in options.only or ():
        if not any(text in row.name for row in ROWS):
            parser.error(
                f"--only: no row contains {text!r}; the rows are {'; '.join(row.name for row in ROWS)}"
            )
    cases = []
    for row in ROWS:
        if options.only and not any(text in row.name for text in options.only):
            continue
        print(row.name, file=sys.stderr)
        sizes = (2, 3) if options.quick else (row.size, FACTOR * row.size)
        usual, larger = (
            measure(row, size, 1 if options.quick else SAMPLES, options.engine) for size in sizes
        )
        cases.append(compare(row, usual, larger))
    if options.json:
        report.show("growth", cases, as_json=True)
    else:
        machine = ", ".join(f"{name} {value}" for name, value in report.machine().items())
        print(f"growth on {options.engine}, {machine}\n")
        print(report.markdown(COLUMNS, [cells(case) for case in cases]))
        for case in cases:
            for reason in case["reasons"]:
                print(f"\n{case['name']}: {reason}")
    failed = [f"{case['name']} ({figure})" for case in cases for figure in case["unexplained"]]
    if failed and not options.quick:
        return f"FAILED: a ratio of {RATIO_MAX:g} or more in " + "; ".join(failed)
    return None


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the child processes are stopped
    sys.exit(main())
