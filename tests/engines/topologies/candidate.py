"""A candidate that connects first and campaigns later.

    python -m tests.engines.topologies.candidate URL TTL HISTORY NAME GUARDIAN

Next to HISTORY, it writes the engine's guarantees to NAME.ready, and then waits for NAME.go.
"""

import asyncio
import dataclasses
import json
import logging
import sys
from pathlib import Path

import incumbent
from incumbent.demo.election.recorder import CLOCK, Recorder, TermRecorder
from incumbent.recipes import Lock
from tests.engines.candidate_process import ACT_EVERY_S, ELECTION

BURST = 12
"""Locks taken at the same time, which leaves spare connections in the pool."""


async def main(url, ttl_s, history, name, guardian):
    recorder = TermRecorder(Recorder(history))

    async def act(term):
        while True:
            now_ns = CLOCK.now_ns()
            if term.is_valid:
                recorder.acting(ELECTION, name, term.token, time_ns=now_ns)
            await asyncio.sleep(ACT_EVERY_S)

    async def lock(number):
        async with Lock(cluster, f"{name}-{number}", fenced=True).hold():
            pass

    async with incumbent.connect(url, ttl=ttl_s, guardian=guardian) as cluster:
        ready, go = history.with_name(f"{name}.ready"), history.with_name(f"{name}.go")
        if not go.exists():
            await asyncio.gather(*map(lock, range(BURST)))
        ready.write_text(json.dumps(dataclasses.asdict(cluster.guarantees)) + "\n")
        while not go.exists():
            await asyncio.sleep(0.01)
        await cluster.election(ELECTION, candidate=name, fenced=True, listener=recorder).run(act)


if __name__ == "__main__":
    url, ttl_s, history, name, guardian = sys.argv[1:]
    logging.basicConfig(level=logging.INFO, format=f"%(asctime)s {name}: %(message)s")
    asyncio.run(main(url, float(ttl_s), Path(history), name, guardian == "guardian"))
