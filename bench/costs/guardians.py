"""The memory of sixteen workers' guardians, and the failover after a kill, compared with the previous release.

Both versions use the same server, and take turns in each round. The earlier one comes from the git history.
Memory is the proportional set size. The failover lasts from right before SIGKILL until the next worker leads.
The last line for each engine has this version's figures divided by the earlier one's.

    python -m bench.costs.guardians [--engine etcd] [--workers 16] [--kills 12] [--rounds 2] [--release VERSION]
"""

import argparse
import compileall
import json
import os
import select
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from tests.releases.trees import PREVIOUS, RECORDED, ROOT, env_of, extract
from tests.servers.every import EVERY

WORKER = """
import asyncio, sys, time, incumbent
async def main():
    async with incumbent.connect(sys.argv[1], ttl=60) as cluster:
        async with cluster.election(f"{sys.argv[2]}-{sys.argv[3]}", fenced=True).campaign():
            print(incumbent.__file__, flush=True)  # its session is open and guarded
        async with cluster.election(sys.argv[2], fenced=True).campaign():
            print(time.monotonic(), flush=True)
            await asyncio.Event().wait()
asyncio.run(main())
"""
SETTLE_S = 0.3


def pss_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/smaps_rollup").read_text().partition("Pss:")[2].split()[0]) / 1024


def measure(url: str, tree: Path, count: int, kills: int) -> tuple[int, float, list[float]]:
    """The number of guardians, their memory, and each failover in milliseconds."""
    name, workers = os.urandom(4).hex(), {}
    # Workers only share guardians if their variables are equal, so this keeps the rounds apart.
    environment = env_of(tree) | {f"ROUND_{name}": ""}
    with ExitStack() as stack:
        for number in range(count):
            command = [sys.executable, "-c", WORKER, url, name, str(number)]
            worker = stack.enter_context(
                subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0, env=environment)
            )
            stack.callback(worker.kill)
            if not worker.stdout.readline().startswith(bytes(tree / "src")):
                sys.exit(f"a worker did not start with the code in {tree}")
            workers[worker.stdout] = worker
        time.sleep(SETTLE_S)
        lists = (
            path for each in workers.values() for path in Path(f"/proc/{each.pid}").glob("task/*/children")
        )
        guardians = [int(pid) for path in lists for pid in path.read_text().split()]
        if not guardians:
            sys.exit(f"no guardian was found for the code in {tree}")
        memory_mb = sum(map(pss_mb, guardians))
        failovers_ms, killed_s = [], None
        for _ in range(kills + 1):
            (output,), _, _ = select.select(list(workers), [], [], 30)
            led_s = float(output.readline())
            if killed_s is not None:
                failovers_ms.append((led_s - killed_s) * 1000)
            time.sleep(SETTLE_S)
            killed_s = time.monotonic()
            workers.pop(output).kill()
    time.sleep(SETTLE_S)  # the remaining guardians end their sessions
    return len(guardians), memory_mb, failovers_ms


def summarize(rounds: list[tuple[int, float, list[float]]]) -> dict[str, float]:
    counts, memory_mb, failovers = zip(*rounds, strict=True)
    failovers_ms = [each for one_round in failovers for each in one_round]
    return {
        "guardians": max(counts),
        "guardians_mb": round(statistics.median(memory_mb), 1),
        "kills": len(failovers_ms),
        "failover_median_ms": round(statistics.median(failovers_ms), 1),
        "failover_max_ms": round(max(failovers_ms), 1),
    }


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--engine", action="append", choices=sorted(EVERY.keys() - {"local"}))
    parser.add_argument("--workers", type=int, default=16)
    parser.add_argument("--kills", type=int, default=12, help="in each round")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--release", choices=[PREVIOUS], default=PREVIOUS)
    options = parser.parse_args()
    kills = min(options.kills, options.workers - 1)
    earlier = extract((RECORDED / options.release / "commit").read_text().strip())
    trees = {options.release: earlier, "current": ROOT}
    for tree in trees.values():  # a process that compiles its modules keeps more memory
        compileall.compile_dir(tree / "src", quiet=1)
    for engine in options.engine or ("etcd", "postgresql"):
        rounds = {version: [] for version in trees}
        with tempfile.TemporaryDirectory() as directory, EVERY[engine](Path(directory)) as url:
            for _ in range(options.rounds):
                for version, tree in trees.items():
                    rounds[version].append(measure(url, tree, options.workers, kills))
        before, now = reports = [summarize(each) for each in rounds.values()]
        for version, report in zip(trees, reports, strict=True):
            print(json.dumps({"engine": engine, "version": version, **report}))
        ratios = {
            "memory_ratio": round(now["guardians_mb"] / before["guardians_mb"], 2),
            "failover_ratio": round(now["failover_median_ms"] / before["failover_median_ms"], 2),
        }
        print(json.dumps({"engine": engine, **ratios}), flush=True)


if __name__ == "__main__":
    main()
