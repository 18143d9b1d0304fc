"""/ready fails while the engine rejects this process, and not during an outage."""

import asyncio

import pytest

from incumbent.errors import EngineUnavailable, NotAllowed
from incumbent.server.board import Board
from incumbent.server.terms import pages
from tests.leadership.lab import Lab, mend
from tests.sim.loop import simulate


@pytest.mark.parametrize(("error", "status"), [(NotAllowed, 503), (EngineUnavailable, 200)])
def test_ready_follows_the_credentials(error, status):
    async def fail(_):
        raise error("no")

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            ready = pages(Board(), cluster)["/ready"]
            async with cluster.election("e").campaign():
                assert ready("")[0] == 200
            engine.on_request = fail
            await asyncio.sleep(4)
            assert ready("")[0] == status
            assert "engine" in ready("")[2]
            mend(engine)
            await asyncio.sleep(20)
            assert ready("")[::2] == (200, "ok\n")

    simulate(story, seed=1)
