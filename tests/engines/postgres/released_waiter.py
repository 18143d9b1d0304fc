"""The steps of a waiter in the group `g`, for a worker that runs any release."""

import asyncio
from contextlib import aclosing
from types import SimpleNamespace

from incumbent.engines import registry
from incumbent.engines.api import Session
from tests.engines.lock_names import new_session
from tests.releases.processes import held

own = SimpleNamespace()


async def stand(url):
    own.engine = await registry.connect(url)
    held.push_async_callback(own.engine.close)
    own.member, _ = await own.engine.stand(await new_session(own.engine), "g", "r", b"")
    return own.member.id, own.member.revision


async def look(ref):
    """Clean up after that session, and return the number of members and the groups."""
    groups = ["g"]
    if hasattr(own.engine, "leave_others"):
        await own.engine.leave_others(Session(bytes.fromhex(ref), 600), ["g"])
    if hasattr(own.engine, "list_groups"):
        await own.engine._sweeper.sweep()
        groups = [group.name async for page in own.engine.list_groups() for group in page]
    return len((await own.engine.roster("g")).members), groups


async def watch():
    async def woken(cursor):
        async with aclosing(own.engine.watch("g", cursor)) as changes:
            await anext(changes)

    own.woken = asyncio.create_task(woken((await own.engine.claim(own.member)).cursor))
    await asyncio.sleep(0.3)  # otherwise its first look may find the change


async def until_woken():
    await asyncio.wait_for(own.woken, 8)  # it looks by itself after 10 s


async def leave():
    await own.engine.leave(own.member)
