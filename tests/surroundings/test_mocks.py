"""An application's test that patches `asyncio.sleep` or `threading.Thread` doesn't reach the library."""

import pytest

from tests.engines import programs
from tests.servers.every import EVERY

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(120)]

# The library is first imported during the patch, as in a test that imports its subject.
PATCHED = """
import asyncio, sys, time
from unittest import mock

async def rows(client):
    async with client.lock("stream").hold(timeout=20):
        await asyncio.sleep(60)
        pause = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_later(1.5, pause.set_result, None)  # the term's monitor starts meanwhile
        await pause
        yield "row"

async def read(client):
    return [row async for row in rows(client)]

with mock.patch("asyncio.sleep", new_callable=mock.AsyncMock) as sleep, mock.patch("threading.Thread") as thread:
    import incumbent
    with incumbent.Client(sys.argv[1], ttl=8) as client:
        client.election("e").run(bool, standby=lambda stop: stop.wait())
        print(asyncio.run(read(client)), sleep.await_count, thread.call_count)
"""


@pytest.mark.parametrize("engine", EVERY)
def test_the_mocks_count_only_the_applications_calls(engine, tmp_path):
    with EVERY[engine](tmp_path) as url:
        assert programs.run(PATCHED, url, within_s=60) == (0, "['row'] 1 0\n")
