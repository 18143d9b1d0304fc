"""A member rejoins after its engine has rejected new sessions for a while."""

import asyncio

import pytest

from incumbent.errors import IncarnationChanged, NotAllowed, SessionGone
from incumbent.recipes import Membership
from tests.leadership.lab import TTL_S, Lab, mend
from tests.sim.loop import simulate

pytestmark = pytest.mark.parametrize("error", [IncarnationChanged, NotAllowed])


def test_a_member_rejoins_once_new_sessions_are_accepted_again(error, caplog):
    async def reject_sessions(method):
        if method == "open_session":
            raise error("an operator is needed")

    async def scenario(sim):
        async with Lab(sim).connect() as cluster:
            membership = Membership(cluster, "m")
            async with membership.join():
                cluster.engine.on_request = reject_sessions
                cluster.engine.fail_next("renew", SessionGone("lost"))
                await asyncio.sleep(3 * TTL_S)
                assert await membership.members() == ()
                mend(cluster.engine)
                await asyncio.sleep(3 * TTL_S)
                assert len(await membership.members()) == 1

    simulate(scenario, seed=1)
    assert "cannot join again" in caplog.text
    assert ("engine bump" in caplog.text) == (error is IncarnationChanged)


def test_the_first_join_raises_if_its_session_is_rejected(error):
    async def scenario(sim):
        async with Lab(sim).connect() as cluster:
            cluster.engine.fail_next("open_session", error("an operator is needed"))
            with pytest.raises(error):
                async with Membership(cluster, "m").join():
                    pass

    simulate(scenario, seed=1)
