"""Uses many group names once each. It needs only the API of 0.1.0, so every release can run it."""

import secrets
from types import SimpleNamespace

from incumbent.engines import registry
from incumbent.engines.api import Claimed, Engine, Session
from tests.releases.processes import held

own = SimpleNamespace(engine=None, session=None)  # of this worker


async def new_session(engine: Engine) -> Session:
    return await engine.open_session(600.0, secrets.token_hex(16))


async def cycle(engine: Engine, session: Session, group: str) -> int:
    """Lead and leave. Returns the token."""
    member, answer = await engine.stand(session, group, secrets.token_hex(16), b"")
    assert isinstance(answer, Claimed)
    await engine.leave(member)
    return answer.token


async def cycle_in_worker(url: str, group: str) -> int:
    """All calls share one engine and session, which remember what they saw before."""
    if own.engine is None:
        own.engine = await registry.connect(url)
        held.push_async_callback(own.engine.close)
        own.session = await new_session(own.engine)
    return await cycle(own.engine, own.session, group)
