"""Steps with the marks of waiters and of overdue sessions, for a worker of any release since 0.6.0."""

import asyncio
import secrets
from contextlib import aclosing

from incumbent.engines import registry
from incumbent.engines.api import Claimed
from tests.releases.processes import WAIT_S, held

places = {}
"""By name: the engine, the member, and the response to its last claim."""


async def _stand(engine, group, ttl_s):
    session = await engine.open_session(ttl_s, secrets.token_hex(16))
    return await engine.stand(session, group, secrets.token_hex(16), b"")


async def join(url, group, name):
    """Join with a new session, which is never renewed."""
    engine = await registry.connect(url)
    held.push_async_callback(engine.close)
    member, response = await _stand(engine, group, 60)
    places[name] = (engine, member, response)


async def leave(name):
    engine, member, _ = places[name]
    await engine.leave(member)


async def skip_first(name):
    """Try to skip the first member of the group that `name` has joined."""
    engine, member, _ = places[name]
    first = (await engine.roster(member.group)).members[0]
    return await engine.skip(member.group, first.id, first.order)


async def until_first(name):
    engine, member, response = places[name]
    async with asyncio.timeout(WAIT_S):
        while not isinstance(response, Claimed):
            async with aclosing(engine.watch(member.group, response.cursor)) as watch:
                await anext(watch)
            response = await engine.claim(member)


async def abandon(url, group, ttl_s):
    """Lead, and disconnect without ending the session."""
    engine = await registry.connect(url)
    try:
        await _stand(engine, group, ttl_s)
    finally:
        await engine.close()


async def is_held(url, group):
    """For a new client that lives for much less than the TTL."""
    engine = await registry.connect(url)
    try:
        await engine.roster(group)
        await asyncio.sleep(0.1)
        return bool((await engine.roster(group)).members)
    finally:
        await engine.close()
