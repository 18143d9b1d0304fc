"""Reduce a failing run to fewer faults and fewer events. It is a greedy search, so a shorter run may exist."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from incumbent.sim.run import build, failure_of
from incumbent.sim.run_config import RunConfig, without

RUNS_MAX: Final = 300
"""After this many tries, the smallest run so far is good enough."""


def shrink(
    config: RunConfig, fails: Callable[[RunConfig], object] = failure_of, runs_max: int = RUNS_MAX
) -> RunConfig:
    """The smallest failing run that was found. It may fail in another way than `config`, which must fail."""
    runs = 0

    def still(smaller: RunConfig) -> bool:
        nonlocal runs
        runs += 1
        return runs <= runs_max and fails(smaller) is not None

    config = _shorter(config, still)
    strikes = _strikes(config)
    # Leave out first halves, then quarters, and so on, because most faults have nothing to do with the failure.
    size = max(1, strikes // 2)
    while size:
        for first in range(1, strikes + 1, size):
            part = set(range(first, min(first + size, strikes + 1)))
            smaller = without(config, part | set(config.skipped), config.events)
            if not part <= set(config.skipped) and still(smaller):
                config = smaller
        size //= 2
    return _shorter(config, still)


def _shorter(config: RunConfig, still: Callable[[RunConfig], bool]) -> RunConfig:
    low, high = 0, config.events
    while high - low > max(1, high // 100):
        middle = (low + high) // 2
        if still(without(config, config.skipped, middle)):
            high = middle
        else:
            low = middle
    return without(config, config.skipped, high)


def _strikes(config: RunConfig) -> int:
    """How many faults happen in this run."""
    world, chaos = build(config)
    with suppress(Exception):  # this run fails, or it would not be here
        world.kernel.run_events(config.events)
    return chaos.strikes
