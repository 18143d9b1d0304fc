"""Work that outlasts a promotion or `close` keeps others out, and nothing else does. In simulated time."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

from incumbent import Reason
from incumbent.errors import LeadershipLost, Unsupported
from incumbent.leadership.connect import DRAIN_S_MAX
from incumbent.recipes import Lock, Membership
from tests.leadership.lab import TTL_S, Lab, PromotableEngine, cut, mend, until
from tests.sim.loop import simulate

LONG_S = 20 * TTL_S


class Job:
    """A block that neither checks its term nor can be cancelled."""

    def __init__(self, lock):
        self.term, self._done = None, asyncio.Event()
        self._task = asyncio.create_task(self._run(lock))

    async def _run(self, lock):
        with suppress(LeadershipLost):
            async with lock as self.term:
                while not self._done.is_set():
                    with suppress(asyncio.CancelledError):
                        await self._done.wait()

    async def entered(self):
        await until(lambda: self.term)
        return self

    async def finish(self):
        self._done.set()
        await self._task


async def is_free(cluster, name, within_s=1):
    async with Lock(cluster, name).try_hold(within_s) as term:
        return term is not None


def play(scenario):
    async def main(sim):
        lab = Lab(sim)
        async with lab.connect(PromotableEngine(lab.store)) as cluster, lab.connect() as other:
            await scenario(lab, cluster, other)

    simulate(main)


async def promote(cluster, job):
    cluster.engine.promote()
    await until(lambda: not job.term.is_valid)
    assert job.term.reason is Reason.ENGINE_RESET


def test_a_block_keeps_its_lock_after_a_promotion_and_releases_it_at_its_end():
    """P39."""

    async def scenario(lab, cluster, other):
        job = await Job(Lock(cluster, "x")).entered()
        await promote(cluster, job)
        assert not await is_free(other, "x", LONG_S)
        cut(cluster.engine)
        await asyncio.sleep(TTL_S / 2)
        mend(cluster.engine)
        assert not await is_free(other, "x", LONG_S)
        await job.finish()
        assert await is_free(other, "x", 0.1)
        await asyncio.sleep(TTL_S)
        cluster.engine.calls.clear()
        await asyncio.sleep(LONG_S)
        assert cluster.engine.calls == []

    play(scenario)


def test_a_block_keeps_its_lock_after_the_engine_has_rejected_a_renewal():
    async def scenario(lab, cluster, other):
        job = await Job(Lock(cluster, "x")).entered()
        cluster.engine.fail_next("renew", Unsupported("unknown command"))
        assert not await is_free(other, "x", LONG_S)
        assert job.term.reason is Reason.REFUSED
        await job.finish()

    play(scenario)


def test_a_session_that_is_kept_for_one_block_gives_up_its_other_places():
    async def scenario(lab, cluster, other):
        job, short, theirs = [
            await Job(Lock(owner, name)).entered()
            for owner, name in [(cluster, "x"), (cluster, "short"), (other, "awaited")]
        ]
        waiter = Job(Lock(cluster, "awaited"))
        await until(lambda: len(lab.members("lock/awaited")) == 2)
        session = lab.store.groups["lock/x"].members[0].session
        await promote(cluster, job)
        lab.store.join(session, "lock/late", b"")
        assert not await is_free(other, "short", 2 * TTL_S)
        await short.finish()
        assert await is_free(other, "short", 0.1)
        assert await is_free(other, "late", 0.1)
        await theirs.finish()
        await (await waiter.entered()).finish()
        assert not await is_free(other, "x")
        await job.finish()

    play(scenario)


@pytest.mark.parametrize("force", ["max_hold", "evict"])
def test_force_still_frees_a_lock_that_is_kept_after_a_promotion(force):
    async def scenario(lab, cluster, other):
        bystander = await Job(Lock(cluster, "y")).entered()
        lock = Lock(cluster, "x", holder="a", max_hold=4 * TTL_S if force == "max_hold" else None)
        job = await Job(lock).entered()
        await promote(cluster, job)
        assert not await is_free(other, "x", 2 * TTL_S)
        if force == "evict":
            await other.election("lock/x").operations.evict("a", force=True)
        assert await is_free(other, "x", 3 * TTL_S)
        assert not await is_free(other, "y", 2 * TTL_S)
        await job.finish()
        await bystander.finish()

    play(scenario)


def test_a_kept_session_that_the_engine_has_ended_is_reported_and_not_renewed_again(caplog):
    async def scenario(lab, cluster, other):
        job = await Job(Lock(cluster, "x")).entered()
        await promote(cluster, job)
        lab.store.end_session(lab.store.groups["lock/x"].members[0].session)
        await asyncio.sleep(TTL_S)
        cluster.engine.calls.clear()
        await asyncio.sleep(LONG_S)
        assert "retain" not in cluster.engine.calls
        await job.finish()

    play(scenario)
    assert caplog.text.count("others can now take its place") == 1


@pytest.mark.parametrize("is_promoted", [False, True])
def test_closing_returns_in_time_and_each_block_keeps_its_lock_until_it_ends(is_promoted):
    """P39."""

    async def main(sim):
        lab = Lab(sim)
        async with lab.connect() as other:
            async with lab.connect(engine := PromotableEngine(lab.store)) as cluster:
                first, second = [await Job(Lock(cluster, name)).entered() for name in "xy"]
                if is_promoted:
                    await promote(cluster, first)
                began_s = lab.now_s
            assert lab.now_s - began_s == pytest.approx(DRAIN_S_MAX, abs=0.1)
            assert not first.term.is_valid
            assert not await is_free(other, "x", LONG_S)
            await first.finish()
            assert await is_free(other, "x", 0.1)
            assert not await is_free(other, "y", LONG_S)
            await second.finish()
            assert await is_free(other, "y", 0.1)
        await asyncio.sleep(0.1)
        assert not lab.store.sessions
        assert asyncio.all_tasks() == {asyncio.current_task()}, engine.calls[-5:]

    simulate(main)


def test_closing_ends_a_task_group_that_a_stop_still_waits_for():
    @asynccontextmanager
    async def pollers():
        async def poll():
            await asyncio.sleep(1)
            group.create_task(poll())

        async with asyncio.TaskGroup() as group:
            group.create_task(poll())
            yield

    @asynccontextmanager
    async def work(_):
        async with pollers():
            yield

    async def main(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster:
            running = asyncio.create_task(cluster.election("e").run(work))
            await asyncio.sleep(1)
        await asyncio.sleep(TTL_S)
        assert isinstance(running.exception(), LeadershipLost)
        assert not lab.store.sessions

    simulate(main)


def test_closing_during_an_outage_waits_one_ttl_for_all_sessions():
    async def main(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster:
            for ttl in (10, 20, 30):
                await (await Job(Lock(cluster, "x", ttl=ttl)).entered()).finish()
            cut(cluster.engine)
            began_s = lab.now_s
        assert lab.now_s - began_s < 1.5 * TTL_S

    simulate(main)


def test_a_membership_ends_with_its_cluster_although_a_block_keeps_their_session():
    async def main(sim):
        lab = Lab(sim)

        async def stay(cluster):
            async with Membership(cluster, "m").join():
                await asyncio.Event().wait()

        async with lab.connect() as other:
            async with lab.connect() as cluster:
                jobs = [await Job(Lock(cluster, name, fenced=name == "x")).entered() for name in "xy"]
                staying = asyncio.create_task(stay(cluster))
                await asyncio.sleep(1)
                assert len(await Membership(other, "m").members()) == 1
            assert not await Membership(other, "m").members()
            staying.cancel()
            for job in jobs:
                await job.finish()
            await asyncio.sleep(1)

    simulate(main)


@pytest.mark.parametrize("end", ["outage", "session"])
def test_others_may_lead_only_once_a_kept_session_is_gone(end):
    """This wait decides when blocking work that never checks its term is interrupted."""

    async def scenario(lab, cluster, other):
        job = await Job(Lock(cluster, "x")).entered()
        (campaign,) = cluster.election("lock/x")._own_campaigns
        waiting = asyncio.create_task(campaign.wait_others_may_lead(1))
        await promote(cluster, job)
        await asyncio.sleep(LONG_S)
        assert not waiting.done()
        if end == "outage":
            cut(cluster.engine)
        else:
            lab.store.end_session(lab.store.groups["lock/x"].members[0].session)
        await asyncio.wait_for(waiting, TTL_S if end == "outage" else TTL_S / 2)
        mend(cluster.engine)
        await job.finish()

    play(scenario)
