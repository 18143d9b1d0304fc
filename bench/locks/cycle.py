"""Measures an uncontended lock cycle from async and from blocking code, against a release in the same run.

Each version runs in its own process. They take turns in short rounds, so that other load slows both alike.
"""

import os
import statistics
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from typing import Any, NamedTuple

from tests.releases.trees import PREVIOUS, ROOT, released_env
from tests.servers.every import EVERY, on_each

from bench.support.report import case, parser, show

CYCLES = 50
"""Cycles in one round."""
ROUNDS = 12
"""Rounds in one trial. Each trial has new processes, because the same code is faster in some than in others."""
WARM_UP_ROUNDS = 2
TIMER = """
import asyncio, contextlib, sys, time, incumbent, incumbent.blocking
from incumbent.recipes import Lock

url = sys.argv[1]
cycles = int(sys.argv[2])

@contextlib.contextmanager
def timed():
    began = time.perf_counter()
    cpu_before = time.process_time()
    yield
    took = (time.perf_counter() - began, time.process_time() - cpu_before)
    print(*(each * 1000 / cycles for each in took), flush=True)
"""
ASYNC = """
async def main():
    async with {connect}(url, ttl=9) as cluster:
        while await asyncio.to_thread(sys.stdin.readline):
            with timed():
                for _ in range(cycles):
                    async with Lock(cluster, "cycle").hold():
                        pass

asyncio.run(main())
"""
PROGRAMS = {
    "async": ASYNC.format(connect="incumbent.connect"),
    "async on a client": ASYNC.format(connect="incumbent.Client"),
    "blocking": """
with incumbent.blocking.connect(url, ttl=9) as cluster:
    while sys.stdin.readline():
        with timed():
            for _ in range(cycles):
                with Lock(cluster, "cycle").hold():
                    pass
""",
}


class Cycle(NamedTuple):
    """The mean of one round."""

    ms: float
    cpu_ms: float


def one_round(process: subprocess.Popen[str]) -> Cycle:
    print(file=process.stdin, flush=True)
    return Cycle(*map(float, process.stdout.readline().split()))


def one_trial(command: list[str], release: str) -> list[tuple[Cycle, Cycle]]:
    """Return the time of a cycle in each round, for this tree and for the release."""
    # Neither uses cached bytecode. Compiling changes how the process allocates memory, which is worth several percent.
    same = released_env(release) | {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONPYCACHEPREFIX": os.devnull}
    environments = (same | {"PYTHONPATH": str(ROOT / "src")}, same)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with ExitStack() as stack:
        ours, theirs = (
            stack.enter_context(subprocess.Popen(command, env=env, **pipes)) for env in environments
        )
        pairs = []
        for number in range(WARM_UP_ROUNDS + ROUNDS):
            took = {each: one_round(each) for each in ((ours, theirs), (theirs, ours))[number % 2]}
            pairs.append((took[ours], took[theirs]))
    return pairs[WARM_UP_ROUNDS:]


def measure(engine: str, url: str, *, release: str, trials: int) -> list[dict[str, Any]]:
    rows = []
    for kind, program in PROGRAMS.items():
        command = [sys.executable, "-c", TIMER + program, url, str(CYCLES)]
        pairs = [pair for _ in range(trials) for pair in one_trial(command, release)]
        rows.append(
            case(
                f"{engine}, {kind}",
                [now.ms for now, _ in pairs],
                release_ms=round(statistics.median(then.ms for _, then in pairs), 3),
                ratio=round(statistics.median(now.ms / then.ms for now, then in pairs), 3),
                cpu_ratio=round(statistics.median(now.cpu_ms / then.cpu_ms for now, then in pairs), 3),
            )
        )
    return rows


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--engine", action="append", choices=EVERY, help="repeatable; the default is all")
    arguments.add_argument("--release", choices=[PREVIOUS], default=PREVIOUS, help="the baseline")
    arguments.add_argument("--trials", type=int, default=10, help="pairs of processes (default 10)")
    options = arguments.parse_args()
    engines = options.engine or list(EVERY)
    rows = on_each(engines, partial(measure, release=options.release, trials=options.trials))
    show("lock_cycle", rows, as_json=options.json)


if __name__ == "__main__":
    main()
