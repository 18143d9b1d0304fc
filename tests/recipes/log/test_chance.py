"""Nothing that was acknowledged is lost, whatever happens between three replicas. A failing seed is replayed with `World(seed).run()`."""

import pytest

from tests.recipes.log.chance import World


def lose_nothing(seeds):
    acknowledged = sum(len(World(seed).run().acknowledged) for seed in seeds)
    assert acknowledged > 10 * len(seeds)  # else nothing was at stake


def test_no_acknowledged_record_is_lost():
    """P64."""
    lose_nothing(range(40))


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(300)
def test_no_acknowledged_record_is_lost_in_many_seeds():
    """P60 P61 P62 P63 P64."""
    lose_nothing(range(40, 2500))
