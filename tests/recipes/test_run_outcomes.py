"""How a schedule's run has ended is recorded without delaying or repeating any run. These tests use simulated time."""

import asyncio
import json
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from incumbent import InvalidInput, LeadershipLost, Reason
from incumbent.errors import NotAllowed, OutcomeUnknown
from incumbent.leadership.reports import job_runs
from incumbent.leadership.reports.scheduled import OUTCOME_CELL, SCHEDULE_CELL
from incumbent.recipes import Missed, Schedule
from incumbent.recipes.run_log import FIRST_READ_S, READ_AGAIN_S_MAX
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate

DAY_S = 86_400
FIXTURE = Path(__file__).parents[1] / "leadership" / "reports" / "run-outcomes.json"
BOTH = pytest.mark.parametrize("at_least_once", [False, True])


def times(*these):
    return lambda after: next(at for at in (*these, float("inf")) if at > after)


class Gauge:
    """Takes the place of the metrics, and is shared by all processes of a story."""

    is_failing = False
    slow_time = None

    def running(self, slow_times):
        (self.slow_time,) = slow_times.values()

    def failing(self, jobs):
        self.is_failing = bool(jobs)

    def expect(self, *_):
        pass

    ran = count = expect


class Story:
    def __init__(self, sim, stack, gauge):
        self.lab = Lab(sim)
        self.gauge = gauge
        self.runs = []  # the tick, the host, and the start
        self._stack = stack
        self._began_s = self.lab.now_s
        self.lab.wall_ms = lambda: round(self.now_s * 1000)

    @property
    def now_s(self):
        return self.lab.now_s - self._began_s

    async def start(self, host, job, **options):
        """Return the process's engine, and the task of its `run`."""

        async def recording(tick, term):
            self.runs.append((tick.at, host, self.now_s))
            await job(tick, term)

        engine = self.lab.engine()
        cluster = await self._stack.enter_async_context(self.lab.connect(engine))
        timing = {} if options.keys() & {"at", "every"} else {"at": times(10, DAY_S)}
        schedule = Schedule(cluster, "s", wall=lambda: self.now_s, candidate=host, **timing, **options)
        task = asyncio.create_task(schedule.run(recording))
        self._stack.push_async_callback(stop, task)
        await asyncio.sleep(0.1)
        return engine, task

    async def operations(self):
        cluster = await self._stack.enter_async_context(self.lab.connect())
        return cluster.election("schedule/s").operations

    async def job(self, at_s=0):
        await asyncio.sleep(max(0, at_s - self.now_s))
        async with self.lab.connect() as cluster:
            (job,) = await cluster.election("schedule/s").operations.jobs()
        return job

    async def outcome(self, at_s=0):
        job = await self.job(at_s)
        return job.outcome, job.error, self.gauge.is_failing


async def stop(task):
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


@pytest.fixture
def play(monkeypatch):
    gauge = Gauge()
    monkeypatch.setattr(job_runs, "JOB_INSTRUMENTS", [lambda _: gauge])

    def play(tell):
        async def main(sim):
            async with AsyncExitStack() as stack:
                await tell(Story(sim, stack, gauge))

        simulate(main, seed=1)

    return play


async def works(*_):
    await asyncio.sleep(3)


async def instant(*_):
    pass


async def fails(*_):
    await asyncio.sleep(3)
    raise KeyError


async def hangs(*_):
    await asyncio.Event().wait()


@BOTH
def test_a_run_is_running_and_then_has_succeeded_with_its_duration(play, at_least_once):
    async def tell(story):
        await story.start("a", works, at_least_once=at_least_once)
        assert await story.outcome(5) == (None, None, False)
        job = await story.job(12)
        assert (job.outcome, job.last_run_ms, job.host) == ("running", 10_000, "a")
        assert job.duration_ms == pytest.approx(2000, abs=100)
        job = await story.job(14)
        assert (job.outcome, job.error, job.duration_ms, job.next_run_ms) == (
            "succeeded",
            None,
            3000,
            DAY_S * 1000,
        )

    play(tell)


@BOTH
def test_a_failure_that_ends_the_process_is_blamed_on_its_own_run_and_exported_by_the_next(
    play, at_least_once
):
    async def fails_later(tick, term):
        await (instant if tick.at == 10 else fails)(tick, term)

    async def tell(story):
        options = {"at": times(10, 20, DAY_S), "at_least_once": at_least_once, "missed": Missed.SKIP}
        _, task = await story.start("a", fails_later, on_error="raise", **options)
        with pytest.raises(KeyError):
            await task
        await story.start("b", instant, **options)
        job = await story.job(30)
        assert (job.outcome, job.error, job.last_run_ms, job.host) == ("failed", "KeyError", 20_000, "a")
        assert story.gauge.is_failing

    play(tell)


def test_the_flag_lasts_during_the_next_run_and_ends_with_its_success(play):
    async def recovers(tick, term):
        await (fails if tick.at == 10 else works)(tick, term)

    async def tell(story):
        await story.start("a", recovers, at=times(10, 20, DAY_S), on_error="log")
        assert await story.outcome(15) == ("failed", "KeyError", True)
        assert await story.outcome(21) == ("running", "KeyError", True)
        assert await story.outcome(25) == ("succeeded", None, False)

    play(tell)


@pytest.mark.parametrize(
    ("job", "expected"), [(works, ("succeeded", None, False)), (hangs, ("interrupted", "handed_over", True))]
)
def test_a_handover_only_flags_a_run_that_it_cuts_off(play, job, expected):
    async def tell(story):
        await story.start("a", job)
        await story.start("b", job)
        await until(lambda: story.runs)
        assert await (await story.operations()).handover(warm_s=10, drain_s=5)
        assert await story.outcome(30) == expected
        assert len(story.runs) == 1

    play(tell)


def test_a_job_that_returns_because_its_term_has_ended_was_interrupted(play):
    async def gives_up(_, term):
        while term.is_valid:
            try:
                await asyncio.sleep(0.1)
            except asyncio.CancelledError:
                continue

    async def tell(story):
        await story.start("a", gives_up)
        await until(lambda: story.runs)
        await (await story.operations()).resign()
        assert await story.outcome(30) == ("interrupted", "resigned", True)

    play(tell)


@pytest.mark.parametrize("late_s", [30, 3000])
def test_an_end_that_arrives_after_an_outage_turns_unknown_into_succeeded(play, late_s):
    async def tell(story):
        engine, _ = await story.start("a", works)
        await story.start("b", works)
        await asyncio.sleep(12 - story.now_s)
        cut(engine)
        job = await story.job(12 + 3 * TTL_S)
        assert (job.outcome, job.host, job.duration_ms, story.gauge.is_failing) == (
            "unknown",
            "a",
            None,
            True,
        )
        await asyncio.sleep(late_s)
        mend(engine)
        assert await story.outcome(story.now_s + READ_AGAIN_S_MAX + 10) == ("succeeded", None, False)
        assert len(story.runs) == 1

    play(tell)


@BOTH
def test_a_late_end_replaces_no_later_record_and_repeats_no_run(play, at_least_once):
    async def tell(story):
        options = {"at": times(10, 40, DAY_S), "at_least_once": at_least_once, "on_error": "log"}
        engine, _ = await story.start("a", fails, **options)
        await story.start("b", works, **options)
        await asyncio.sleep(12 - story.now_s)
        cut(engine)
        await asyncio.sleep(40)
        before = len(story.runs), story.lab.store.read_cell("schedule/s", OUTCOME_CELL)
        mend(engine)
        assert await story.outcome(100) == ("succeeded", None, False)
        assert (len(story.runs), story.lab.store.read_cell("schedule/s", OUTCOME_CELL)) == before

    play(tell)


def delay_outcomes(engine, method, seconds):
    """Delay only the requests for the second cell."""
    real = getattr(engine, method)

    async def call(group, argument, *others):
        if OUTCOME_CELL in repr(argument):
            await asyncio.sleep(seconds)
        return await real(group, argument, *others)

    setattr(engine, method, call)


@BOTH
@pytest.mark.parametrize("method", ["read_cell", "write_cells"])
def test_a_second_cell_that_never_responds_delays_no_run(play, method, at_least_once):
    async def tell(story):
        engine, _ = await story.start("a", instant, every=3, at_least_once=at_least_once)
        delay_outcomes(engine, method, DAY_S)
        await asyncio.sleep(60)
        assert len(story.runs) == 20
        assert max(began - at for at, _, began in story.runs) < 0.1
        assert sum("outcome" in task.get_name() for task in asyncio.all_tasks()) == 1

    play(tell)


def test_a_new_leader_that_cannot_read_the_outcome_runs_on_time_and_flags_nothing(play):
    async def tell(story):
        _, first = await story.start("a", instant, at=times(10, 20, DAY_S))
        engine, _ = await story.start("b", hangs, at=times(10, 20, DAY_S))
        delay_outcomes(engine, "read_cell", DAY_S)
        await asyncio.sleep(20 - 0.05 - story.now_s)
        await stop(first)
        assert await story.outcome(25) == ("running", None, False)
        assert story.runs[-1][2] < 20.1 + FIRST_READ_S

    play(tell)


def test_a_rejected_write_of_an_outcome_is_logged_and_the_schedule_continues(play, caplog):
    async def job(*_):
        engines[0].fail_next("write_cells", NotAllowed("no"))

    async def tell(story):
        engines.append((await story.start("a", job, every=10))[0])
        await asyncio.sleep(35)
        assert len(story.runs) == 3

    engines = []
    play(tell)
    assert caplog.text.count("the outcome of a run was not recorded") == 3


@BOTH
@pytest.mark.parametrize(("every", "writes"), [(1, 1), (2, 1), (60, 2)])
def test_a_frequent_job_costs_one_write_for_each_run_and_any_other_two(play, every, writes, at_least_once):
    async def tell(story):
        engine, _ = await story.start("a", instant, every=every, at_least_once=at_least_once)
        await asyncio.sleep(every + 0.4)
        engine.calls.clear()
        await asyncio.sleep(50 * every)
        assert engine.calls.count("write_cells") == 50 * writes

    play(tell)


@BOTH
def test_writes_whose_responses_are_lost_repeat_no_run(play, at_least_once):
    async def job(*_):
        engines[0].fail_next("write_cells", OutcomeUnknown("lost"), after_effect=True, times=2)

    async def tell(story):
        engines.append((await story.start("a", job, every=5, at_least_once=at_least_once))[0])
        assert await story.outcome(54) == ("succeeded", None, False)
        assert [at for at, *_ in story.runs] == list(range(5, 55, 5))

    engines = []
    play(tell)


def test_a_stop_does_not_wait_for_an_outcome_alone(play):
    async def tell(story):
        engine = story.lab.engine()
        async with story.lab.connect(engine) as cluster:
            delay_outcomes(engine, "write_cells", DAY_S)
            task = asyncio.create_task(
                Schedule(cluster, "s", every=10, wall=lambda: story.now_s).run(instant)
            )
            await asyncio.sleep(11)
            await stop(task)
            await asyncio.sleep(1)  # the history is written meanwhile
            began_s = story.now_s
        assert story.now_s - began_s < 0.1

    play(tell)


SKIPS = {
    "no leader": (times(10, 20, DAY_S), times(10, 20, DAY_S), instant, True),
    "a long run": (times(10, 11, DAY_S), times(10, 11, DAY_S), works, False),
    "changed times": (times(10, DAY_S), times(10, 20, DAY_S), instant, False),
}


@pytest.mark.parametrize("cause", SKIPS)
def test_a_skipped_tick_is_flagged_unless_a_long_run_or_changed_times_explain_it(play, cause):
    before, after, job, is_flagged = SKIPS[cause]

    async def tell(story):
        _, first = await story.start("a", job, at=before, missed=Missed.SKIP)
        assert await story.outcome(15) == ("succeeded", None, False)
        await stop(first)
        await asyncio.sleep(100)
        await story.start("b", job, at=after, missed=Missed.SKIP)
        expected = ("skipped", "missed", True) if is_flagged else ("succeeded", None, False)
        assert await story.outcome(story.now_s + 5) == expected
        assert (await story.job()).last_run_ms == 10_000
        why = " ".join(statement.text for statement in await (await story.operations()).why())
        assert ("was skipped" in why) == is_flagged
        assert not (is_flagged and "hangs" in why)

    play(tell)


async def awaits_a_cancelled_task(*_):
    task = asyncio.create_task(hangs())
    task.cancel()
    await task


async def loses_a_lock(*_):
    raise LeadershipLost(Reason.EXPIRED)


async def loses_a_lock_in_a_group(*_):
    async with asyncio.TaskGroup() as group:
        group.create_task(loses_a_lock())


@pytest.mark.parametrize(
    ("job", "error"),
    [
        (fails, "KeyError"),
        (awaits_a_cancelled_task, "CancelledError"),
        (loses_a_lock, "LeadershipLost"),
        (loses_a_lock_in_a_group, "ExceptionGroup"),
    ],
)
def test_with_on_error_log_each_failure_is_recorded_and_the_term_continues(play, job, error, caplog):
    async def tell(story):
        await story.start("a", job, every=10, on_error="log")
        assert await story.outcome(35) == ("failed", error, True)
        assert len(story.runs) == 3
        assert len(await (await story.operations()).history()) == 1

    play(tell)
    assert [record.exc_info[0].__name__ for record in caplog.records] == [error] * 3


async def handles_its_task_groups_error():
    with pytest.raises(ExceptionGroup):
        await loses_a_lock_in_a_group()


async def leaves_its_task_marked_as_cancelled():
    """Like a library's own timeout that doesn't call `uncancel`."""
    asyncio.current_task().cancel()
    with pytest.raises(asyncio.CancelledError):
        await hangs()


@pytest.mark.parametrize("step", [handles_its_task_groups_error, leaves_its_task_marked_as_cancelled])
def test_with_on_error_log_a_job_that_handles_its_own_cancellation_succeeds_and_survives_a_loss(play, step):
    async def job(tick, term):
        await step()
        await (instant if tick.at == 10 else hangs)(tick, term)

    async def tell(story):
        _, task = await story.start("a", job, at=times(10, 20, DAY_S), on_error="log")
        assert await story.outcome(15) == ("succeeded", None, False)
        await asyncio.sleep(10)
        await (await story.operations()).resign()
        assert await story.outcome(40) == ("interrupted", "resigned", True)
        assert not task.done()

    play(tell)


def test_with_on_error_log_a_loss_that_arrives_in_a_group_does_not_end_the_schedule(play):
    async def job(_, term):
        try:
            await hangs()
        except asyncio.CancelledError:
            raise ExceptionGroup("", [LeadershipLost(term.reason)]) from None

    async def tell(story):
        _, task = await story.start("a", job, on_error="log")
        await until(lambda: story.runs)
        await (await story.operations()).resign()
        assert await story.outcome(30) == ("interrupted", "resigned", True)
        assert not task.done()

    play(tell)


def test_with_on_error_log_a_cancellation_still_ends_the_schedule(play):
    async def fails_to_clean_up(*_):
        try:
            await hangs()
        finally:
            raise KeyError

    async def tell(story):
        _, task = await story.start("a", fails_to_clean_up, on_error="log")
        await until(lambda: story.runs)
        await stop(task)
        assert task.cancelled()
        assert await story.outcome(30) == ("failed", "KeyError", False)  # nobody leads

    play(tell)


def test_with_at_least_once_the_pauses_after_a_failure_double_but_end_at_the_next_tick(play):
    async def tell(story):
        await story.start("a", loses_a_lock, at=times(10, 200, DAY_S), at_least_once=True, on_error="log")
        await asyncio.sleep(200.5 - story.now_s)
        assert [round(began) for *_, began in story.runs] == [10, 11, 13, 17, 25, 41, 73, 133, 193, 200]
        assert story.runs[-1][0] == 200

    play(tell)


def test_an_unknown_on_error_is_rejected(play):
    async def tell(story):
        with pytest.raises(InvalidInput, match=r'on_error.*"raise" or "log"'):
            await story.start("a", instant, on_error="ignore")

    play(tell)


def test_the_cells_are_written_as_in_the_fixture(play):
    async def tell(story):
        await story.start("a", fails, on_error="log")
        await asyncio.sleep(15)
        for cell in (SCHEDULE_CELL, OUTCOME_CELL):
            written = json.loads(story.lab.store.read_cell("schedule/s", cell).value)
            stored = json.loads(FIXTURE.read_text())["failed run"]["cells"][cell]
            assert written.keys() == stored.keys()
            assert written.get("run", {}).keys() == stored.get("run", {}).keys()

    play(tell)
