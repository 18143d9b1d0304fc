"""A client gives up a term without running work once the application's event loop has been silent for a TTL."""

import asyncio
import itertools
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from incumbent import LockTaken, Reason
from incumbent.leadership.core.idle_work import IdleWork
from incumbent.leadership.core.workers import Workers
from incumbent.recipes import Missed, blocking
from incumbent.system.loop_ping import DELAYS_MAX
from incumbent.system.portal import LOOK_S
from tests.leadership.core.simulation import HostLoops, acquired
from tests.leadership.lab import TTL_S, Lab, until
from tests.leadership.simulated_client import client_of, watching_hosts
from tests.sim.loop import simulate

LATEST_S = TTL_S + 2 * LOOK_S + 0.1
HANG_S = 10 * TTL_S


class Pair:
    """Two processes with clients. The event loop of the first can hang."""

    def __init__(self, sim):
        self.lab = Lab(sim)
        self.loops = HostLoops(sim.loop)
        self.engine = self.lab.engine()
        self._began_s = self.lab.now_s
        self._tasks = []

    @asynccontextmanager
    async def connected(self):
        async with self.lab.connect(self.engine) as first, self.lab.connect() as second:
            self.client = client_of(first, self.loops)
            self.other = client_of(second, self.loops)
            with watching_hosts(self.loops):
                yield self
                for task in self._tasks:
                    task.cancel()
                await asyncio.wait(self._tasks)

    @property
    def now_s(self):
        return self.lab.now_s - self._began_s

    def start(self, work, host="first"):
        self._tasks.append(self.loops.start(host, work))
        return self._tasks[-1]

    def hang(self, seconds=HANG_S):
        return self.loops.start(None, self.loops.block("first", seconds))

    def schedule(self, client, **options):
        return blocking.Schedule(client, "s", wall=lambda: self.now_s, **{"every": 10, **options})


def play(story, seed=1):
    async def main(sim):
        async with Pair(sim).connected() as pair, asyncio.timeout(3600):
            await story(pair)

    simulate(main, seed=seed)


async def enter(hold):
    async with hold as held:
        return getattr(held, "term", held).token


async def token_of(term):
    return term.token


WAITS = {
    "lock": lambda client: enter(client.lock("x").hold()),
    "timed lock": lambda client: enter(client.lock("x").hold(timeout=100)),
    "acquire": lambda client: enter(acquired(client.lock("x"))),
    "semaphore": lambda client: enter(client.semaphore("x", 1).hold()),
    "campaign": lambda client: enter(client.election("x").campaign()),
    "run": lambda client: client.election("x").run_async(token_of),
}
HOLDS = {
    "semaphore": lambda client: client.semaphore("x", 1).hold(),
    "campaign": lambda client: client.election("x").campaign(),
    "run": lambda client: client.election("x").campaign(),
}


def hold_of(form, client):
    return HOLDS[form](client) if form in HOLDS else client.lock("x").hold()


@pytest.mark.parametrize("form", WAITS)
def test_a_hung_waiter_gives_up_its_term_after_a_ttl_and_queues_again(form, caplog):
    async def story(pair):
        async with hold_of(form, pair.other):
            waiter = pair.start(WAITS[form](pair.client))
            await asyncio.sleep(1)
            pair.hang()
        released_s = pair.now_s
        await asyncio.sleep(0.1)
        token = await WAITS[form](pair.other)
        assert TTL_S <= pair.now_s - released_s <= LATEST_S
        assert await waiter > token

    play(story)
    (message,) = caplog.messages
    assert "loop_stall: the event loop of thread 'MainThread' has not run for 6." in message


def test_many_waiters_of_one_hung_loop_delay_the_others_by_one_ttl_in_all():
    async def story(pair):
        async with pair.other.lock("x"):
            waiters = [pair.start(WAITS["lock"](pair.client)) for _ in range(20)]
            await asyncio.sleep(1)
            pair.hang()
        released_s = pair.now_s
        await until(lambda: not pair.lab.members("lock/x"))
        await asyncio.sleep(0.1)
        await WAITS["lock"](pair.other)
        assert pair.now_s - released_s <= LATEST_S + 0.2
        assert len(set(await asyncio.gather(*waiters))) == 20

    play(story)


@pytest.mark.parametrize(("timeout", "ends_s"), [(100, 100), (5, 1 + HANG_S + 0.5)])
def test_a_waiter_that_queues_again_keeps_its_original_timeout(timeout, ends_s):
    async def story(pair):
        async with pair.other.lock("x"):
            began_s = pair.now_s
            waiter = pair.start(enter(pair.client.lock("x").hold(timeout)))
            await asyncio.sleep(1)
            pair.hang()
        await asyncio.sleep(0.1)
        async with pair.other.lock("x"):
            with pytest.raises(LockTaken):
                await waiter
            assert pair.now_s - began_s == pytest.approx(ends_s, abs=0.1)

    play(story)


@pytest.mark.parametrize("timeout", [0, 5])
def test_a_waiter_that_wakes_after_its_timeout_gets_a_lock_that_is_free(timeout):
    async def story(pair):
        waiter = pair.start(enter(pair.client.lock("x").try_hold(timeout)))
        await asyncio.sleep(0)
        pair.hang()
        await asyncio.sleep(0.1)
        token = await WAITS["lock"](pair.other)
        assert await waiter > token

    play(story)


def test_a_waiter_whose_loop_is_blocked_for_less_than_a_ttl_keeps_its_term(caplog):
    async def story(pair):
        async with pair.other.lock("x"):
            waiter = pair.start(WAITS["lock"](pair.client))
            await asyncio.sleep(1)
            pair.hang(TTL_S - 0.1)
        await asyncio.sleep(0.1)
        assert await WAITS["lock"](pair.other) > await waiter

    play(story)
    assert not caplog.messages


@pytest.mark.parametrize("form", ["lock", "acquire", "semaphore", "schedule", "thread of an earlier run"])
def test_running_work_keeps_its_term_while_its_loop_hangs(form, caplog):
    async def story(pair):
        terms = []

        async def work(*arguments):
            terms.append(arguments[-1])
            await asyncio.Event().wait()

        async def thread(term):
            with term.in_this_thread():
                await work(term)

        async def start_thread(_, term):
            pair.start(thread(term), host=None)

        async def block():
            hold = acquired(pair.client.lock("x")) if form == "acquire" else hold_of(form, pair.client)
            async with hold as held:
                await work(getattr(held, "term", held))

        jobs = {"schedule": work, "thread of an earlier run": start_thread}
        pair.start(pair.schedule(pair.client).run_async(jobs[form]) if form in jobs else block())
        await until(lambda: terms)
        await pair.hang()
        assert terms[0].is_valid

    play(story)
    reports = caplog.text.count("event loop is blocked, and its work keeps all others out")
    assert reports == (0 if form == "acquire" else HANG_S // TTL_S - 1)


def recording(runs, host):
    async def job(tick, term):
        runs.append((tick.at, host, term))

    return job


def test_a_schedule_that_hangs_between_runs_is_replaced_and_campaigns_again():
    async def story(pair):
        runs = []
        pair.start(pair.schedule(pair.client).run_async(recording(runs, "first")))
        await until(lambda: runs)
        second = pair.start(pair.schedule(pair.other).run_async(recording(runs, "second")), "second")
        await asyncio.sleep(1)
        hanging = pair.hang()
        await asyncio.sleep(LATEST_S)
        assert runs[0][2].reason is Reason.LOOP_STALL
        await hanging
        second.cancel()
        await until(lambda: runs[-1][1] == "first")
        assert [at for at, *_ in runs] == [10 * (n + 1) for n in range(len(runs))]

    play(story)


async def keep_blocking(pair, host, calls_s):
    """Back-to-back blocking calls, with only a few turns of the loop between them."""
    for call_s in itertools.cycle(calls_s):
        await asyncio.shield(pair.loops.block(host, call_s * TTL_S))


SLOW_CALLS = {"even": [1.4], "long": [10], "uneven": [9, 1.1, 1.1, 1.1, 0.2]}


@pytest.mark.parametrize("calls", SLOW_CALLS)
@pytest.mark.parametrize("form", [*WAITS, "short timeout"])
def test_work_begins_on_a_loop_that_only_runs_between_long_calls(form, calls):
    async def story(pair):
        waits = WAITS | {"short timeout": lambda client: enter(client.lock("x").hold(timeout=5))}
        waiter = pair.start(waits[form](pair.client))
        pair.start(keep_blocking(pair, "first", SLOW_CALLS[calls]), None)
        assert await asyncio.wait_for(waiter, 30 * max(SLOW_CALLS[calls]) * TTL_S)

    play(story)


@pytest.mark.parametrize("calls", SLOW_CALLS)
@pytest.mark.parametrize("hosts", [["first"], ["first", "second"]], ids=["one process", "two processes"])
def test_a_schedule_runs_on_loops_that_only_run_between_long_calls(hosts, calls):
    async def story(pair):
        runs = []
        for host, client in zip(hosts, (pair.client, pair.other), strict=False):
            pair.start(pair.schedule(client, every=1).run_async(recording(runs, host)), host)
            pair.start(keep_blocking(pair, host, SLOW_CALLS[calls]), None)
        await until(lambda: len(runs) >= 3, within_s=50 * max(SLOW_CALLS[calls]) * TTL_S)
        assert len({at for at, *_ in runs}) == len(runs)

    play(story)


@pytest.mark.parametrize(("prompt_s", "limit_s"), [(3, 2 * HANG_S), (2 * DELAYS_MAX * LOOK_S + 3, TTL_S)])
def test_a_loop_that_was_slow_gets_twice_that_time_until_it_has_responded_for_a_while(prompt_s, limit_s):
    async def story(pair):
        runs = []
        pair.start(pair.schedule(pair.client, every=1).run_async(recording(runs, "first")))
        await until(lambda: runs)
        await pair.hang()
        await asyncio.sleep(prompt_s + 0.5)
        term = runs[-1][2]
        assert term.is_valid
        began_s = pair.now_s
        pair.hang(5 * HANG_S)
        await until(lambda: term.reason, within_s=5 * HANG_S)
        assert pair.now_s - began_s == pytest.approx(limit_s, abs=4 * LOOK_S)
        assert term.reason is Reason.LOOP_STALL

    play(story)


@pytest.mark.parametrize("write", ["done", "on its way"])
def test_a_run_that_was_recorded_but_never_began_is_left_to_the_next_leader(write):
    async def story(pair):
        runs = []
        pair.start(pair.schedule(pair.client).run_async(recording(runs, "first")))
        await until(lambda: runs)
        pair.start(
            pair.schedule(pair.other, missed=Missed.RUN_ALL).run_async(recording(runs, "second")), "second"
        )

        async def delay_release(method):
            if method == "leave":
                await asyncio.sleep(2)

        async def hang_during_write(method):
            if method == "write_cells" and pair.now_s >= 20:
                pair.engine.on_request = delay_release
                pair.hang()
                await asyncio.sleep(0.01 if write == "done" else LATEST_S + 0.5)

        pair.engine.on_request = hang_during_write
        await asyncio.sleep(HANG_S + 20)
        assert [run[:2] for run in runs[:3]] == [(10, "first"), (20, "second"), (30, "second")]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("at_least_once", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_random_hangs_neither_repeat_nor_lose_nor_overlap_runs(seed, at_least_once):
    async def story(pair):
        rng = pair.lab.sim.rng
        events = []

        async def delay(_):
            await asyncio.sleep(rng.uniform(0, 0.2))

        async def job(tick, _):
            events.append(tick.at)
            await asyncio.sleep(0.1)
            events.append(tick.at)

        async def keep_hanging(host):
            while True:
                await asyncio.sleep(rng.uniform(0, 10))
                await asyncio.shield(pair.loops.block(host, rng.uniform(0, 3 * TTL_S)))

        pair.engine.on_request = delay
        for host, client in (("first", pair.client), ("second", pair.other)):
            schedule = pair.schedule(client, every=1, missed=Missed.RUN_ALL, at_least_once=at_least_once)
            pair.start(schedule.run_async(job), host)
            pair.start(keep_hanging(host), None)
        await until(lambda: len(events) >= 300, within_s=1000)
        assert events[:300] == [events[0] + n // 2 for n in range(300)]

    play(story, seed)


def test_work_that_has_resumed_stays_in_the_record_and_dismissed_work_never_resumes():
    workers = Workers()
    worker = Mock(is_running=lambda: True)
    workers.add(worker)
    idle = IdleWork()
    assert idle.resume()
    assert not idle.dismiss(workers, worker)
    assert not workers.close_if_idle()
    idle = IdleWork()
    assert idle.dismiss(workers, worker)
    assert not idle.resume()
    assert workers.close_if_idle()
