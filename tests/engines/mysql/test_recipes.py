"""The recipes, the data systems and the dashboard work on MySQL."""

import subprocess
import sys
from contextlib import AsyncExitStack

import pytest

import incumbent
import incumbent.blocking
from tests.dashboard.processes import served, viewing
from tests.recipes.test_recipes_on_voters import (  # noqa: F401 - they run again with this module's `clusters`
    test_a_lock_goes_from_one_to_the_next,
    test_each_tick_is_started_once,
    test_members_know_each_other,
    test_two_slots_serve_three,
)
from tests.servers.mysql import mysql

pytestmark = [pytest.mark.long, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def server():
    with mysql() as server:
        yield server


@pytest.fixture
async def clusters(url):
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(incumbent.connect(url, ttl=30)) for _ in range(3)]


@pytest.mark.parametrize("system", ["partitions", "ring", "standby"])
def test_a_data_system_survives_its_demo(system, url):
    command = [sys.executable, "-m", "incumbent", "demo", system, "--url", url, "--rounds", "1"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_dashboard_shows_a_new_leader(url):
    with incumbent.blocking.connect(url, ttl=30) as cluster:
        assert cluster.election("job").leader() is None
        with served("dashboard", url) as dashboard, viewing(dashboard.url) as viewer:
            viewer.until_live()
            with cluster.election("job", candidate="the-leader").campaign():
                viewer.until(lambda _: b"the-leader" in viewer.received)
