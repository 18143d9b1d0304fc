"""The previous release respects the lease that a session gets after an outage."""

import pytest

from incumbent.engines.local.engine import LocalEngine
from incumbent.errors import EngineUnavailable
from tests.engines.local import queues
from tests.engines.local.test_clocks import age_sessions
from tests.engines.topologies.local import LocalDirectory
from tests.releases.processes import worker
from tests.releases.trees import PREVIOUS, released_env

TTL_S = 60
"""Shorter than the machine's uptime, which limits how long an outage can have lasted."""


@pytest.mark.long
async def test_the_previous_release_expires_an_extended_session_only_after_its_new_lease(
    tmp_path, close_later
):
    directory = LocalDirectory(tmp_path)
    engine = close_later(await LocalEngine.open(directory.path, busy_timeout_s=0))
    async with worker(released_env(PREVIOUS)) as old:
        await old(queues.connect, str(directory.path))
        await engine.join(await engine.open_session(TTL_S, "session"), "g", "member", b"")
        age_sessions(directory.path, TTL_S)
        with directory.delaying_writes(), pytest.raises(EngineUnavailable):
            await engine.roster("g")
        await engine.roster("g")
        assert await old(queues.count_members) == 1
        age_sessions(directory.path, TTL_S)
        assert await old(queues.count_members) == 0
