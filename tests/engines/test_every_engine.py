"""What every built-in engine does beyond the conformance suite."""

import asyncio
import gc
import secrets
import weakref
from contextlib import aclosing
from contextvars import ContextVar

import pytest

from incumbent.engines.api import Claimed
from tests.engines.leading import opened
from tests.servers.every import EVERY

pytestmark = pytest.mark.slow

TTL_S = 9  # the longest that ZooKeeper's test server grants
CALLERS = 8
RELEASE_S = 5

request_state = ContextVar("request_state")


class RequestState:
    pass


@pytest.fixture(scope="module", params=EVERY)
def url(request, tmp_path_factory):
    with EVERY[request.param](tmp_path_factory.mktemp(request.param)) as url:
        yield url


def unique():
    return secrets.token_hex(16)


@pytest.mark.parametrize("has_successor", [False, True])
async def test_leave_returns_false_only_if_the_member_was_gone(url, engine, has_successor):
    async with opened(url) as other:
        session, group = await engine.open_session(TTL_S, unique()), unique()
        member, _ = await engine.stand(session, group, unique(), b"")
        assert await engine.leave(member) is True
        assert await engine.leave(member) is False

        member, _ = await engine.stand(session, group, unique(), b"")
        assert await other.remove(group, member.id, member.revision)
        if has_successor:
            _, claim = await other.stand(await other.open_session(TTL_S, unique()), group, unique(), b"")
            assert isinstance(claim, Claimed)
        assert await engine.leave(member) is False


async def test_an_open_engine_releases_the_context_of_a_finished_caller(engine):
    async def use(session, group):
        member = await engine.join(session, group, unique(), b"")
        await engine.claim(member, "control")
        await engine.read_cell(group, "control")
        async with aclosing(engine.watch(group, (await engine.roster(group)).cursor)) as wakeups:
            await asyncio.gather(anext(wakeups), engine.update(member, b"new"))
        await engine.leave(member)

    async def caller():
        request_state.set(RequestState())
        session = await engine.open_session(TTL_S, unique())
        await engine.renew(session)
        await asyncio.gather(*(use(session, unique()) for _ in range(CALLERS)))
        return weakref.ref(request_state.get())

    state = await asyncio.create_task(caller())
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + RELEASE_S
    while state() is not None and loop.time() < deadline_s:
        # asyncio keeps cancelled timers, with their contexts, until they are due or there are many of them.
        for _ in range(200):
            loop.call_later(60, int).cancel()
        await asyncio.sleep(0.2)
        gc.collect()
    assert state() is None
