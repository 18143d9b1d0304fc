"""However many callers try without waiting, one of them gets a free lock, and none waits for a holder."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial

import pytest

from incumbent import Preference
from incumbent.engines.api import MEMBER_VALUE_BYTES_MAX, Waiting
from incumbent.leadership.core.skip_times import ATTENTIVE_MAX
from incumbent.leadership.state.member_value import CandidateInfo, member_value
from incumbent.recipes import Lock
from tests.leadership.lab import TTL_S, Lab, until
from tests.recipes.crowd import KINDS, attempt, keep_trying, unexplained
from tests.sim.loop import simulate

TRIP_S = 0.01
GIVING_UP = member_value("other", b"", CandidateInfo(gives_up=True))


def distant(lab, delay_s=lambda: TRIP_S / 2):
    engine = lab.engine()
    engine.on_request = engine.on_reply = lambda _: asyncio.sleep(delay_s())
    return engine


def plant(lab, value, group="lock/x"):
    """Add a member that does nothing by itself."""
    session = lab.store.open_session(600, str(lab.store.revision), 0)
    return lab.store.join(session.ref, group, value)


def try_lock(lab, cluster, hold_s=0):
    return asyncio.create_task(attempt(KINDS["lock"], cluster, lambda: lab.now_s, hold_s))


async def crowd(kind, sim):
    lab, rng = Lab(sim), sim.rng
    processes, tasks = rng.choice([(3, 1), (6, 1), (12, 1), (1, 6), (3, 3)])
    longest_s = rng.choice([0, TRIP_S, 10 * TRIP_S])
    async with AsyncExitStack() as stack:
        engines = [distant(lab, lambda: rng.expovariate(2 / TRIP_S)) for _ in range(processes)]
        clusters = [await stack.enter_async_context(lab.connect(engine)) for engine in engines]
        calls = await keep_trying(kind, clusters * tasks, lambda: lab.now_s, rng, longest_s, times=4)
        assert not any(group.members for group in lab.store.groups.values())
    assert unexplained(kind, calls) == []
    assert max(call.decided - call.began for call in calls) < TTL_S / 6


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    "seeds",
    [
        range(5),
        pytest.param(range(5, 16), marks=pytest.mark.slow),
        pytest.param(range(16, 400), marks=[pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(300)]),
    ],
    ids=["few", "more", "many"],
)
def test_none_means_that_another_caller_got_it(kind, seeds):
    for seed in seeds:
        simulate(partial(crowd, KINDS[kind]), seed=seed)


def test_an_uncontended_try_only_joins_and_leaves():
    async def story(sim):
        lab = Lab(sim)
        engine = distant(lab)
        async with lab.connect(engine) as cluster:
            await try_lock(lab, cluster)
            engine.calls.clear()
            assert (await try_lock(lab, cluster)).got
            assert engine.calls == ["stand", "leave"]

    simulate(story, seed=1)


@pytest.mark.parametrize("members", [[b"holder"], [b"holder", GIVING_UP], [GIVING_UP, b"waiter"]])
def test_no_task_waits_behind_a_holder_or_a_waiter(members):
    """The time doesn't grow with the number of tasks. A bare name is also what earlier releases write."""

    async def story(sim):
        lab = Lab(sim)
        for value in members:
            plant(lab, value)
        async with lab.connect(distant(lab)) as cluster:
            calls = await asyncio.gather(*(try_lock(lab, cluster) for _ in range(50)))
        assert not any(call.got for call in calls)
        assert max(call.ended - call.began for call in calls) < 10 * TRIP_S

    simulate(story, seed=1)


@pytest.mark.parametrize("leads", [False, True])
def test_a_try_far_back_learns_immediately_what_those_in_front_do(leads, monkeypatch):
    async def story(sim):
        lab = Lab(sim)
        ahead = [plant(lab, GIVING_UP) for _ in range(ATTENTIVE_MAX + 2)]
        claim = lab.store.claim

        def claim_with_narrow_cursor(member):
            """A watch from this cursor misses updates, as it may on real engines."""
            answer = claim(member)
            return replace(answer, cursor=10**9) if isinstance(answer, Waiting) else answer

        monkeypatch.setattr(lab.store, "claim", claim_with_narrow_cursor)
        async with lab.connect(distant(lab)) as cluster:
            trying = try_lock(lab, cluster)
            await asyncio.sleep(10 * TRIP_S)
            assert not trying.done()
            if leads:
                lab.store.update(ahead[0], b"holder")
            else:
                for member in ahead:
                    lab.store.remove(member.group, member.id, member.revision)
            changed_s = lab.now_s
            call = await trying
        assert bool(call.got) is not leads
        assert call.decided - changed_s < 5 * TRIP_S

    simulate(story, seed=1)


def test_a_holder_that_was_about_to_give_up_delays_nobody():
    async def story(sim):
        lab = Lab(sim)
        ahead = plant(lab, GIVING_UP)
        async with lab.connect(distant(lab)) as one, lab.connect(distant(lab)) as two:
            holding = try_lock(lab, one, hold_s=TTL_S)
            await until(lambda: len(lab.members("lock/x")) == 2)
            lab.store.remove(ahead.group, ahead.id, ahead.revision)
            await asyncio.sleep(10 * TRIP_S)
            call = await try_lock(lab, two)
            assert not call.got
            assert call.ended - call.began < 10 * TRIP_S
            assert (await holding).got

    simulate(story, seed=1)


def test_a_member_that_never_finishes_giving_up_delays_a_try_for_a_third_of_the_ttl():
    async def story(sim):
        lab = Lab(sim)
        plant(lab, GIVING_UP)
        async with lab.connect(distant(lab)) as cluster:
            call = await try_lock(lab, cluster)
        assert not call.got
        assert call.ended - call.began == pytest.approx(TTL_S / 3, abs=0.5)

    simulate(story, seed=1)


def test_a_response_from_before_the_release_turns_no_later_task_away():
    async def story(sim):
        lab = Lab(sim)
        engine, read = lab.engine(), asyncio.Event()

        async def delay_reads(method):
            if method == "roster":
                read.set()
                await asyncio.sleep(0.5)

        engine.on_reply = delay_reads
        async with lab.connect() as one, lab.connect(engine) as two:
            async with Lock(one, "x").hold():
                early = try_lock(lab, two)
                await read.wait()
            assert (await try_lock(lab, two)).got
            assert not (await early).got

    simulate(story, seed=1)


def test_a_try_with_the_largest_value_still_gives_up():
    async def story(sim):
        lab = Lab(sim)
        plant(lab, b"leader", "e")
        async with lab.connect() as cluster:
            election = cluster.election("e", candidate="a")
            async with election.try_campaign(0, bytes(MEMBER_VALUE_BYTES_MAX - 2)) as term:
                assert term is None
            assert lab.members() == ["leader"]

    simulate(story, seed=1)


def test_a_slot_with_only_a_member_that_gives_up_is_not_taken():
    async def story(sim):
        lab = Lab(sim)
        plant(lab, b"holder", "semaphore/x/0")
        ahead = plant(lab, GIVING_UP, "semaphore/x/1")
        async with lab.connect(distant(lab)) as cluster:
            trying = asyncio.create_task(attempt(KINDS["semaphore"], cluster, lambda: lab.now_s))
            await asyncio.sleep(20 * TRIP_S)
            lab.store.remove(ahead.group, ahead.id, ahead.revision)
            assert (await trying).got == "x#1"

    simulate(story, seed=1)


@pytest.mark.parametrize("obstacle", ["drained", "ineligible"])
@pytest.mark.parametrize("head_start_s", [0, TRIP_S, 1])
@pytest.mark.parametrize("waits", [False, True])
def test_a_try_does_not_give_up_behind_a_candidate_that_may_not_lead(obstacle, head_start_s, waits):
    """As when cron fires on a drained host and on another one."""

    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(distant(lab, lambda: TRIP_S)) as one, lab.connect(distant(lab)) as other:
            preference = Preference(eligible=lambda: obstacle != "ineligible")
            held_back = one.election("job", candidate="a", preference=preference)
            if obstacle == "drained":
                await held_back.operations.drain("a")

            async def campaign():
                async with held_back.campaign() if waits else held_back.try_campaign(0) as term:
                    assert term is None

            async with asyncio.TaskGroup() as tasks:
                first = tasks.create_task(campaign())
                await asyncio.sleep(head_start_s)
                async with other.election("job", candidate="b").try_campaign(0) as term:
                    assert term is not None
                first.cancel()

    simulate(story, seed=1)


@pytest.mark.parametrize("state", ["paused", "stopping"])
def test_a_try_does_not_wait_for_a_drained_holder_that_stays(state):
    async def story(sim):
        lab = Lab(sim)
        plant(lab, member_value("a", b"", CandidateInfo(ended="drained" if state == "stopping" else None)))
        async with lab.connect(distant(lab)) as cluster:
            operations = cluster.election("lock/x").operations
            await operations.drain("a")
            if state == "paused":
                await operations.pause()
            call = await try_lock(lab, cluster)
        assert not call.got
        assert call.ended - call.began < 10 * TRIP_S

    simulate(story, seed=1)
