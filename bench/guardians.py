"""The memory of sixteen workers' guardians, and the failover after a kill, with shared and with separate guardians.

Workers share guardians if their environments are equal, so a variable with the worker's number keeps them apart.
Memory is the proportional set size. The failover lasts from right before SIGKILL until the next worker leads.

    python bench/guardians.py [--engine etcd] [--workers 16] [--kills 12]
"""

from __future__ import annotations

import argparse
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

sys.path.insert(0, str(Path(__file__).parents[1]))

from tests.servers.every import EVERY

WORKER = """
import asyncio, sys, time, incumbent
async def main():
    async with incumbent.connect(sys.argv[1], ttl=60) as cluster:
        async with cluster.election(f"{sys.argv[2]}-{sys.argv[3]}", fenced=True).campaign():
            print(flush=True)  # its session is open and guarded
        async with cluster.election(sys.argv[2], fenced=True).campaign():
            print(time.monotonic(), flush=True)
            await asyncio.Event().wait()
asyncio.run(main())
"""
SETTLE_S = 0.3


def pss_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/smaps_rollup").read_text().partition("Pss:")[2].split()[0]) / 1024


def measure(url: str, count: int, kills: int, *, shared: bool) -> dict[str, float]:
    name, workers = os.urandom(4).hex(), {}
    with ExitStack() as stack:
        for number in range(count):
            environment = {**os.environ, **({} if shared else {f"WORKER_{number}": ""})}
            command = [sys.executable, "-c", WORKER, url, name, str(number)]
            worker = stack.enter_context(
                subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0, env=environment)
            )
            stack.callback(worker.kill)
            worker.stdout.readline()
            workers[worker.stdout] = worker
        time.sleep(SETTLE_S)
        lists = (Path(f"/proc/{each.pid}/task/{each.pid}/children") for each in workers.values())
        guardians = [int(pid) for path in lists for pid in path.read_text().split()]
        report = {"guardians": len(guardians), "guardians_mb": round(sum(map(pss_mb, guardians)), 1)}
        failovers_ms, killed_s = [], None
        for _ in range(kills + 1):
            (output,), _, _ = select.select(list(workers), [], [], 30)
            led_s = float(output.readline())
            if killed_s is not None:
                failovers_ms.append((led_s - killed_s) * 1000)
            time.sleep(SETTLE_S)
            killed_s = time.monotonic()
            workers.pop(output).kill()
    return {**report, "failover_median_ms": round(statistics.median(failovers_ms), 1)}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--engine", action="append", choices=EVERY)
    parser.add_argument("--workers", type=int, default=16)
    parser.add_argument("--kills", type=int, default=12)
    options = parser.parse_args()
    for engine in options.engine or ("etcd", "postgresql"):
        with tempfile.TemporaryDirectory() as directory, EVERY[engine](Path(directory)) as url:
            for shared in (False, True):
                report = measure(url, options.workers, min(options.kills, options.workers - 1), shared=shared)
                print(json.dumps({"engine": engine, "shared": shared, **report}), flush=True)


if __name__ == "__main__":
    main()
