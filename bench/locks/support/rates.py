"""The paced requests and the burst of `bench.locks.load`. They run in their own process, which may import an earlier release.

python -m bench.locks.support.rates ENGINE URL PACED BURST DELAY_S
"""

import asyncio
import json
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

import incumbent
from bench.support.relay import delayed
from bench.support.report import case
from incumbent.recipes import Lock, Semaphore

PACE: Final = 20
"""Paced requests in progress at a time."""


async def cycles(
    cluster: incumbent.Cluster, prefix: str, numbers: range, at_once: int, *, semaphores: bool = False
) -> list[float]:
    """Lock and release each name. Returns the milliseconds that each took."""
    took_ms = list[float]()

    async def work(remaining: Iterator[int]) -> None:
        for number in remaining:
            began_s = time.monotonic()
            name = f"{prefix}-{number}"
            async with Semaphore(cluster, name, 1).hold() if semaphores else Lock(cluster, name).hold():
                pass
            took_ms.append(1e3 * (time.monotonic() - began_s))

    remaining = iter(numbers)
    await asyncio.gather(*(work(remaining) for _ in range(at_once)))
    return took_ms


async def rates(engine: str, url: str, paced: int, burst: int, delay_s: float) -> list[dict[str, Any]]:
    took_ms, took_s = defaultdict[str, list[float]](list), defaultdict[str, float](float)
    # Half of the paced requests follow the burst, so that a drift in the machine's speed affects both alike.
    parts = (
        ("paced", range(paced // 2), PACE),
        ("burst", range(burst), burst),
        ("paced", range(paced // 2, paced), PACE),
    )
    async with (
        delayed(url, delay_s) as far,
        incumbent.connect(far, ttl=5, guardian=False) as cluster,
        cluster.election("unrelated").campaign(),  # losing it ends the benchmark with LeadershipLost
    ):
        for name, numbers, at_once in parts:
            began_s = time.monotonic()
            took_ms[name] += await cycles(cluster, name, numbers, at_once)
            took_s[name] += time.monotonic() - began_s
    if engine != "local" and min(min(samples) for samples in took_ms.values()) < 2e3 * delay_s:
        raise SystemExit(f"{engine}: a cycle bypassed the relay")
    rows = [
        case(f"{engine} {name}", samples, per_s=round(len(samples) / took_s[name], 1))
        for name, samples in took_ms.items()
    ]
    rows[1]["burst_to_paced"] = round(rows[1]["per_s"] / rows[0]["per_s"], 2)
    return rows


if __name__ == "__main__":
    engine, url, paced, burst, delay_s = sys.argv[1:]
    print(json.dumps(asyncio.run(rates(engine, url, int(paced), int(burst), float(delay_s)))))
