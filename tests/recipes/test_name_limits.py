"""The error for a long name states the limit of the name that the user passed, without the recipe's prefix."""

import pytest

import incumbent
from incumbent.errors import InvalidInput
from incumbent.recipes import (
    CacheRing,
    LeaderValue,
    Lock,
    Membership,
    Partitions,
    Schedule,
    Semaphore,
    Sequence,
)

RECIPES = {
    "lock": (1019, Lock),
    "semaphore": (1008, lambda cluster, name: Semaphore(cluster, name, 128)),
    "schedule": (1015, lambda cluster, name: Schedule(cluster, name, every="1h")),
    "membership": (1013, Membership),
    "cache": (1013, lambda cluster, name: CacheRing(cluster, name, node="a", address="127.0.0.1:1")),
    "partitions": (1013, lambda cluster, name: Partitions(cluster, name, node="a", partitions=1)),
    "sequence": (1005, lambda cluster, name: Sequence(cluster, "e", name)),
    "value": (1008, lambda cluster, name: LeaderValue(cluster, "e", name)),
}


@pytest.mark.parametrize(("most", "make"), RECIPES.values(), ids=RECIPES)
async def test_the_stated_limit_is_the_real_one(tmp_path, most, make):
    async with incumbent.connect(f"local://{tmp_path}/e", guardian=False) as cluster:
        longest = make(cluster, "x" * most)
        if isinstance(longest, (Lock, Semaphore)):
            async with longest.hold():
                pass
        for size in (most + 1, 2000):
            with pytest.raises(InvalidInput, match=f"has {size} bytes.*at most {most} bytes"):
                make(cluster, "ü" + "x" * (size - 2))
