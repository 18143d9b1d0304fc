"""A session ends once nothing has used it for a while, in virtual time."""

import asyncio
from contextlib import suppress

import pytest

from incumbent import LeadershipLost
from incumbent.leadership.core.pool import UNUSED_S_MAX
from incumbent.recipes import Lock, Membership
from tests.leadership.lab import Lab, until
from tests.sim.loop import simulate


async def take(cluster, timeout=None):
    async with Lock(cluster, "a").hold(timeout) as term:
        return term.token


def test_a_session_serves_locks_in_quick_succession_and_ends_after_the_last():
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(engine := lab.engine()) as cluster:
            for _ in range(5):
                token = await take(cluster)
                await asyncio.sleep(UNUSED_S_MAX - 1)
            assert engine.calls.count("open_session") == 1
            await until(lambda: not lab.store.sessions, within_s=10)
            await asyncio.sleep(1)
            engine.calls.clear()
            await asyncio.sleep(3600)
            assert engine.calls == []
            assert await take(cluster) > token

    simulate(story)


@pytest.mark.parametrize("delay_s", [0, 0.5, 1.5])
def test_a_lock_that_is_taken_while_its_session_ends_is_kept(delay_s):
    async def story(sim):
        async def delay(method):
            if method == "end_session":
                await asyncio.sleep(1)

        lab = Lab(sim)
        async with lab.connect(engine := lab.engine()) as cluster:
            engine.on_request = delay
            await take(cluster)
            await until(lambda: "end_session" in engine.calls)
            await asyncio.sleep(delay_s)
            async with Lock(cluster, "a").hold() as term:
                await asyncio.sleep(3 * UNUSED_S_MAX)
                assert term.is_valid
            await until(lambda: not lab.store.sessions)

    simulate(story)


def test_a_session_stays_for_a_waiter_a_member_and_work_that_outlasts_its_term():
    async def story(sim):
        async def hang(election):
            with suppress(LeadershipLost):
                async with election.campaign():
                    while not done.is_set():
                        with suppress(asyncio.CancelledError):
                            await done.wait()

        async def wait(election):
            async with election.campaign():
                assert done.is_set()

        lab, done = Lab(sim), asyncio.Event()
        async with lab.connect() as one, lab.connect() as two, lab.connect() as three:
            tasks = [asyncio.create_task(hang(one.election("e", candidate="one")))]
            await asyncio.sleep(1)
            tasks.append(asyncio.create_task(two.election("e").operations.drain("one")))
            tasks.append(asyncio.create_task(wait(two.election("e"))))
            async with Membership(three, "m").join():
                await until(lambda: len(lab.store.sessions) == 3)
                sessions = set(lab.store.sessions)
                await asyncio.sleep(5 * UNUSED_S_MAX)
                assert set(lab.store.sessions) == sessions
            done.set()
            await asyncio.gather(*tasks)

    simulate(story)


def test_a_process_remembers_its_tokens_after_its_session_has_ended(caplog):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster:
            for _ in range(10):
                await take(cluster)
            await until(lambda: not lab.store.sessions)
            lab.store.groups.clear()
            lab.store.revision = 0
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(1):
                    await take(cluster)

    simulate(story)
    assert "restored from a backup" in caplog.text
