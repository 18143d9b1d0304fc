"""`healthy`, `progress_timeout` and `on_stuck` of schedules and lifespans."""

import asyncio
import time
from functools import partial

import pytest

from incumbent import Client, InvalidInput, Reason
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan
from incumbent.contrib.lifespan_task import LifespanTask
from incumbent.leadership.campaign.work import LeaderWork
from incumbent.leadership.term import notice_of
from incumbent.recipes import Schedule
from tests.leadership.blocking.test_run_async import forever, running
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate

pytestmark = pytest.mark.timeout(60)


def play(story):
    async def main(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            await story(lab, engine, partial(Schedule, cluster, "s", every=100, wall=lambda: lab.now_s))

    simulate(main)


@pytest.mark.slow
def test_waits_for_the_next_run_and_for_the_engine_count_as_progress():
    async def story(lab, engine, new_schedule):
        terms = []

        async def job(_, term):
            terms.append(term)
            for _ in range(10):
                await asyncio.sleep(0.2)
                term.beat()

        async with running(new_schedule(progress_timeout=0.3).run(job)):
            await until(lambda: terms, within_s=200)
            cut(engine, "write_cells")
            await asyncio.sleep(100 + TTL_S)
            mend(engine)
            await until(lambda: len(terms) == 3, within_s=200)
            assert terms[0].is_valid

    play(story)


def test_a_run_without_progress_is_cancelled_at_its_time_limit_and_the_schedule_continues():
    async def story(lab, _, new_schedule):
        runs = []

        async def job(tick, term):
            try:
                await forever()
            finally:
                runs.append((lab.now_s - tick.at, term.reason))

        async with running(new_schedule(progress_timeout=10).run(job)):
            await until(lambda: len(runs) == 2, within_s=300)
        assert runs == [(pytest.approx(10, abs=0.1), Reason.STUCK)] * 2

    play(story)


def test_an_unhealthy_process_starts_no_run():
    async def story(lab, _, new_schedule):
        runs = []
        health = [False]

        async def healthy():
            return health[0]

        async def job(tick, _):
            runs.append(tick)

        async with running(new_schedule(healthy=healthy).run(job)):
            await asyncio.sleep(150)
            assert not runs
            health[0] = True
            await until(lambda: runs, within_s=200)

    play(story)


def test_a_lifespans_task_that_has_returned_keeps_its_term_without_reporting_progress():
    async def main(sim):
        terms = []

        async def work(term):
            terms.append(term)

        async with Lab(sim).connect() as cluster:
            election = cluster.election("e", progress_timeout=1)
            async with running(election.run(LeaderWork(work, stays=True))):
                await asyncio.sleep(10)
                assert [term.is_valid for term in terms] == [True]

    simulate(main)


class Done(Exception):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("form", ["run", "run_async"])
def test_on_stuck_raise_interrupts_a_job_that_never_checks_its_term(form, tmp_path):
    reasons = []

    def job(_, term):
        if reasons:
            raise Done
        try:
            while True:
                time.sleep(0.01)
        finally:
            reasons.append(term.reason)

    async def async_job(*arguments):
        job(*arguments)

    with Client(tmp_path, ttl=6) as client:
        schedule = client.schedule("s", every=0.05, progress_timeout=0.5, on_stuck="raise", on_error="raise")
        with pytest.raises(Done):
            schedule.run(job) if form == "run" else asyncio.run(schedule.run_async(async_job))
    assert reasons == [Reason.STUCK]


LIFESPANS = [leader_lifespan, partial(schedule_lifespan, every=0.05)]


@pytest.mark.slow
@pytest.mark.parametrize("new_lifespan", LIFESPANS, ids=["leader", "schedule"])
@pytest.mark.parametrize("has_client", [True, False])
async def test_a_lifespan_cancels_work_without_progress(new_lifespan, has_client, tmp_path):
    reasons = asyncio.Queue()

    async def work(*arguments):
        try:
            await forever()
        finally:
            reasons.put_nowait(arguments[-1].reason)

    async def once(*arguments):
        if not calls:
            calls.append(None)
            await work(*arguments)

    calls = []
    async with Client(tmp_path) as client:
        lifespan = new_lifespan(client if has_client else tmp_path, "x", once, progress_timeout=0.1)
        async with lifespan(None):
            assert await reasons.get() is Reason.STUCK


@pytest.mark.parametrize("field", ["healthy", "progress_timeout", "on_stuck"])
def test_a_bad_option_is_rejected_before_anything_starts(field, tmp_path):
    with Client(tmp_path) as client:
        for new_lifespan in LIFESPANS:
            with pytest.raises(InvalidInput, match=field):
                new_lifespan(client, "x", forever, **{field: "never"})
        with pytest.raises(InvalidInput, match=field):
            client.schedule("x", every=1, **{field: "never"})


@pytest.mark.slow
@pytest.mark.parametrize("stop", ["handover", "lifespan"])
def test_a_run_whose_write_is_delayed_into_a_stop_is_left_to_the_next_leader(stop):
    async def story(lab, engine, new_schedule):
        runs = []

        async def job(tick, term):
            runs.append((tick.at, term))

        async def run(task):
            schedule._around_tick = task.working
            await schedule.run(job)

        schedule = new_schedule()
        task = LifespanTask(run, "test")
        await until(lambda: runs, within_s=200)
        cut(engine, "write_cells")
        await asyncio.sleep(101)
        asyncio.get_running_loop().call_later(1, mend, engine)
        if stop == "handover":
            notice_of(runs[0][1]).given.set()
            await until(lambda: not runs[0][1].is_valid)
        await task.stop()
        assert [term for _, term in runs].count(runs[0][1]) == 1
        assert (await schedule.last()).at == runs[-1][0]

    play(story)
