"""A candidate that is far back in the queue claims without listing it."""

import asyncio
from unittest.mock import Mock

import pytest

from incumbent.engines.api import Claimed
from incumbent.engines.zookeeper import operator, wire
from incumbent.errors import IncarnationChanged, MemberGone
from tests.engines.fleet import fleet, roomy_server
from tests.engines.zookeeper.test_engine import engine_at
from tests.servers.zookeeper import zookeeper

pytestmark = pytest.mark.slow

TTL_S = 600.0


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with roomy_server("zookeeper", tmp_path_factory.mktemp("zookeeper")) as url:
        yield url


async def three_members(engine, group):
    """Also returns the answer for the last one. The engine remembers its place for as long as that is kept."""
    members = []
    for name in "abc":
        member, answer = await engine.stand(await engine.open_session(TTL_S, name), group, name, b"")
        members.append(member)
    assert answer.is_distant
    return members, answer


async def test_routine_claims_of_a_long_queue_list_it_only_for_the_front(url, monkeypatch):
    monkeypatch.setattr("incumbent.leadership.campaign.queue_wait.CLAIM_AGAIN_S", 0.2)
    # Waiters also read the queue to find dead members. Keep those reads out of the count.
    monkeypatch.setattr("incumbent.leadership.campaign.queue_wait.STALL_S", 0)
    monkeypatch.setattr("incumbent.leadership.campaign.election_wait.LOOK_S_EACH", TTL_S)
    monkeypatch.setattr("incumbent.leadership.campaign.election_wait.UNWATCHED_S", 0)
    async with fleet() as workers:
        for _ in range(20):
            await workers.add(url, "routine", ttl=TTL_S)
        await workers.hand_over()
        monkeypatch.setattr(wire, "children", listings := Mock(wraps=wire.children))
        enough = workers.counts["claims"] + 200
        while workers.counts["claims"] < enough:
            await asyncio.sleep(0.05)
        assert 0 < listings.call_count < 50


@pytest.mark.parametrize("leaving", [0, 1])
async def test_a_distant_claim_notices_that_either_member_in_front_has_left(url, leaving):
    async with engine_at(url) as engine:
        (*ahead, mine), kept = await three_members(engine, f"leaving-{leaving}")
        assert await engine.claim(mine) == kept
        await engine.leave(ahead.pop(leaving))
        second = await engine.claim(mine)
        assert (second.behind, second.is_distant) == (ahead[0].id, False)
        await engine.leave(ahead[0])
        assert isinstance(await engine.claim(mine), Claimed)


async def test_a_distant_claim_notices_a_bump_and_its_own_removal(url):
    async with engine_at(url) as engine:
        (*_, mine), _kept = await three_members(engine, "bumped")
        await operator.bump(url)
        with pytest.raises(IncarnationChanged):
            await engine.claim(mine)
        await engine.remove(mine.group, mine.id, mine.revision)
        with pytest.raises(MemberGone):
            await engine.claim(mine)


async def test_a_long_queue_keeps_its_order_through_a_restart(tmp_path):
    with zookeeper(tmp_path, 1, "maxSessionTimeout=3601000") as server:
        async with fleet() as workers:
            for _ in range(12):
                await workers.add(f"zookeeper://{server.hosts}", "restarted", lock=False, ttl=TTL_S)
            await asyncio.to_thread(server.restart)
            for _ in range(11):
                await workers.hand_over()
            assert [int(term.candidate) for term in workers.terms] == list(range(12))
            assert not workers.counts["lost"]
