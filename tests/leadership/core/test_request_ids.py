"""Two copies of one memory snapshot must not look like a retry to the engine."""

import os
import random
import time

import incumbent
from incumbent.recipes import Lock
from tests.engines.stranger import StrangerEngine, StrangerStore


async def test_two_clusters_that_started_with_the_same_random_bytes_exclude_each_other(monkeypatch):
    def same_bytes(size):
        return random.Random(size).randbytes(size)

    monkeypatch.setattr(os, "urandom", same_bytes)
    monkeypatch.setattr(random, "_urandom", same_bytes)
    store = StrangerStore(time.monotonic_ns)
    async with (
        incumbent.connect(engine=StrangerEngine(store)) as one,
        incumbent.connect(engine=StrangerEngine(store)) as two,
    ):
        monkeypatch.undo()
        async with Lock(one, "x").hold(), Lock(two, "x").try_hold(0) as second:
            assert second is None
