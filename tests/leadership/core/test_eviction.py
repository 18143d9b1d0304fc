"""Eviction without force never removes a member whose work may run, in simulated time."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from incumbent import Outcome, ResultCode
from incumbent.cli.elections.drains import _until_stepped_down
from incumbent.leadership.core.eviction import BARS_MAX
from incumbent.recipes import Lock
from tests.leadership.core.test_release import play
from tests.leadership.lab import cut, lead_until_lost, mend, until


@pytest.mark.parametrize("delayed", ["write_cells", "remove"])
def test_a_waiter_that_becomes_first_during_its_eviction_is_not_removed_while_it_works(delayed):
    async def scenario(lab, cluster, other):
        terms, valid_at_removal = [], []
        async with AsyncExitStack() as holder:
            await holder.enter_async_context(Lock(other, "x").hold())
            waiter = asyncio.create_task(lead_until_lost(Lock(cluster, "x", holder="b").hold(), terms))
            await until(lambda: "b" in lab.members("lock/x"))
            revision = lab.store.groups["lock/x"].members[1].revision

            async def release_first(method):
                if method == delayed:
                    await holder.aclose()
                    await asyncio.sleep(1)
                if method == "remove":
                    valid_at_removal.extend(term.token for term in terms if term.is_valid)

            async with lab.connect() as operator:
                operator.engine.on_request = release_first
                assert (await operator.election("lock/x").operations.evict("b")).ok
        assert terms
        assert revision not in valid_at_removal
        waiter.cancel()
        await asyncio.gather(waiter, return_exceptions=True)

    play(scenario)


@pytest.mark.parametrize("command", ["drain", "pause"])
def test_a_busy_holder_that_the_history_lacks_is_neither_removed_nor_reported_as_stopped(command):
    async def scenario(lab, cluster, other):
        election = other.election("lock/x")
        async with Lock(cluster, "x", holder="a").hold():
            cut(cluster.engine, "roster", "read_cell")
            await (election.operations.drain("a") if command == "drain" else election.operations.pause())
            assert (await election.operations.evict("a")).code is ResultCode.NOT_YET
            assert lab.members("lock/x") == ["a"]
            drained = Outcome(code=ResultCode.DONE, candidate="a")
            assert (await _until_stepped_down(election, drained, 5)).code is ResultCode.NOT_YET
            mend(cluster.engine)

    play(scenario)


@pytest.mark.parametrize("responds", [True, False])
def test_the_first_member_of_a_paused_election_is_evicted(responds):
    async def scenario(lab, cluster, other):
        operations = other.election("e").operations
        await operations.pause()
        waiter = asyncio.create_task(lead_until_lost(cluster.election("e", candidate="a").campaign(), []))
        await asyncio.sleep(1)
        (before,) = lab.store.groups["e"].members
        if not responds:
            cut(cluster.engine, "claim")
        assert (await operations.evict("a")).code is ResultCode.DONE
        assert before not in lab.store.groups["e"].members
        assert ("remove" in other.engine.calls) != responds
        waiter.cancel()

    play(scenario)


def test_evicting_more_members_than_there_are_bars_removes_all_of_them():
    async def scenario(lab, cluster, other):
        for number in range(BARS_MAX + 10):
            session = lab.store.open_session(60, str(number), 0)
            lab.store.join(session.ref, "e", b"worker" if number else b"leader")
        operations = cluster.election("e").operations
        assert (await operations.evict("worker")).ok
        assert lab.members() == ["leader"]
        assert len((await operations.control()).evicted) == BARS_MAX

    play(scenario)
