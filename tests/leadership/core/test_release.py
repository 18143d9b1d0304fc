"""A member is removed only after its work has stopped, in simulated time."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from incumbent import Reason
from incumbent.engines.api import Member
from incumbent.errors import IncarnationChanged, InvariantViolated, LeadershipLost, OutcomeUnknown
from incumbent.leadership.core.member import OwnMember
from incumbent.leadership.core.release import ReleaseReason, release
from incumbent.leadership.core.workers import Workers
from incumbent.recipes import Lock
from incumbent.run.supervisor import Supervisor
from tests.leadership.core import simulation
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate

SAMPLE = range(6, 16)


def play(scenario):
    async def main(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster, lab.connect() as other:
            await scenario(lab, cluster, other)

    simulate(main)


async def thread(term, seconds, marker=None):
    """Stands for a thread, because nothing cancels it."""
    with marker or term.in_this_thread():
        await asyncio.sleep(seconds)


@pytest.mark.parametrize(
    "seeds",
    [
        SAMPLE,
        *(
            pytest.param(
                range(n, n + 50), marks=(pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(300))
            )
            for n in range(0, 1000, 50)
        ),
    ],
    ids=lambda seeds: f"{seeds.start}-{seeds.stop}",
)
def test_holders_never_work_at_once_under_operators_threads_and_busy_loops(seeds):
    """P39."""
    seen = Counter()
    for seed in seeds:
        run = simulation.run_seed(seed)
        assert run.violations == [], f"seed {seed}"
        seen += run.seen
    assert {"term", "evicted", "drained", "skip", "void skip"} <= set(seen)


@pytest.mark.slow
def test_holders_never_work_at_once_while_the_callers_of_clients_hang():
    """P39."""
    seen = Counter()
    for seed in (19, 24):
        run = simulation.run_seed(seed)
        assert run.violations == [], f"seed {seed}"
        seen += run.seen
    assert {"dismissed", "kept by its work"} <= set(seen)


@pytest.mark.parametrize("shares_marker", [False, True])
@pytest.mark.parametrize("times", [(5, 20), (20, 5)])
def test_a_lock_with_two_marked_threads_is_held_until_both_have_ended(times, shares_marker):
    async def scenario(lab, cluster, other):
        began_s = lab.now_s
        async with Lock(cluster, "x").hold() as term:
            marker = term.in_this_thread() if shares_marker else None
            threads = asyncio.gather(*(thread(term, seconds, marker) for seconds in times))
            await asyncio.sleep(0.5)
        async with Lock(other, "x").hold():
            assert lab.now_s - began_s == pytest.approx(20, abs=0.1)
        await threads

    play(scenario)


def test_a_thread_that_starts_after_the_release_is_rejected():
    async def scenario(lab, cluster, other):
        async with Lock(cluster, "x").hold() as term:
            pass
        with pytest.raises(LeadershipLost, match="started after the release"):
            await thread(term, 0)

    play(scenario)


def test_a_worker_that_is_added_while_the_record_closes_is_waited_for():
    workers, late = Workers(), Mock(is_running=lambda: True)

    def end_and_add_another():
        workers.finish(first)
        assert workers.add(late)
        return False

    workers.add(first := Mock(is_running=end_and_add_another))
    assert not workers.close_if_idle()
    workers.finish(late)
    assert workers.close_if_idle()


def test_max_hold_releases_the_lock_of_a_hung_marked_thread():
    async def scenario(lab, cluster, other):
        began_s = lab.now_s
        async with Lock(cluster, "x", max_hold=10).hold() as term:
            hung = asyncio.create_task(thread(term, 100))
            await asyncio.sleep(1)
        async with Lock(other, "x").hold():
            assert lab.now_s - began_s == pytest.approx(11, abs=0.1)
        await hung

    play(scenario)


@pytest.mark.parametrize("reason", [each for each in ReleaseReason if each is not ReleaseReason.FORCED])
def test_release_without_force_sends_nothing_while_work_may_run(reason):
    engine = Mock()
    with pytest.raises(InvariantViolated):
        release(engine, Member("e", "a", 1), reason, [Workers()])
    assert engine.mock_calls == []


def test_a_member_begins_no_term_unless_it_is_first_and_stays():
    async def scenario(lab, cluster, other):
        context = cluster._context
        own = OwnMember(
            context, await context.sessions.live(0, context.lease_ttl), Mock(), context.lock_turns, None
        )
        async with Lock(other, "x").hold():
            await own.join("lock/x", b"a", await context.lock_turns.joins.turn())
            await own.claim(changed=True)
            assert own.begin(None) is None
        assert (await own.claim(changed=True)).token
        assert await own.wait_for_work() is ReleaseReason.NEVER_LED
        assert own.begin(None) is None

    play(scenario)


def test_a_distrusted_session_is_ended_only_after_its_work_has_stopped():
    async def scenario(lab, cluster, other):
        async with Lock(cluster, "x").hold() as term:
            working = asyncio.create_task(thread(term, 4))
            await asyncio.sleep(0)
        cluster.engine.fail_next("stand", IncarnationChanged("restored"))
        async with Lock(cluster, "y").hold(), Lock(other, "x").hold():
            assert working.done()

    play(scenario)


def remove_unnoticed(lab, term):
    member = term.claimed.member
    assert lab.store.remove(member.group, member.id, member.revision)


def test_a_block_that_was_removed_unnoticed_raises_at_its_end():
    async def scenario(lab, cluster, other):
        with pytest.raises(LeadershipLost, match="noticed at the release") as raised:
            async with Lock(cluster, "x").hold() as term:
                remove_unnoticed(lab, term)
        assert raised.value.reason is Reason.EVICTED

    play(scenario)


def test_work_of_run_that_was_removed_unnoticed_raises():
    async def scenario(lab, cluster, other):
        async def work(term):
            remove_unnoticed(lab, term)
            return "done"

        with pytest.raises(LeadershipLost, match=r"evicted.*another leader may have run"):
            await cluster.election("e").run(work)

    play(scenario)


def test_a_release_whose_response_is_lost_is_not_reported_as_a_loss():
    async def scenario(lab, cluster, other):
        async with Lock(cluster, "x").hold():
            cluster.engine.fail_next("leave", OutcomeUnknown("lost"), after_effect=True)
        assert cluster.engine.calls.count("leave") == 2

    play(scenario)


@pytest.mark.parametrize("loss", ["outage", "force", "force after a resignation"])
def test_a_stop_that_waits_for_tasks_is_cancelled_once_the_lease_is_gone(loss):
    async def scenario(lab, cluster, other):
        tasks, operations = [], other.election("e").operations

        @asynccontextmanager
        async def pollers():
            async with asyncio.TaskGroup() as group:
                tasks.append(group.create_task(asyncio.sleep(1000)))
                yield

        @asynccontextmanager
        async def work(term):
            async with pollers():
                yield

        running = asyncio.create_task(cluster.election("e", candidate="a", fenced=True).run(work))
        await until(lambda: tasks)
        if loss == "force after a resignation":
            await operations.resign()
            assert not tasks[0].done()
        if loss == "outage":
            cut(cluster.engine)
        else:
            await operations.evict("a", force=True)
        async with other.election("e").campaign():
            await asyncio.sleep(0 if loss == "outage" else TTL_S / 5)
            assert tasks[0].cancelled()
            running.cancel()
        mend(cluster.engine)
        await asyncio.wait([running])

    play(scenario)


def test_a_slow_stop_finishes_although_the_lease_is_gone():
    async def scenario(lab, cluster, other):
        log = []

        @asynccontextmanager
        async def work(term):
            log.append("start")
            yield
            await asyncio.sleep(2 * TTL_S)
            async with asyncio.TaskGroup() as flushes:
                flush = flushes.create_task(asyncio.sleep(2 * TTL_S))
            log.append("cancelled" if flush.cancelled() else "stop")

        running = asyncio.create_task(cluster.election("e").run(work))
        await until(lambda: log)
        cut(cluster.engine)
        await asyncio.sleep(3 * TTL_S)
        mend(cluster.engine)
        await until(lambda: len(log) > 1)
        assert log[:2] == ["start", "stop"]
        running.cancel()
        await asyncio.wait([running])

    play(scenario)


@pytest.mark.parametrize("cancels", [False, True], ids=["waits for its tasks", "cancels its tasks"])
def test_a_stop_continues_after_its_task_group_has_ended(cancels):
    async def scenario(lab, cluster, other):
        log = []

        async def poll():
            try:
                await asyncio.sleep(1000)
            finally:
                await asyncio.sleep(2 * TTL_S)
                log.append("committed")

        @asynccontextmanager
        async def poller():
            async with asyncio.TaskGroup() as group:
                task = group.create_task(poll())
                yield
                if cancels:
                    task.cancel()

        @asynccontextmanager
        async def work(term):
            async with poller():
                log.append("start")
                yield
            log.append("stop")

        running = asyncio.create_task(cluster.election("e").run(work))
        await until(lambda: log)
        cut(cluster.engine)
        await asyncio.sleep(5 * TTL_S)
        assert log == ["start", "committed", "stop"]
        running.cancel()
        mend(cluster.engine)
        await asyncio.wait([running])

    play(scenario)


def test_a_task_group_that_only_served_the_start_does_not_cut_the_stop_short():
    async def scenario(lab, cluster, other):
        log, election = [], cluster.election("e")

        @asynccontextmanager
        async def work(term):
            async with asyncio.TaskGroup() as group:
                group.create_task(asyncio.sleep(1))
            log.append("started")
            yield
            await asyncio.sleep(2 * TTL_S)
            log.append("flushed")

        running = asyncio.create_task(election.run(work))
        await until(lambda: log)
        await election.resign()
        assert log == ["started", "flushed"]
        running.cancel()

    play(scenario)


def test_the_run_command_keeps_the_exit_code_of_a_command_that_was_removed_unnoticed(caplog):
    async def scenario(lab, cluster, other):
        async def one_term():
            async with Supervisor._elected(Mock(_cluster=cluster), cluster.election("e").campaign()) as term:
                remove_unnoticed(lab, term)
                return 3

        assert await one_term() == 3

    play(scenario)
    assert "another holder may have run" in caplog.text
