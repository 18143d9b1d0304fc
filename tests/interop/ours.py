"""A candidate of ours beside those of others: it leads until a line comes on its standard input, resigns, and stands again.

    python -m tests.interop.ours URL TTL HISTORY NAME GUARDIAN

What it sees of itself goes into the history, as `incumbent check` reads it.
"""

import asyncio
import sys
from pathlib import Path
from typing import Final

import incumbent
from incumbent.demo.election.recorder import CLOCK, Recorder, TermRecorder

ELECTION: Final = "e"
ACT_EVERY_S: Final = 0.02
REST_S: Final = 1.0
"""After it resigned. Where there is no queue, others come to lead only while none of ours stands."""


async def stand(url: str, ttl_s: float, history: Path, name: str, *, guardian: bool) -> None:
    recorder = TermRecorder(Recorder(history))
    resign = asyncio.Event()
    asyncio.get_running_loop().add_reader(sys.stdin, lambda: sys.stdin.readline() and resign.set())

    async def act(term: incumbent.Term) -> None:
        while not resign.is_set():
            now_ns = CLOCK.now_ns()
            if term.is_valid:
                recorder.acting(ELECTION, name, term.token, time_ns=now_ns)
            await asyncio.sleep(ACT_EVERY_S)
        resign.clear()

    async with incumbent.connect(url, ttl=ttl_s, guardian=guardian) as cluster:
        election = cluster.election(ELECTION, candidate=name, fenced=True, listener=recorder)
        while True:
            await election.run(act)
            await asyncio.sleep(REST_S)


if __name__ == "__main__":
    url, ttl_s, history, name, guardian = sys.argv[1:]
    asyncio.run(stand(url, float(ttl_s), Path(history), name, guardian=guardian == "guardian"))
