"""A burst of locks waits in the client. The simulated engine is 50 ms away and serves few calls at a time."""

import asyncio
from collections import Counter

import pytest

from incumbent.errors import EngineUnavailable, NotAllowed
from incumbent.leadership.connect import OUTAGE_S, context_of
from incumbent.leadership.support.turns import (
    ADMISSION_SHARE,
    IN_FLIGHT_MAX,
    IN_FLIGHT_START,
    RELEASE_SHARE,
    Turns,
)
from incumbent.leadership.term import Term
from incumbent.recipes import Lock, Semaphore
from tests.leadership.lab import TTL_S, Lab, cut, mend
from tests.sim.loop import simulate


class Distant:
    """Renewals have their own connection, as in the real engines."""

    def __init__(self, lab, connections, delay_s=0.05):
        self.delay_s = delay_s
        self.engine = lab.engine()
        self.engine.on_request = self._delay
        self.calls = Counter()
        self.in_flight = self.in_flight_max = 0
        self._connections = asyncio.Semaphore(connections)

    async def _delay(self, method):
        self.calls[method] += 1
        if method == "renew":
            return
        self.in_flight += method == "stand"
        self.in_flight_max = max(self.in_flight_max, self.in_flight)
        try:
            async with self._connections:
                await asyncio.sleep(self.delay_s)
        finally:
            self.in_flight -= method == "stand"


async def enter(block, hold_s=0):
    async with block as value:
        if hold_s:
            await asyncio.sleep(hold_s)
        return value


def start(blocks):
    return [asyncio.create_task(enter(block)) for block in blocks]


def test_a_burst_keeps_the_engine_busy_without_wasting_calls():
    async def story(sim):
        lab = Lab(sim)
        far = Distant(lab, 2)
        async with lab.connect(far.engine) as cluster:
            began = lab.now_s
            terms = await asyncio.gather(*start(Lock(cluster, str(n)).hold() for n in range(300)))
            assert all(terms)
            assert far.calls["stand"] == far.calls["leave"] == 300
            assert lab.now_s - began < 300 * 0.05 / 0.9  # two calls for each lock, on two connections
            assert far.in_flight_max <= 2 * IN_FLIGHT_START

    simulate(story, seed=1)


@pytest.mark.slow
def test_the_limit_grows_on_an_engine_that_keeps_up():
    async def story(sim):
        lab = Lab(sim)
        far = Distant(lab, 10_000)
        async with lab.connect(far.engine) as cluster:
            await asyncio.gather(*start(Lock(cluster, str(n)).hold() for n in range(1000)))
            assert far.in_flight_max == IN_FLIGHT_MAX

    simulate(story, seed=1)


def test_the_limit_does_not_grow_when_calls_only_queue():
    async def story(sim):
        lab = Lab(sim)
        near = Distant(lab, 1, delay_s=0.001)
        async with lab.connect(near.engine) as cluster:
            await asyncio.gather(*start(Lock(cluster, str(n)).hold() for n in range(200)))
            assert IN_FLIGHT_START <= near.in_flight_max <= IN_FLIGHT_START + 2

    simulate(story, seed=1)


@pytest.mark.slow
def test_the_limit_grows_after_the_engine_has_moved_further_away():
    async def story(sim):
        lab = Lab(sim)
        far = Distant(lab, 10_000, delay_s=0.001)
        async with lab.connect(far.engine) as cluster:
            for far.delay_s in (0.001, *[0.05] * 10):
                await enter(Lock(cluster, "one").hold())
            await asyncio.gather(*start(Lock(cluster, str(n)).hold() for n in range(400)))
            assert far.in_flight_max == IN_FLIGHT_MAX

    simulate(story, seed=1)


def test_requests_at_the_back_of_a_burst_have_no_candidate_yet():
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(Distant(lab, 2).engine) as cluster:
            campaigns = [Lock(cluster, str(n)).hold() for n in range(100)]
            burst = start(campaigns)
            for wait_s, expected in ((0.01, 0), (0.06, (1 + ADMISSION_SHARE) * IN_FLIGHT_START)):
                await asyncio.sleep(wait_s)  # opening the session takes 50 ms
                assert sum(campaign._queued_candidate is not None for campaign in campaigns) == expected
            assert all(await asyncio.gather(*burst))

    simulate(story, seed=1)


def test_a_session_that_cannot_be_opened_does_not_block_locks_on_another():
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            await enter(Lock(cluster, "first").hold())
            cut(engine, "open_session")
            burst = start(Lock(cluster, str(n), fenced=True).hold() for n in range(50))
            await asyncio.sleep(1)
            assert await enter(Lock(cluster, "free").try_hold(0))
            mend(engine)
            assert all(await asyncio.gather(*burst))

    simulate(story, seed=1)


def test_a_burst_with_a_wrong_password_logs_in_once():
    async def story(sim):
        lab, requests = Lab(sim), []

        async def reject(method):
            requests.append(method)
            await asyncio.sleep(1)
            raise NotAllowed("wrong password")

        engine = lab.engine()
        engine.on_request = reject
        async with lab.connect(engine) as cluster:
            burst = start(Lock(cluster, str(n)).try_hold(0) for n in range(100))
            errors = await asyncio.gather(*burst, return_exceptions=True)
        assert {type(error) for error in errors} == {NotAllowed}
        assert requests == ["open_session"]

    simulate(story, seed=1)


def test_requests_that_wait_for_a_holder_do_not_block_other_names():
    async def story(sim):
        lab = Lab(sim)
        names = [str(n) for n in range(ADMISSION_SHARE * IN_FLIGHT_MAX + 1)]
        async with lab.connect() as holder, lab.connect() as cluster:
            holders = [asyncio.create_task(enter(Lock(holder, name).hold(), 2)) for name in names]
            await asyncio.sleep(0.5)
            waiting = start(Lock(cluster, name).hold() for name in names)
            await asyncio.sleep(0.1)  # so that they are ahead of the next request
            assert await enter(Lock(cluster, "free").try_hold(1))
            assert not any(task.done() for task in waiting)
            await asyncio.gather(*holders, *waiting)

    simulate(story, seed=1)


def test_releases_and_elections_go_ahead_of_a_burst():
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(Distant(lab, 2).engine) as cluster:
            async with Lock(cluster, "held").hold():
                burst = start(Lock(cluster, str(n)).hold() for n in range(200))
                await asyncio.sleep(1)
            assert lab.members("lock/held") == []
            assert await enter(cluster.election("e").campaign())
            assert sum(task.done() for task in burst) < 100
            await asyncio.gather(*burst)

    simulate(story, seed=1)


@pytest.mark.slow
@pytest.mark.parametrize("make", [Lock, lambda cluster, name: Semaphore(cluster, name, 1)])
def test_a_caller_that_would_skip_its_work_outlasts_a_burst(make):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(Distant(lab, 1).engine) as cluster:
            began = lab.now_s
            burst = start(make(cluster, str(n))._hold_unless_taken() for n in range(150))
            assert all(await asyncio.gather(*burst))
            assert lab.now_s - began > 2 * TTL_S

    simulate(story, seed=1)


@pytest.mark.slow
def test_a_timeout_of_zero_raises_in_a_long_burst_instead_of_reporting_a_taken_lock():
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(Distant(lab, 1).engine) as cluster:
            burst = start(Lock(cluster, str(n)).try_hold(0) for n in range(150))
            results = await asyncio.gather(*burst, return_exceptions=True)
            assert {type(result) for result in results} == {Term, EngineUnavailable}

    simulate(story, seed=1)


@pytest.mark.slow
@pytest.mark.parametrize("timeout", [0, 600])
def test_the_first_semaphores_of_a_burst_do_not_wait_for_the_last(timeout):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(Distant(lab, 4).engine) as cluster:
            began = lab.now_s
            semaphores = [Semaphore(cluster, str(n), 1) for n in range(300)]
            burst = start(
                each.try_hold(timeout) if timeout else each._hold_unless_taken() for each in semaphores
            )
            assert await burst[0]
            first_s = lab.now_s - began
            assert all(await asyncio.gather(*burst))
            assert first_s < (lab.now_s - began) / 5

    simulate(story, seed=1)


def test_a_password_that_is_rejected_during_a_burst_is_logged_once(caplog):
    async def story(sim):
        async def reject(method):
            if method != "renew":
                raise NotAllowed("wrong password")

        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster, Lock(cluster, "held").hold():
            engine.on_request = reject
            burst = start(Lock(cluster, str(n)).hold() for n in range(20))
            errors = await asyncio.gather(*burst, return_exceptions=True)
            assert {type(error) for error in errors} == {NotAllowed}
            await asyncio.sleep(0.01)
            mend(engine)

    simulate(story, seed=1)
    assert sum("may still be in the queue" in message for message in caplog.messages) == 1


def test_a_request_that_gives_up_before_its_turn_sends_nothing():
    async def story(sim):
        lab = Lab(sim)
        far = Distant(lab, 1)
        async with lab.connect(far.engine) as cluster:
            began = lab.now_s
            terms = await asyncio.gather(
                *start(Lock(cluster, str(n)).try_hold(0.5, raise_on_outage=False) for n in range(100))
            )
            assert terms[0] is not None
            assert terms[-1] is None
            assert lab.now_s - began < 0.5 + TTL_S / 3
            await asyncio.sleep(TTL_S)
            assert far.calls["stand"] < 50
            assert not any(lab.members(f"lock/{n}") for n in range(100))
            assert await enter(Lock(cluster, "99").try_hold(0.5))

    simulate(story, seed=1)


def test_an_outage_fails_a_whole_burst_together():
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            await enter(Lock(cluster, "first").hold())
            cut(engine)
            began = lab.now_s
            burst = start(Lock(cluster, str(n)).try_hold(0) for n in range(50))
            errors = await asyncio.gather(*burst, return_exceptions=True)
            assert {type(error) for error in errors} == {EngineUnavailable}
            assert all("cut off" in str(error) for error in errors)
            assert lab.now_s - began == pytest.approx(OUTAGE_S, abs=0.1)
            mend(engine)
            assert all(await asyncio.gather(*start(Lock(cluster, str(n)).hold() for n in range(50))))

    simulate(story, seed=1)


@pytest.mark.parametrize("granted", [False, True])
def test_a_cancelled_wait_does_not_use_up_a_turn(granted):
    async def story(sim):
        async with Lab(sim).connect() as cluster:
            lane = Turns(context_of(cluster).environment.clock, TTL_S, TTL_S).joins
            turns = [await lane.turn() for _ in range(IN_FLIGHT_START)]
            first, second = asyncio.create_task(lane.turn()), asyncio.create_task(lane.turn())
            await asyncio.sleep(1)
            assert not first.done()
            if granted:
                turns[0].end(answered=False)
            first.cancel()
            turns[0].end(answered=False)
            assert await asyncio.wait_for(second, 1)

    simulate(story, seed=1)


def break_names(engine, method):
    """Make `method` fail for the locks named broken-N, until it is deleted. Returns the groups that it failed for."""
    failed, real = set(), getattr(engine, method)

    async def call(first, *arguments):
        group = arguments[0] if method == "stand" else first.group
        if "broken" in group and method in vars(engine):
            failed.add(group)
            raise EngineUnavailable("only this name")
        return await real(first, *arguments)

    setattr(engine, method, call)
    return failed


@pytest.mark.parametrize("method", ["stand", "leave"])
def test_names_that_keep_failing_do_not_block_other_locks(method):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        failed = break_names(engine, method)
        async with lab.connect(engine) as cluster:
            names = range(IN_FLIGHT_START * (1 if method == "stand" else RELEASE_SHARE))
            context_of(cluster).lock_turns.adjust = lambda *_: None  # the limit stays as it is
            broken = start(Lock(cluster, f"broken-{n}").hold() for n in names)
            await asyncio.sleep(0.1)
            assert await enter(Lock(cluster, "good").try_hold(TTL_S))
            assert lab.members("lock/good") == []
            assert len(failed) == len(names)
            delattr(engine, method)
            assert all(await asyncio.gather(*broken))

    simulate(story, seed=1)


def test_only_so_many_failing_calls_give_up_their_turns(monkeypatch):
    monkeypatch.setattr("incumbent.leadership.support.turns.FAILING_MAX", 3)

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            for _ in range(2):  # the second time shows that every place was given back
                context_of(cluster).lock_turns.limit = 4
                failed = break_names(engine, "stand")
                broken = start(Lock(cluster, f"broken-{n}").hold() for n in range(10))
                await asyncio.sleep(TTL_S)
                assert len(failed) == 4 + 3
                del engine.stand
                assert all(await asyncio.gather(*broken))

    simulate(story, seed=1)
