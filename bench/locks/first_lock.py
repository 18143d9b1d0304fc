"""Measures a new process that imports its library, connects, takes one lock, releases it and exits.

The CPU time includes that of the process's children, such as a guardian. The baselines are redis-py's `Lock`, and an advisory lock
taken with psycopg. The programs alternate, so that other load on the machine slows all of them alike.
`--commit` adds our programs on the source of another commit.
"""

import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Any, Final

from tests.releases.trees import env_of, extract
from tests.servers.every import on_each
from tests.servers.packages import ROOT

from bench.support.report import case, parser, show

BASELINES: Final = {
    "redis": """
import redis
with redis.Redis.from_url(url.partition("?")[0]).lock("first", timeout=5):
    pass
""",
    "postgresql": """
import psycopg
with psycopg.connect(url, autocommit=True) as connection:
    connection.execute("SELECT pg_advisory_lock(1)")
    connection.execute("SELECT pg_advisory_unlock(1)")
""",
}
OURS: Final = {
    "async": """
import asyncio, incumbent
from incumbent.recipes import Lock
async def main():
    async with incumbent.connect(url, ttl=5) as cluster, Lock(cluster, "first").hold():
        pass
asyncio.run(main())
""",
    "blocking": """
import incumbent
with incumbent.Client(url, ttl=5).lock("first"):
    pass
""",
}


def run_ms(program: str, tree: Path, url: str, bytecode: str) -> tuple[float, float]:
    """Return the process's CPU time and its run time."""
    environment = {**env_of(tree), "PYTHONPYCACHEPREFIX": bytecode, "PYTHONDONTWRITEBYTECODE": ""}
    began_s, used_s = time.monotonic(), children_cpu_s()
    subprocess.run([sys.executable, "-c", f"url = {url!r}\n{program}"], env=environment, check=True)
    return 1e3 * (children_cpu_s() - used_s), 1e3 * (time.monotonic() - began_s)


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(engine: str, url: str, trials: int, commit: str | None) -> list[dict[str, Any]]:
    programs = {"baseline": (BASELINES[engine], ROOT)}
    for name, program in OURS.items():
        programs[name] = (program, ROOT)
        if commit:
            programs[f"{name}, {commit}"] = (program, extract(commit))
    with tempfile.TemporaryDirectory(prefix="incumbent-bench-") as bytecode:
        rounds = [
            {name: run_ms(program, tree, url, bytecode) for name, (program, tree) in programs.items()}
            for _ in range(1 + trials)
        ][1:]  # the first round compiles the modules and creates the schema

    def ratio(name: str, other: str) -> float:
        return round(median(each[name][0] / each[other][0] for each in rounds), 2)

    rows = []
    for name in programs:
        figures = {
            "to_baseline": ratio(name, "baseline"),
            "run_time_ms": round(median(each[name][1] for each in rounds)),
        }
        if commit and name in OURS:
            figures["to_commit"] = ratio(name, f"{name}, {commit}")
        rows.append(case(f"{engine}: CPU time, {name}", [each[name][0] for each in rounds], **figures))
    return rows


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument(
        "--engine", action="append", choices=list(BASELINES), help="only this one; may be repeated"
    )
    arguments.add_argument("--trials", type=int, default=11, help="processes for each program (11)")
    arguments.add_argument("--commit", help="also compare with this commit")
    options = arguments.parse_args()
    if options.trials < 1:
        arguments.error("--trials: give 1 or more")
    engines = options.engine or list(BASELINES)
    rows = on_each(engines, lambda name, url: measure(name, url, options.trials, options.commit))
    show("first_lock", rows, as_json=options.json)


if __name__ == "__main__":
    main()
