"""The MySQL engine with real processes: holders and the server are killed, paused and partitioned."""

import asyncio
import time

import pytest

from tests.engines import holders
from tests.engines.candidate_process import ELECTION
from tests.engines.candidates import candidates
from tests.engines.leading import opened
from tests.servers.cable import cable
from tests.servers.mysql import mysql

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]
TTL_S = 3.0


@pytest.fixture(scope="module")
def server():
    with mysql() as server:
        yield server


def has_members(url):
    async def count():
        async with opened(url) as engine:
            return len((await engine.roster(ELECTION)).members)

    return lambda members: asyncio.run(count()) == members


def test_a_killed_holder_with_a_guardian_is_replaced_before_its_ttl(tmp_path, url):
    holders.killed_and_guarded(tmp_path, url, has_members(url))


@pytest.mark.long
def test_a_killed_holder_is_replaced(standing, url):
    holders.killed(standing, url, has_members(url))


@pytest.mark.long
def test_a_paused_holder_is_replaced_and_acts_no_more(standing, url):
    holders.stopped(standing, url)


@pytest.mark.long
@pytest.mark.parametrize("story", [holders.server_killed, holders.server_stopped])
def test_the_server_is_gone_for_longer_than_the_ttl(story, standing):
    with mysql() as server:
        story(standing, server, server.url())


@pytest.mark.long
def test_a_restart_within_the_ttl_costs_no_term(tmp_path, server, url):
    with candidates(tmp_path, holders.LONG_S) as standing:
        for name in "ab":
            standing.start(name, url)
        standing.until_elected(1)
        standing.until(lambda: has_members(url)(2), "the other does not campaign")
        server.kill()
        server.start()
        time.sleep(holders.LONG_S / 3)
        standing.until_renewed()
        assert len(standing.elected()) == 1
        standing.check()


@pytest.mark.long
def test_a_partitioned_holder_stops_in_time(standing):
    with cable() as wire, mysql(bind_address=f"127.0.0.1,{wire.outside}") as server:
        holders.cut_off(standing, server.url(), has_members(server.url()))
