"""Every story of leadership on every engine: a directory, and three real voters."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest
import pytest_asyncio

from incumbent.engines import registry
from incumbent.engines.api import Engine
from incumbent.engines.local.engine import LocalEngine
from tests.engines.cluster.service import ClusterService, steady_cluster
from tests.engines.leadership_stories import (
    STORIES,
    Story,
    check_a_blocked_loop_within_the_margin_loses_nothing,
    perform,
)
from tests.voter.cluster import Cluster
from tests.voter.processes import processes

pytestmark = [pytest.mark.slow, pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def cluster(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Cluster]:
    async with steady_cluster(tmp_path_factory.mktemp("voters")) as running:
        yield running


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
@pytest.mark.timing
async def test_on_a_directory(story: Story, tmp_path: Path) -> None:
    async def client() -> Engine:
        return await LocalEngine.open(tmp_path / "engine")

    await perform(story, client)


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
@pytest.mark.timing
async def test_on_three_voters(story: Story, cluster: Cluster, tmp_path: Path) -> None:
    if story is not check_a_blocked_loop_within_the_margin_loses_nothing:
        await perform(story, ClusterService(cluster).client)
        return
    # Voters on this loop would be blocked too, and would then hold an election instead of confirming the renewal.
    with processes(tmp_path, "abc") as voters:
        await asyncio.to_thread(voters.form, *"abc")
        await perform(story, partial(registry.connect, f"cluster://{voters.endpoint('a')}"))
