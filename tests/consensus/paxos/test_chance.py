"""Random walks of a Multi-Paxos cluster find nothing. `python -m tests.consensus.paxos.chance FIRST COUNT` walks more."""

import pytest

from incumbent.consensus.paxos.notes import PaxosNote
from tests.consensus.paxos.chance import Walk, run


@pytest.mark.parametrize("first", range(0, 40, 10))
@pytest.mark.slow
def test_nothing_that_chance_does_breaks_the_cluster(first: int) -> None:
    total = run(first, 10)
    assert total["chosen"] > 100


@pytest.mark.slow
@pytest.mark.parametrize("changes", [False, True])
@pytest.mark.long
def test_many_more_walks_break_nothing(*, changes: bool) -> None:
    assert run(1000, 150, changes=changes)["leaders"] > 300


@pytest.mark.slow
def test_every_reason_is_given_by_some_walk() -> None:
    """A note that no walk emits would be a branch that nothing tests."""
    missing = set(PaxosNote)
    for seed in range(300):
        walk = Walk(seed)
        walk.go()
        missing -= walk.notes
        if not missing:
            return
    assert not missing
