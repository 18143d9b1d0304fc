"""A holder that only renews on request, for a worker of any release."""

from incumbent.engines import registry
from incumbent.errors import EngineUnavailable
from tests.releases.processes import held

sessions = []


async def hold(url, group, ttl_s):
    engine = await registry.connect(url)
    held.push_async_callback(engine.close)
    session = await engine.open_session(ttl_s, "holder")
    await engine.claim(await engine.join(session, group, "holder", b""))
    sessions.append((engine, session))


async def renew():
    for engine, session in sessions:
        await engine.renew(session)


async def try_to_hold(url, group, ttl_s):
    """Returns why the engine is unavailable, or an empty text."""
    try:
        await hold(url, group, ttl_s)
    except EngineUnavailable as error:
        return str(error)
    return ""
