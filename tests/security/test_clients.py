"""What a client with a login can and cannot do: SECURITY.md names these tests."""

import asyncio
import secrets
from pathlib import Path

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.errors import LeadershipLost, NotAllowed
from tests.servers.every import EVERY
from tests.servers.postgres import postgres

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("engine", EVERY)
def test_whoever_may_take_part_can_end_any_term(engine: str, tmp_path: Path) -> None:
    """By force, too. The leader hears of it, and what it writes later has a lower token than its successor's."""

    async def evict(url: str) -> None:
        async with incumbent.connect(url) as one, incumbent.connect(url) as other:
            token = 0
            with pytest.raises(LeadershipLost):
                async with one.election("e", candidate="a").campaign() as term:
                    token = term.token
                    assert (await other.election("e").operations.evict("a", force=True)).ok
                    await asyncio.sleep(30)
            async with other.election("e").campaign() as next_term:
                assert next_term.token > token

    with EVERY[engine](tmp_path) as url:
        asyncio.run(evict(url))


async def test_a_role_of_postgresql_without_rights_neither_leads_nor_looks() -> None:
    with postgres() as server:
        url = server.url()
        engine = await registry.connect(url)
        session = await engine.open_session(60.0, secrets.token_hex(16))
        await engine.join(session, "e", "r", b"")
        server.ask("CREATE ROLE stranger LOGIN")
        theirs = url.replace("postgres@", "stranger@", 1)
        assert theirs != url
        with pytest.raises(NotAllowed):
            stranger = await registry.connect(theirs)
            await stranger.roster("e")
        await engine.close()
