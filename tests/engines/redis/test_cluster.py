"""The Redis engine on a cluster of three nodes whose slot moves."""

import asyncio
import secrets
from collections.abc import Iterator

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.api import Waiting
from incumbent.engines.reference import Reference
from incumbent.errors import EngineUnavailable, MemberGone, OutcomeUnknown
from tests.closing import CloseLater
from tests.engines.leading import lead, opened, until_reached
from tests.servers.rediscluster import RedisCluster, redis_cluster

pytestmark = pytest.mark.slow
TTL_S = 1.5
META = "{incumbent}meta"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisCluster]:
    with redis_cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


async def test_a_node_that_sends_us_elsewhere_is_obeyed(
    cluster: RedisCluster, close_later: CloseLater
) -> None:
    """All keys of a namespace are in one slot, and its node is found."""
    async with opened(cluster.url("c")) as engine:
        session, claimed = await lead(engine)
        await engine.renew(session)
        guardian = close_later(registry.ender("redis"))
        assert await guardian.end(session.ref) is True
        await guardian.close()
        with pytest.raises(MemberGone):
            await engine.claim(claimed.member)


async def test_leaders_lead_on_while_the_slot_moves_and_candidates_wait(cluster: RedisCluster) -> None:
    """In each stage of the move for longer than a TTL."""
    url = f"{cluster.url()}?timeout=1&accept=advisory"
    terms = asyncio.Queue[incumbent.Term]()

    async def stand(connected: incumbent.Cluster) -> None:
        async with connected.election("e", fenced=True).campaign() as term:
            terms.put_nowait(term)
            await asyncio.Event().wait()

    async with (
        incumbent.connect(url, ttl=TTL_S, guardian=False) as one,
        incumbent.connect(url, ttl=TTL_S, guardian=False) as two,
        opened(url) as newcomer,
        asyncio.timeout(60),
    ):
        leading = asyncio.create_task(stand(one))
        term = await terms.get()
        waiting = asyncio.create_task(stand(two))
        await asyncio.sleep(0.3)
        slot = cluster.begin_move(META, "a", "b")
        await asyncio.sleep(1.2 * TTL_S)
        term.check()
        with pytest.raises((EngineUnavailable, OutcomeUnknown)):
            await newcomer.open_session(60.0, secrets.token_hex(16))
        cluster.move_keys(cluster.keys(slot, "a"), "a", "b")
        await asyncio.sleep(1.2 * TTL_S)
        term.check()
        cluster.end_move(slot, "b")
        await until_reached(lambda: newcomer.open_session(60.0, secrets.token_hex(16)))
        term.check()
        assert not waiting.done()
        leading.cancel()
        after = await terms.get()
        assert after.token > term.token
        waiting.cancel()
        await asyncio.gather(leading, waiting, return_exceptions=True)


async def test_a_leader_whose_key_has_not_arrived_is_no_dead_one(cluster: RedisCluster) -> None:
    """Where the slot goes to, its session is missing: whoever claimed there would be a second leader."""
    async with opened(f"{cluster.url()}?namespace=half&timeout=1") as engine:
        session, _ = await lead(engine)
        heir = await engine.open_session(60.0, secrets.token_hex(16))
        member, answer = await engine.stand(heir, "g", "r", b"")
        assert isinstance(answer, Waiting)
        slot = cluster.begin_move("{half}meta", "a", "b")
        late = f"{{half}}s:{Reference.from_bytes(session.ref, 'redis').session.hex()}"
        cluster.move_keys([key for key in cluster.keys(slot, "a") if key != late], "a", "b")
        await engine.renew(heir)
        for ask in (lambda: engine.claim(member), lambda: engine.roster("g"), lambda: engine.renew(session)):
            with pytest.raises(EngineUnavailable):
                await ask()
        cluster.move_keys([late], "a", "b")
        await engine.renew(session)
        cluster.end_move(slot, "b")
        assert isinstance(await until_reached(lambda: engine.claim(member)), Waiting)
