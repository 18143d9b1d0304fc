"""Candidates that are far back in a long queue, in virtual time."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from incumbent import Preference
from incumbent.engines.api import Waiting
from incumbent.errors import EngineUnavailable
from incumbent.leadership.operations import OBEY_S
from tests.engines.stranger import StrangerEngine
from tests.leadership.lab import cut, mend, until
from tests.leadership.team import team
from tests.sim.loop import simulate

pytestmark = pytest.mark.slow

SIZE = 12


class DistanceEngine(StrangerEngine):
    """Its watches wake at every change, so it may report distant members."""

    async def claim(self, member, cell=None):
        answer = await super().claim(member, cell)
        if isinstance(answer, Waiting):
            return replace(answer, is_distant=answer.behind != self.store.groups["e"].members[0].id)
        return answer


def now_s():
    return asyncio.get_running_loop().time()


def with_long_queue(story):
    async def run(sim):
        async with team(sim) as t:
            t.lab.store.announces_expiry = False  # so that candidates have to claim regularly
            t.lab.engine = lambda: DistanceEngine(t.lab.store)
            for number in range(SIZE):
                await t.add(f"n{number}", Preference(eligible=lambda: True) if number % 2 else None)
            await asyncio.sleep(1)
            await story(t)

    simulate(run)


def test_a_distant_candidate_reads_no_queue_after_timeouts_changes_or_a_lost_watch():
    async def story(t):
        for engine in t.engines.values():
            engine.calls.clear()
        await asyncio.sleep(100)
        await t.elections["n0"].proclaim(b"a change")
        t.lab.store.lose_watches()
        await asyncio.sleep(100)
        assert [name for name, engine in t.engines.items() if "roster" in engine.calls] == ["n0", "n1"]
        assert all("claim" in engine.calls for engine in t.engines.values())

    with_long_queue(story)


def test_a_candidate_that_becomes_first_without_being_second_sees_a_later_priority():
    async def story(t):
        cut(t.engines["n1"], "claim")  # or it would yield
        await t.add("preferred", Preference(priority=1))
        await asyncio.sleep(1)
        for member in t.lab.store.groups["e"].members[:2]:
            t.lab.store.end_session(member.session)
        await until(lambda: len(t.leaders) > 1)
        assert t.leaders == ["n0", "preferred"]

    with_long_queue(story)


@pytest.mark.parametrize("verb", ["handover", "anoint"])
def test_a_named_successor_takes_over_although_the_yields_outlast_the_timeout(verb):
    async def story(t):
        async def leave_slowly(method):
            await asyncio.sleep(2.5 if method == "leave" else 0)

        for engine in t.engines.values():
            engine.on_request = leave_slowly
        operations, last, began_s = t.elections["n0"].operations, f"n{SIZE - 1}", now_s()
        if verb == "anoint":
            assert (await operations.anoint(last)).ok
        else:
            assert (await operations.handover(to=last, warm_s=3, drain_s=0)).ok
        assert now_s() - began_s > 3 + OBEY_S
        await until(lambda: t.leaders == ["n0", last])

    with_long_queue(story)


def test_a_handover_fails_in_time_if_a_candidate_in_between_never_yields():
    async def story(t):
        cut(t.engines["n5"], "claim")
        began_s = now_s()
        assert (await t.elections["n0"].handover(f"n{SIZE - 1}", warm_s=2)).code == "not_ready"
        assert now_s() - began_s < 3

    with_long_queue(story)


def test_distant_candidates_send_only_renewals_during_an_outage_and_then_return():
    async def story(t):
        async def refuse(name, method):
            sent.append((name, method))
            raise EngineUnavailable("cut off")

        sent = []
        for name in names[2:]:
            t.engines[name].on_request = partial(refuse, name)
        t.lab.store.lose_watches()
        await asyncio.sleep(2)
        assert sorted(name for name, method in sent if method != "renew") == sorted(
            names[2:]
        )  # one claim each
        for name in names[2:]:
            mend(t.engines[name])
            t.engines[name].calls.clear()
        await asyncio.sleep(2)
        assert all(t.engines[name].calls[0] == "renew" for name in names[2:])
        assert all("claim" in t.engines[name].calls for name in names[2:])

    names = [f"n{number}" for number in range(SIZE)]
    with_long_queue(story)
