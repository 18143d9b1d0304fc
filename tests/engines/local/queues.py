"""Steps that any release can run in a worker of `tests.releases.processes`, on one engine that stays open."""

import asyncio
import secrets
from pathlib import Path
from types import SimpleNamespace

from incumbent.engines.api import Claimed
from incumbent.engines.local import engine as engine_module
from tests.releases.processes import held

own = SimpleNamespace()


async def stand(engine, group="g"):
    session = await engine.open_session(600.0, secrets.token_hex(16))
    return await engine.stand(session, group, secrets.token_hex(16), b"")


async def until_first(engine, member, answer):
    """Wait as a lock does, with a new watch after each claim."""
    while not isinstance(answer, Claimed):
        watch = engine.watch(member.group, answer.cursor)
        try:
            await anext(watch)
        finally:
            await watch.aclose()
        answer = await engine.claim(member)
    return answer


async def connect(directory):
    engine_module.LOOK_EVERY_S = 3600.0  # a look would hide a missing wake-up
    own.engine = await engine_module.LocalEngine.open(Path(directory))
    held.push_async_callback(own.engine.close)


async def join_queue():
    own.member, answer = await stand(own.engine)
    own.waiting = asyncio.create_task(until_first(own.engine, own.member, answer))


async def become_first():
    return (await asyncio.wait_for(own.waiting, 30)).token


async def leave():
    await own.engine.leave(own.member)


async def join_group(group):
    await stand(own.engine, group)


async def count_members():
    return len((await own.engine.roster("g")).members)
