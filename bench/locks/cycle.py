"""Measures an uncontended lock cycle from async and from blocking code, against a release in the same run.

Each version runs in its own process. They take turns in short rounds, so that other load slows both alike.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from typing import Any

from tests.releases.trees import PREVIOUS, ROOT, released_env
from tests.servers.every import EVERY, on_each

from bench.support.report import case, parser, show

CYCLES = 50
"""Cycles in one round."""
ROUNDS = 12
"""Rounds in one trial. Each trial has new processes, because the same code is faster in some than in others."""
WARM_UP_ROUNDS = 2
PROGRAMS = {
    "async": """
import asyncio, sys, time, incumbent
from incumbent.recipes import Lock

async def main(url, cycles):
    async with incumbent.connect(url, ttl=9) as cluster:
        while await asyncio.to_thread(sys.stdin.readline):
            began = time.perf_counter()
            for _ in range(cycles):
                async with Lock(cluster, "cycle").hold():
                    pass
            print((time.perf_counter() - began) * 1000 / cycles, flush=True)

asyncio.run(main(sys.argv[1], int(sys.argv[2])))
""",
    "blocking": """
import sys, time, incumbent.blocking
from incumbent.recipes.blocking import Lock

cycles = int(sys.argv[2])
with incumbent.blocking.connect(sys.argv[1], ttl=9) as cluster:
    while sys.stdin.readline():
        began = time.perf_counter()
        for _ in range(cycles):
            with Lock(cluster, "cycle").hold():
                pass
        print((time.perf_counter() - began) * 1000 / cycles, flush=True)
""",
}


def one_round(process: subprocess.Popen[str]) -> float:
    print(file=process.stdin, flush=True)
    return float(process.stdout.readline())


def one_trial(command: list[str], release: str) -> list[tuple[float, float]]:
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
        command = [sys.executable, "-c", program, url, str(CYCLES)]
        pairs = [pair for _ in range(trials) for pair in one_trial(command, release)]
        rows.append(
            case(
                f"{engine}, {kind}",
                [now for now, _ in pairs],
                release_ms=round(statistics.median(then for _, then in pairs), 3),
                ratio=round(statistics.median(now / then for now, then in pairs), 3),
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
