"""`Sequence` with lost cells, wrong clocks and processes that have `use_clock=False`, in simulated time."""

import asyncio
from dataclasses import replace

import pytest

from incumbent.engines.api import CellWrite
from incumbent.errors import Unsupported
from incumbent.recipes.sequence import Sequence
from tests.engines.stranger import StrangerEngine
from tests.leadership.lab import Lab
from tests.sim.loop import simulate

CELL = "incumbent-sequence/ids"
NOW_MS = 1_800_000_000_000
YEAR_MS = 365 * 86_400_000
ABOVE = [0, 5000, 2**50 - 1, 2**50, NOW_MS * 1000 + 10**9, 2**54 - 1, 2**60, 2**62 + 2**53]


class Hosts(Lab):
    error_ms = 0

    def wall_ms(self):
        return NOW_MS + super().wall_ms() + self.error_ms

    async def issue(self, count=3, **options):
        """The numbers of a new process."""
        async with self.connect() as cluster, cluster.election("e").campaign() as term:
            ids = Sequence(cluster, "e", "ids", **options)
            return [await ids.next(term) for _ in range(count)]

    async def stored(self):
        return (await self.engine().read_cell("e", CELL)).value

    async def set_back(self, value=None):
        await self.engine().write_cells("e", [CellWrite(CELL, value, None)], None)
        await asyncio.sleep(1)


def on_hosts(scenario):
    simulate(lambda sim: scenario(Hosts(sim)), seed=1)


def rise(numbers):
    return numbers == sorted(set(numbers))


@pytest.mark.parametrize("above", ABOVE)
def test_numbers_rise_after_the_cell_is_deleted_or_restored(above):
    async def scenario(hosts):
        numbers = await hosts.issue(above=above, use_clock=False)
        backups = [None, await hosts.stored()]
        numbers += await hosts.issue(above=above)
        for backup in [*backups, await hosts.stored()] * 2:
            numbers += await hosts.issue(above=above)
            await hosts.set_back(backup)
        assert rise([above, *numbers])
        assert numbers[-1] < above + 2**55

    on_hosts(scenario)


def test_numbers_stay_small_without_the_clock():
    async def scenario(hosts):
        assert max(await hosts.issue(use_clock=False)) < 100
        assert 10**15 < min(await hosts.issue()) < 2**53

    on_hosts(scenario)


def test_numbers_rise_after_a_loss_when_large_blocks_were_reserved_quickly():
    async def scenario(hosts):
        numbers = []
        for _ in range(10):
            numbers += await hosts.issue(block=1_000_000)
        await hosts.set_back()
        assert rise(numbers + await hosts.issue())

    on_hosts(scenario)


def test_passing_the_last_number_as_above_at_each_start_adds_no_leap():
    async def scenario(hosts):
        numbers = await hosts.issue()
        for _ in range(5):
            numbers += await hosts.issue(above=numbers[-1])
        assert rise(numbers)
        assert numbers[-1] - numbers[0] < 10**8

    on_hosts(scenario)


@pytest.mark.parametrize("linearizable", [True, False])
@pytest.mark.parametrize("error_ms", [0, -YEAR_MS, -NOW_MS, YEAR_MS, 10**6 * YEAR_MS])
def test_numbers_rise_with_a_wrong_clock_and_processes_without_the_option(
    error_ms, linearizable, monkeypatch, caplog
):
    async def scenario(hosts):
        guarantees = replace(hosts.engine().guarantees, linearizable=linearizable)
        monkeypatch.setattr(StrangerEngine, "guarantees", guarantees)
        numbers, started_s = [], hosts.now_s
        for hosts.error_ms in (0, error_ms, 0):
            numbers += await hosts.issue(block=1)
            numbers += await hosts.issue(use_clock=False)
        assert rise(numbers)
        assert numbers[-1] < 2**55
        assert hosts.now_s - started_s < 1  # simulated: nobody waits for a wrong clock

    on_hosts(scenario)
    assert caplog.text.count("ahead of this host's clock") == bool(error_ms)


def test_numbers_beyond_63_bits_are_not_issued():
    async def scenario(hosts):
        assert max(await hosts.issue(above=2**63 - 2**54)) < 2**63
        with pytest.raises(Unsupported, match="63 bits.*pass use_clock=False"):
            await hosts.issue(above=2**63 - 2**53)
        assert min(await hosts.issue(above=2**63 - 2**53, use_clock=False)) > 2**63 - 2**53

    on_hosts(scenario)
