"""A lock name on etcd and ZooKeeper is shared with the previous release, although its bookkeeping is removed."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator

import pytest

from incumbent.engines import registry
from incumbent.engines.api import Claimed
from tests.engines.etcd.service import serving
from tests.engines.zookeeper.service import service
from tests.releases.trees import PREVIOUS, released_env

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(240)]

HOLD = """
import asyncio, sys
import incumbent
from incumbent.recipes.lock import Lock

async def main():
    async with incumbent.connect(sys.argv[1], ttl=30, guardian=False) as cluster:
        async with Lock(cluster, "order").hold() as term:
            print(term.token)

asyncio.run(main())
"""
OTHER_NAMES = 70
"""Enough for a session to remove what it kept for the first name."""


@pytest.fixture(scope="module", params=["etcd", "zookeeper"])
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    directory = tmp_path_factory.mktemp(request.param)
    with serving(directory) if request.param == "etcd" else service(directory, 1) as running:
        yield running.url().rstrip("/")


async def test_tokens_rise_next_to_the_previous_release(server: str) -> None:
    url = f"{server}/shared"
    environment = released_env(PREVIOUS)
    tokens = list[int]()

    async def hold_with_the_old_release() -> None:
        command = [sys.executable, "-c", HOLD, url]
        tokens.append(int(await asyncio.to_thread(subprocess.check_output, command, env=environment)))

    await hold_with_the_old_release()
    engine = await registry.connect(f"{url}?timeout=30")
    try:
        session = await engine.open_session(600, "current")
        for others in (0, OTHER_NAMES):
            for group in ("lock/order", *(f"lock/{number}" for number in range(others))):
                member, answer = await engine.stand(session, group, "r", b"")
                assert isinstance(answer, Claimed)
                tokens.append(answer.token)
                await engine.leave(member)
            await hold_with_the_old_release()
    finally:
        await engine.close()
    assert tokens == sorted(set(tokens))
