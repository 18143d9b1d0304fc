"""The record engine is safe and makes progress under faults. `make records` runs 10,000 seeds."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from incumbent.engines.records import engine as record_engine
from incumbent.testing import CHECKS, run_check
from tests.engines.records.simulation import run
from tests.engines.records.store import World
from tests.sim.loop import simulate


def run_seeds(seeds):
    counts = Counter()
    for seed in seeds:
        checker = run(seed)
        assert not checker.violations, f"seed {seed}: {checker.violations[0]}"
        counts += checker.counts
    assert counts.keys() == {
        "terms",
        "writes",
        "pauses",
        "crashes",
        "expiries",
        "promotions",
        "restores",
        "skips",
        "marks",
        "clock steps",
        "restarts",
    }


@pytest.mark.slow
def test_a_few_seeds():
    """P10, P30, P33, P80."""
    run_seeds([*range(20), 5118])


@pytest.mark.long
@pytest.mark.timeout(300)
def test_many_seeds():
    run_seeds([*range(20, 170), 314, 636, 986])


class SimService:
    ttl_s, ttl_long_s, expiry_late_max_s, patience_s, groups_per_page = 2.0, 600.0, 0.3, 5.0, 5

    def __init__(self, sim):
        self.world, self.now_s, self.pass_time = World(sim), sim.loop.time, asyncio.sleep

    @asynccontextmanager
    async def service(self):
        yield self

    async def client(self):
        return self.world.engine()

    async def restart(self):
        return True

    async def kill(self, client):
        await client.store.raw.close()
        return True


@pytest.mark.slow
@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_the_engine_conforms_on_another_store(check, monkeypatch):
    monkeypatch.setattr(record_engine, "GROUPS_PER_PAGE", SimService.groups_per_page)
    assert not simulate(lambda sim: run_check(check, SimService(sim)))
