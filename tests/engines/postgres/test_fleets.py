"""Long queues on PostgreSQL, where clients end each other's sessions."""

import asyncio

import psycopg
import pytest

from incumbent.engines.postgres import queries
from incumbent.engines.postgres.engine import PostgresEngine
from incumbent.engines.postgres.settings import PostgresSettings
from tests.engines.fleet import fleet
from tests.engines.leading import opened
from tests.servers.pgbouncer import pgbouncer
from tests.servers.postgres import postgres

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server():
    with postgres(fsync="off") as server:
        yield server


class Clock:
    seconds = 0.0

    def now_ns(self):
        return round(self.seconds * 1e9)


async def queue_of(engine, size, ttl):
    sessions = [await engine.open_session(ttl, f"member {number}") for number in range(size)]
    return sessions, [await engine.join(session, "g", "r", b"") for session in sessions]


async def test_a_distant_member_has_the_queue_read_when_its_predecessor_misses_a_renewal(url, engine):
    sessions, members = await queue_of(engine, 40, 60)
    waiter = await PostgresEngine.open(PostgresSettings.parse(url), clock=(clock := Clock()))
    try:
        answer = await waiter.claim(members[-1])
        assert (answer.is_distant, answer.retry_after) == (True, 30)
        assert len(waiter._observed) == 2 * queries.AHEAD_MAX
        await engine.renew(sessions[-2])
        clock.seconds += 30
        assert (await waiter.claim(members[-1])).is_distant
        clock.seconds += 30
        assert not (await waiter.claim(members[-1])).is_distant
    finally:
        await waiter.close()


@pytest.mark.timing
async def test_a_distant_waiter_leads_within_two_ttls_when_all_others_die(url):
    async with fleet() as workers:
        async with opened(url) as engine:
            sessions = [await engine.open_session(3, f"member {number}") for number in range(60)]
            for session in sessions:
                await engine.join(session, "e", "r", b"")
            workers.start((await workers.connect(url)).election("e").campaign)
            for _ in range(5):
                await asyncio.gather(asyncio.sleep(1), *map(engine.renew, sessions))
        assert not workers.terms
        await workers.until(lambda: workers.terms, within_s=2 * 3 + 0.5)


async def test_behind_a_pool_distant_waiters_poll_rarely_and_still_lead_in_order(server, monkeypatch):
    def place(*arguments, query=queries.place):
        polls.append(arguments)
        return query(*arguments)

    polls = []
    monkeypatch.setattr(queries, "place", place)
    with pgbouncer(server) as pool:
        async with fleet() as workers:
            for _ in range(40):
                await workers.add(pool.url, "pooled", ttl=600)
            polls.clear()
            began_s = asyncio.get_running_loop().time()
            await asyncio.sleep(2)
            last = sum(cursor == max(each for _, each in polls) for _, cursor in polls)
            assert last <= 1 + (asyncio.get_running_loop().time() - began_s)  # instead of 4 a second
            for _ in range(15):
                await workers.hand_over()
    assert [term.candidate for term in workers.terms] == [str(number) for number in range(16)]


async def test_ending_silent_sessions_does_not_wait_for_one_that_was_renewed(url, engine):
    (_, renewed, _), members = await queue_of(engine, 3, 60)
    waiter = await PostgresEngine.open(settings := PostgresSettings.parse(url), clock=(clock := Clock()))
    try:
        await waiter.claim(members[-1])
        await engine.renew(renewed)
        clock.seconds += 61
        async with await psycopg.AsyncConnection.connect(url.partition("?")[0]) as other:
            lock = f'SELECT FROM "{settings.schema}".session WHERE id = %s FOR UPDATE'
            assert (await other.execute(lock, [engine._session_id(renewed.ref)])).rowcount == 1
            await asyncio.wait_for(waiter.claim(members[-1]), 2)
        assert [entry.id for entry in (await engine.roster("g")).members] == [each.id for each in members[1:]]
    finally:
        await waiter.close()
