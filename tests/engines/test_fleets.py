"""Long queues on every engine: what a handover costs, and that preferences work from far back."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from incumbent import Preference
from incumbent.leadership.core.skip_times import SKIP_S
from incumbent.recipes import Semaphore
from tests.engines.fleet import fleet, roomy_server
from tests.servers.every import EVERY

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

SIZE = 16
TTL_S = 600.0
LAST = str(SIZE - 1)


@pytest.fixture(
    scope="module",
    params=[
        each if each in ("etcd", "postgresql", "redis") else pytest.param(each, marks=pytest.mark.long)
        for each in EVERY
    ],
)
def url(request, tmp_path_factory):
    with roomy_server(request.param, tmp_path_factory.mktemp(request.param)) as url:
        yield url


@pytest.fixture(autouse=True)
def no_routine_checks(monkeypatch):
    """They would add to the counts, and make up for a missing wake-up."""
    monkeypatch.setattr("incumbent.leadership.campaign.queue_wait.CLAIM_AGAIN_S", TTL_S)
    monkeypatch.setattr("incumbent.leadership.campaign.queue_wait.STALL_S", 0)  # as in a long wait
    monkeypatch.setattr("incumbent.leadership.campaign.election_wait.LOOK_S_EACH", TTL_S)
    monkeypatch.setattr("incumbent.leadership.campaign.election_wait.UNWATCHED_S", 0)
    monkeypatch.setattr("incumbent.engines.wakeups.LOOK_EVERY_S", TTL_S)
    monkeypatch.setattr("incumbent.engines.etcd.members.LOOK_AGAIN_S", TTL_S)
    monkeypatch.setattr("incumbent.engines.etcd.watches.SILENT_PULSES_MAX", TTL_S)


@asynccontextmanager
async def long_queue(url, name, **last):
    """Candidates 0 to LAST in order, all of whom joined far back. `last` has the options of the last one."""
    async with fleet() as workers:
        for number in range(SIZE):
            await workers.add(url, name, lock=False, ttl=TTL_S, **(last if str(number) == LAST else {}))
        for _ in range(SIZE):
            await workers.hand_over()
            await workers.settle(0.05)
        yield workers


async def handovers_cost(workers, times=10):
    await workers.settle()
    before = workers.counts.copy()
    for _ in range(times):
        await workers.hand_over()
        await workers.settle(0.1)
    return {key: count / times for key, count in (workers.counts - before).items()}


@pytest.mark.parametrize("size", [30, pytest.param(100, marks=pytest.mark.long)])
async def test_a_handover_in_a_long_queue_wakes_only_its_front(url, size):
    async with fleet() as workers:
        for _ in range(size):
            await workers.add(url, f"handover-{size}", ttl=TTL_S)
        cost = await handovers_cost(workers)
    assert [term.candidate for term in workers.terms] == [str(number) for number in range(11)]
    # The leader and the next in line read at each of up to three changes, and when they start to watch.
    assert 0 < cost["reads"] <= 12
    assert url.startswith("local") or cost["claims"] <= 16  # it has no server to spare


async def test_a_new_candidate_wakes_only_the_front_of_a_long_queue(url):
    async with long_queue(url, "newcomer") as workers:
        await workers.settle(SKIP_S)  # each handover of the set-up may have left a timer that reads once
        before = workers.counts["reads"]
        await workers.add(url, "newcomer", lock=False, ttl=TTL_S)
        await workers.settle()
        assert workers.counts["reads"] - before <= 6


async def test_a_higher_priority_at_the_back_leads_next(url):
    async with long_queue(url, "priority") as workers:
        await workers.add(url, "priority", lock=False, ttl=TTL_S, preference=Preference(priority=1))
        await workers.settle()  # the next in line leads on the queue that it has read
        await workers.hand_over()
        assert workers.leaders == [str(SIZE)]


async def test_a_distant_candidate_that_becomes_eligible_is_preferred(url):
    ready = asyncio.Event()
    async with long_queue(url, "eligible") as workers:
        preference = Preference(priority=1, eligible=ready.is_set)
        await workers.add(url, "eligible", lock=False, ttl=TTL_S, preference=preference)
        ready.set()
        election = workers.clusters[0].election("eligible")
        async with asyncio.timeout(60):
            while [each.candidate for each in await election.candidates()][1] != str(SIZE):
                await asyncio.sleep(0.1)


async def test_a_named_successor_at_the_back_warms_up_and_takes_over(url):
    warmed = []

    async def warm_up():
        warmed.append(workers.leaders)

    async with long_queue(url, "successor", preference=Preference(warm_up=warm_up)) as workers:
        operations = workers.clusters[0].election("successor").operations
        assert (await operations.handover(to=LAST, warm_s=60, drain_s=0.1)).ok
        await workers.until(lambda: workers.leaders == [LAST])
        assert warmed == [["0"]]
        assert len(workers.terms) == SIZE + 2


async def test_drained_candidates_let_the_last_one_pass(url):
    async with long_queue(url, "drains") as workers:
        operations = workers.clusters[0].election("drains").operations
        for number in reversed(range(SIZE - 1)):
            await operations.drain(str(number))
        await workers.until(lambda: workers.leaders == [LAST])
        assert len(workers.terms) == SIZE + 2


async def test_a_semaphore_serves_a_long_queue_in_order(url):
    async with fleet() as workers:
        for number in range(SIZE):
            cluster = await workers.connect(url, ttl=TTL_S)
            workers.start(Semaphore(cluster, "slots", 2, holder=str(number)).hold)
            await workers.until(lambda: len(workers.terms) >= min(2, len(workers.tasks)))
            while len((await cluster.engine.roster("semaphore/slots/queue")).members) != max(0, number - 1):
                await asyncio.sleep(0.01)
        for _ in range(SIZE - 2):
            await workers.hand_over()
        assert [slot.term.candidate for slot in workers.terms] == [str(number) for number in range(SIZE)]
