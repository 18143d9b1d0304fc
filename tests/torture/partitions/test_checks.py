"""The progress and memory checks of a failure run fail when they should."""

import asyncio
import math
import os
from types import SimpleNamespace

import pytest

from incumbent.demo.message_log.__main__ import PARTITIONS
from tests.torture.partitions.memory import SAMPLES_MIN, MemoryWatch
from tests.torture.partitions.run import Run


@pytest.mark.parametrize(("growth_mib", "problems"), [(4, 0), (40, 1)])
def test_growing_memory_is_reported(growth_mib, problems):
    watch = MemoryWatch()
    watch.steady = [40 + growth_mib * at / SAMPLES_MIN for at in range(SAMPLES_MIN)]
    assert len(watch.problems()) == problems


@pytest.mark.linux
def test_high_peak_is_reported():
    watch = MemoryWatch()
    watch.sample(os.getpid(), is_steady=True)
    assert 0 < watch.steady[0] <= watch.peak_mib
    watch.peak_mib = 151
    assert watch.problems() == ["a broker used 151 MiB"]


@pytest.mark.parametrize(("progress_s", "stalls"), [(0, 1), (math.inf, 0)])
async def test_partition_that_keeps_its_faulty_leader_is_a_stall(progress_s, stalls):
    load = SimpleNamespace(accepted=dict.fromkeys(PARTITIONS, (7, math.inf)))
    run = Run(None, None, load, 1, progress_s)
    waiting = asyncio.create_task(run.until_writing("a fault", {0: 7}))
    await asyncio.sleep(0)
    assert not waiting.done()
    load.accepted[0] = 8, math.inf
    await waiting
    assert len(run.stalls) == stalls
