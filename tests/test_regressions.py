"""Ordinary programs that a change elsewhere has broken before. They use only the public API."""

import asyncio
import json
import pickle
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from unittest.mock import Mock

import pytest

import incumbent.blocking
from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.recipes import Lock, Semaphore, blocking, locked
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.linux]
INCUMBENT = (sys.executable, "-m", "incumbent")


@pytest.fixture
def url(tmp_path):
    return f"local://{tmp_path}/app"


@pytest.fixture
def cluster(url):
    with incumbent.blocking.connect(url, ttl=30) as connected:
        yield connected


@contextmanager
def started(*command):
    """A process that has printed its first line."""
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            yield process
        finally:
            process.kill()


def test_long_job_does_not_overlap_itself_when_its_leader_shuts_down(url):
    began, finished, ran_again, overlaps = threading.Event(), threading.Event(), threading.Event(), []

    def send_invoices():
        if not began.is_set():
            began.set()
            time.sleep(11)  # longer than the default handover_timeout
            finished.set()
        else:
            overlaps.append(not finished.is_set())
            ran_again.set()

    leader, standby = schedulers = [BackgroundScheduler(url, "billing", ttl=30) for _ in range(2)]
    for scheduler in schedulers:
        scheduler.add_job(send_invoices, "interval", seconds=0.5, id="invoices")
        scheduler.start()
        assert began.wait(30)
    try:
        leader.shutdown()
        assert ran_again.wait(30)
    finally:
        standby.shutdown()
    assert not any(overlaps)


def test_service_whose_loop_has_returned_is_a_problem(url, cluster):
    with incumbent.blocking.connect(url, ttl=30) as service:
        service.election("consumer").run(lambda term: term.check())
    (summary,) = cluster.elections()
    assert summary.problem.code == "no_candidates"


def test_drain_succeeds_while_the_leader_is_still_stopping(url, cluster):
    with (
        pytest.raises(incumbent.LeadershipLost),
        cluster.election("orders", candidate="a").campaign() as term,
    ):
        done = subprocess.run(
            [*INCUMBENT, "drain", url, "orders", "a", "--json"], capture_output=True, check=False
        )
        while term.is_valid:
            time.sleep(0.01)
    assert (done.returncode, json.loads(done.stdout)["ok"]) == (0, True)


BLOCKS_ITS_LOOP = """
import asyncio, sys, time, incumbent.recipes
async def main():
    async with incumbent.connect(sys.argv[1], ttl=120) as cluster, incumbent.recipes.Lock(cluster, "migrate").hold():
        time.sleep(3)
        print("holding", flush=True)
        time.sleep(60)
asyncio.run(main())
"""


def test_lock_becomes_free_when_a_script_is_killed_in_a_blocking_call(tmp_path):
    with redis(tmp_path) as server, incumbent.blocking.connect(server.url(), ttl=30) as cluster:
        with started(sys.executable, "-c", BLOCKS_ITS_LOOP, server.url()) as holder:
            holder.kill()
        with blocking.Lock(cluster, "migrate").try_hold(25) as term:
            assert term is not None


@pytest.mark.parametrize(
    "hold",
    [
        pytest.param(lambda cluster: Lock(cluster, "report").hold(), id="lock"),
        pytest.param(lambda cluster: Semaphore(cluster, "report", 1).hold(), id="semaphore"),
        pytest.param(lambda cluster: cluster.election("report").campaign(), id="campaign"),
    ],
)
async def test_nested_block_under_a_timeout_times_out(url, hold):
    async with incumbent.connect(url, ttl=30) as cluster, hold(cluster):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1), hold(cluster):
                pass


async def test_locked_function_times_out_inside_a_block_of_its_lock(url):
    async with incumbent.connect(url, ttl=30) as cluster, Lock(cluster, "report").hold():
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await locked(cluster, "report")(asyncio.sleep)(0)


def test_locked_calls_a_mock_without_a_warning(cluster, caplog):
    assert locked(cluster, "report")(Mock(return_value=7))() == 7
    assert "Celery" not in caplog.text


def test_blocking_run_enters_the_context_manager_that_its_work_returned(cluster):
    class Started(Exception):
        pass

    @contextmanager
    def consume(token):
        raise Started(token == election.leader().token)
        yield

    election = cluster.election("orders")
    with pytest.raises(Started, match="True"):
        election.run(lambda term: consume(term.token))


class Proxy:
    def __init__(self, target):
        self.target = target

    def __getattr__(self, name):
        return getattr(self.target, name)


async def test_lock_accepts_a_cluster_behind_a_proxy(url, cluster):
    with blocking.Lock(Proxy(cluster), "report").hold() as first:
        pass
    async with incumbent.connect(url, ttl=30) as other, Lock(Proxy(other), "report").hold() as second:
        assert second.token > first.token


async def test_slow_stop_finishes_after_its_leader_was_removed(url):
    log = []

    @asynccontextmanager
    async def consume(term):
        log.append("start")
        yield
        await asyncio.sleep(2)
        log.append("stop")

    async with incumbent.connect(url, ttl=3) as cluster, asyncio.timeout(30):
        election = cluster.election("orders", candidate="a")
        running = asyncio.create_task(election.run(consume))
        while not log:
            await asyncio.sleep(0.01)
        await election.operations.evict("a", force=True)
        while len(log) < 2:
            await asyncio.sleep(0.01)
        assert log[:2] == ["start", "stop"]
        running.cancel()
        await asyncio.wait([running])


async def test_lock_works_with_a_task_factory_that_accepts_no_context(url):
    asyncio.get_running_loop().set_task_factory(lambda loop, work: asyncio.Task(work, loop=loop))
    async with incumbent.connect(url, ttl=30) as cluster, Lock(cluster, "report").hold() as term:
        assert term.is_valid


@pytest.mark.parametrize(
    ("base", "arguments", "attribute"), [(blocking.Lock, (), "term"), (blocking.Semaphore, (2,), "slot")]
)
def test_subclass_keeps_what_it_holds_in_its_own_attribute(cluster, base, arguments, attribute):
    class Mutex(base):
        def __enter__(self):
            self.block = self.hold()
            setattr(self, attribute, held := self.block.__enter__())
            return held

        def __exit__(self, *error):
            delattr(self, attribute)
            self.block.__exit__(*error)

    mutex = Mutex(cluster, "mail", *arguments)
    with mutex as held:
        assert getattr(mutex, attribute) is held
    assert getattr(mutex, attribute, None) is None


CALLS_OF_A_LEADER = {
    "proclaim": lambda election: election.proclaim("10.0.0.1:80"),
    "handover": lambda election: election.handover().code != "no_leader",
    "resign": lambda election: election.resign(),
}


@pytest.mark.parametrize("verb", CALLS_OF_A_LEADER)
def test_process_that_leader_names_can_use_its_term(cluster, verb):
    def work(term):
        while term.is_valid and not done.wait(0.01):
            pass

    def lead(election):
        with suppress(incumbent.LeadershipLost), election.campaign() as term:
            work(term)

    for number in range(10):
        election, done = cluster.election(f"orders-{number}"), threading.Event()
        (thread := threading.Thread(target=lead, args=[election])).start()
        try:
            while not election.leader():
                pass
            assert CALLS_OF_A_LEADER[verb](election)
        finally:
            done.set()
            thread.join()


def test_run_on_a_copy_of_a_cluster_stops_with_the_copys_block(url):
    began = threading.Event()

    def work(term):
        began.set()
        while True:
            term.check()
            time.sleep(0.01)

    with ThreadPoolExecutor() as pool, pickle.loads(pickle.dumps(incumbent.blocking.connect(url))) as copy:
        running = pool.submit(copy.election("orders").run, work)
        assert began.wait(30)
    assert running.exception().reason == "closed"
