"""Calls that need the term, made after the engine shows the leader but before its term begins. In virtual time."""

import asyncio

import pytest

from incumbent.leadership.election import BEGIN_S_MAX
from incumbent.leadership.reasons import Reason
from incumbent.leadership.results import ResultCode
from tests.leadership.lab import cut, mend, until
from tests.leadership.team import team
from tests.sim.loop import simulate


async def has_effect(election, verb):
    if verb == "handover":
        return (await election.handover()).code is not ResultCode.NO_LEADER
    return await (election.resign() if verb == "resign" else election.proclaim("address"))


def delay(engine, method, delay_s):
    async def on_reply(called):
        if called == method:
            await asyncio.sleep(delay_s)

    engine.on_reply = on_reply


async def about_to_lead(t, slow, delay_s=0.3):
    """Return a candidate that `leader()` names, while the response to its call `slow` is late."""
    if slow != "stand":
        await t.add("former")
    engine, t.lab.engine = t.lab.engine(), lambda: engine
    if slow == "stand":
        delay(engine, slow, delay_s)
    election = await t.add("a")
    if slow != "stand":
        await asyncio.sleep(1)
        delay(engine, slow, delay_s)
        t.tasks["former"].cancel()
        await until(lambda: t.lab.members() == ["a"])
    assert (await election.leader()).candidate == "a"
    assert "a" not in t.leaders
    return election


each_verb = pytest.mark.parametrize("verb", ["resign", "handover", "proclaim"])


@each_verb
@pytest.mark.parametrize("slow", ["stand", "claim", "write_cells"])
def test_call_of_a_named_leader_waits_for_its_term(verb, slow):
    async def story(sim):
        async with team(sim) as t:
            election = await about_to_lead(t, slow)
            assert await has_effect(election, verb)
            assert t.terms[-1].candidate == "a"
            assert t.terms[-1].reason is (Reason.RESIGNED if verb == "resign" else None)
            if verb == "proclaim":
                assert (await election.leader()).value == b"address"

    simulate(story)


def test_operators_request_reaches_a_named_leader_whose_term_has_not_begun():
    async def story(sim):
        async with team(sim) as t:
            election = await about_to_lead(t, "claim")
            assert (await election.operations.resign()).code is ResultCode.DONE

    simulate(story)


@each_verb
@pytest.mark.parametrize("state", ["behind", "behind a namesake", "paused", "unreachable"])
def test_call_of_a_candidate_that_will_not_lead_does_not_wait(verb, state):
    async def story(sim):
        async with team(sim) as t:
            former = await t.add("a" if state == "behind a namesake" else "former")
            first_task = t.tasks[former.candidate]
            election = await t.add("a")
            await until(lambda: len(t.lab.members()) == 2)
            if state == "paused":
                await former.operations.pause()
                first_task.cancel()
            await asyncio.sleep(1)
            if state == "unreachable":
                cut(t.engines["a"])
            began_s = t.lab.now_s
            assert not await has_effect(election, verb)
            assert t.lab.now_s == began_s
            mend(t.engines["a"])
            first_task.cancel()

    simulate(story)


@each_verb
def test_call_gives_up_if_the_term_does_not_begin_in_time(verb):
    async def story(sim):
        async with team(sim) as t:
            election = await about_to_lead(t, "claim", 2 * BEGIN_S_MAX)
            began_s = t.lab.now_s
            assert not await has_effect(election, verb)
            assert t.lab.now_s - began_s == pytest.approx(BEGIN_S_MAX, abs=0.01)

    simulate(story)


@each_verb
def test_call_without_a_campaign_does_not_contact_the_engine(verb):
    async def story(sim):
        async with team(sim) as t, t.lab.connect(engine := t.lab.engine()) as cluster:
            await t.add("a")
            assert not await has_effect(cluster.election("e", candidate="a"), verb)
            assert not engine.calls

    simulate(story)
