"""`Operations.handover` and `Operations.anoint` succeed only once the successor has begun. In virtual time."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from incumbent.errors import EngineUnavailable
from incumbent.leadership.campaign import handover
from incumbent.leadership.campaign.handover import HandoverProcedure
from incumbent.leadership.operations import OBEY_S
from incumbent.leadership.results import ResultCode
from incumbent.leadership.watch import wait_until
from incumbent.recipes import Lock
from tests.leadership.lab import TTL_S, cut, until
from tests.leadership.test_operations import play


def stops_after(delay_s):
    async def work(_):
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(delay_s)

    return work


def move(operations, verb, to):
    if verb == "anoint":
        return operations.anoint(to)
    return operations.handover(to=None if verb == "handover to any" else to, warm_s=5, drain_s=1)


each_verb = pytest.mark.parametrize("verb", ["anoint", "handover", "handover to any"])


@each_verb
def test_a_move_is_unconfirmed_while_the_former_work_hangs(verb):
    async def story(t, operations):
        await t.add("a", body=stops_after(100))
        await t.add("b")
        outcome = await move(operations, verb, "b")
        assert (outcome.code, outcome.candidate, t.leaders) == (ResultCode.NOT_YET, "b", ["a"])
        await until(lambda: t.leading == ["b"], within_s=100)
        t.tasks["a"].cancel()

    play(story)


@each_verb
def test_a_move_waits_for_work_that_stops_slowly(verb):
    async def story(t, operations):
        await t.add("a", body=stops_after(OBEY_S / 2 if verb == "anoint" else 1.5 * OBEY_S))
        await t.add("b")
        outcome = await move(operations, verb, "b")
        assert (outcome.code, outcome.candidate, t.leading) == (ResultCode.DONE, "b", ["b"])

    play(story)


@pytest.mark.parametrize("verb", ["handover", "handover to any"])
def test_a_handover_fails_if_the_successor_dies_after_the_leaders_term(verb):
    async def story(t, operations):
        await t.add("a", body=stops_after(1))
        await t.add("b")
        await t.add("c")
        moving = asyncio.create_task(move(operations, verb, "b"))
        await until(lambda: not t.leading)
        cut(t.engines["b"])
        outcome = await moving
        assert (outcome.code, outcome.candidate, t.leaders) == (ResultCode.GONE, "b", ["a", "c"])

    play(story)


@pytest.mark.parametrize("verb", ["handover", "handover to any"])
def test_a_handover_succeeds_although_the_leader_replies_not_ready_after_it(verb, monkeypatch):
    async def fail_after_the_term(_):
        raise EngineUnavailable("this cluster object is closed")

    monkeypatch.setattr(HandoverProcedure, "_until_followed", fail_after_the_term)

    async def story(t, operations):
        await t.add("a", body=stops_after(1))
        await t.add("b")
        outcome = await move(operations, verb, "b")
        assert (outcome.code, outcome.candidate, t.leading) == (ResultCode.DONE, "b", ["b"])

    play(story)


def test_the_leaders_own_handover_succeeds_if_the_engine_fails_after_the_term(monkeypatch):
    async def story(t, _):
        async def fail_after_the_term(*arguments):
            if t.leading != ["a"]:
                raise EngineUnavailable("this cluster object is closed")
            return await wait_until(*arguments)

        monkeypatch.setattr(handover, "wait_until", fail_after_the_term)
        result = await t.elections["a"].handover("b")
        assert (result.code, result.successor, result.leaderless_s) == (ResultCode.DONE, "b", None)
        await until(lambda: t.leading == ["b"])

    play(story, "a", "b")


def test_anointing_a_dead_candidate_fails_also_when_repeated():
    async def story(t, operations):
        cut(t.engines["b"])
        first = asyncio.create_task(operations.anoint("b"))
        await until(lambda: t.lab.members()[0] == "b", within_s=TTL_S / 2)
        assert (await operations.anoint("b")).code is ResultCode.GONE
        assert (await first).code is ResultCode.GONE
        assert "b" not in t.leaders

    play(story, "a", "b")


def test_a_term_that_is_recorded_after_its_end_confirms_an_anointment():
    """Releases before 0.4.0 write the record after the term has begun."""

    async def story(t, operations):
        async def delay_writes(method):
            if method == "write_cells":
                await asyncio.sleep(1.5)

        async def work(_):
            pass

        await t.add("b", body=work)
        t.engines["b"].on_request = delay_writes
        assert (await operations.anoint("b")).code is ResultCode.DONE
        assert t.leaders[:2] == ["a", "b"]

    play(story, "a")


async def lock_with_waiter(t, stack, hold_s):
    """`a` holds a lock without a history, and `b` waits to hold it for `hold_s`."""
    held = []

    async def hold(name, seconds):
        t.engines[name] = t.lab.engine()
        cluster = await stack.enter_async_context(t.lab.connect(t.engines[name]))
        async with Lock(cluster, "x", holder=name, fenced=True).hold():
            held.append(name)
            await asyncio.sleep(seconds)

    for name, seconds in (("a", 1000), ("b", hold_s)):
        task = asyncio.create_task(hold(name, seconds))
        stack.push_async_callback(asyncio.gather, task, return_exceptions=True)
        await until(lambda name=name: name in t.lab.members("lock/x"))
        stack.callback(task.cancel)
    operator = await stack.enter_async_context(t.lab.connect())
    return operator.election("lock/x").operations, held


@each_verb
@pytest.mark.parametrize("hold_s", [0, 1000])
def test_a_move_of_a_lock_without_a_history_succeeds(verb, hold_s):
    async def story(t, _):
        async with AsyncExitStack() as stack:
            operations, held = await lock_with_waiter(t, stack, hold_s)
            outcome = await move(operations, verb, "b")
            assert (outcome.code, outcome.candidate, held) == (ResultCode.DONE, "b", ["a", "b"])

    play(story)


@pytest.mark.parametrize("held_s", [0, 5])
def test_anointing_the_holder_of_a_lock_without_a_history_changes_nothing(held_s):
    async def story(t, _):
        async with AsyncExitStack() as stack:
            operations, held = await lock_with_waiter(t, stack, 0)
            await asyncio.sleep(held_s)
            assert (await operations.anoint("a")).code is ResultCode.ALREADY
            await asyncio.sleep(5)
            assert held == ["a"]

    play(story)


def test_a_short_hold_without_a_record_is_unconfirmed_and_not_a_failure():
    async def story(t, _):
        async with AsyncExitStack() as stack:
            operations, held = await lock_with_waiter(t, stack, 0)
            cut(t.engines["b"], "write_cells")
            assert (await operations.anoint("b")).code is ResultCode.NOT_YET
            assert held == ["a", "b"]

    play(story)
