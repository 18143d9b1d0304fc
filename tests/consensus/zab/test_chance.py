"""Whatever the order in which things happen, what ZAB promises holds: the walk by chance of tests/consensus/wandering.py."""

import pytest

from tests.consensus.wandering import Walk

SEEDS_PER_TEST = 10
STEPS = 4000


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 30, SEEDS_PER_TEST))
def test_nothing_promised_is_broken(first: int) -> None:
    """An epoch has one leader. Committed entries are on a quorum's disks and never change. A read sees what was committed before it.
    Each request ends once. After healing there is a leader, and all nodes have all entries."""
    for seed in range(first, first + SEEDS_PER_TEST):
        Walk(seed, STEPS, "zab").go()
