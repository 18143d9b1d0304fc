"""The seed of the fault-injection tests. `make torture` uses a new one for each run instead."""

import os

import pytest

SEED = 2507


@pytest.fixture
def seed(request):
    """Fixed, unless INCUMBENT_TEST_SEED is set. pytest shows the printed command when the test fails."""
    seed = int(os.environ.get("INCUMBENT_TEST_SEED", getattr(request, "param", SEED)))
    print(
        f"To inject the same faults again: INCUMBENT_TEST_SEED={seed} .venv/bin/pytest '{request.node.nodeid}'"
    )
    return seed
