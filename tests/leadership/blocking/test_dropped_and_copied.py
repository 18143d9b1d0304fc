"""A dropped cluster closes once nothing uses it, and its copies share one connection in each process."""

import copy
import gc
import multiprocessing
import pickle
import subprocess
import sys
import threading
import time
import weakref
from contextlib import suppress

import pytest

from incumbent import blocking
from incumbent.errors import EngineUnavailable, LockTaken
from incumbent.leadership import connect
from incumbent.leadership.blocking import connection
from incumbent.leadership.blocking.blocking import portal_of
from incumbent.recipes import Lock
from tests.engines.programs import run
from tests.guardian.harness import PATIENCE_S, wait_until
from tests.net.ports import free_addresses
from tests.releases.trees import released_env

SETTLE_S = 0.3
"""Long enough for a cluster to close by mistake."""


@pytest.fixture
def url(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "LOOK_S", 0.01)
    monkeypatch.setattr(connect, "DRAIN_S_MAX", 0.01)
    before = set(connection.open_connections())
    yield f"local://{tmp_path}/e"
    for each in set(connection.open_connections()) - before:
        each.close(PATIENCE_S)


def settle(dropped):
    wait_until(lambda: (gc.collect(), dropped() is None)[1], "the cluster is collected")
    time.sleep(SETTLE_S)


def pickled(cluster):
    return pickle.loads(pickle.dumps(cluster))


def candidate(cluster):
    with cluster.election("e").campaign() as term:
        return term.candidate


def candidate_then_close(cluster):
    with cluster:
        return candidate(cluster)


@pytest.mark.parametrize("duplicate", [pickled, copy.deepcopy])
def test_closing_a_copy_leaves_the_terms_of_the_others(url, duplicate):
    with blocking.connect(url, ttl=30) as cluster, Lock(duplicate(cluster), "l") as term:
        assert candidate_then_close(duplicate(cluster)) != term.candidate
        duplicate(cluster).close()
        assert term.is_valid


def test_a_cluster_that_is_dropped_after_lock_taken_needs_no_garbage_collection(url):
    def task():
        cluster = blocking.connect(url)
        with suppress(LockTaken), Lock(cluster, "l").hold(timeout=0):
            pytest.fail("entered")
        assert not Lock(cluster, "l").acquire(blocking=False)
        return portal_of(cluster)[0]

    with blocking.connect(url, ttl=30) as other, Lock(other, "l"):
        gc.disable()
        try:
            portal = task()
            wait_until(lambda: portal.closed, "the cluster closes")
        finally:
            gc.enable()


def test_a_scheduled_job_with_a_cluster_as_its_argument_has_the_same_id_in_each_process(url):
    from incumbent.contrib.apscheduler.job_ids import NewJob, describe_arguments

    jobs = [NewJob(print, None, (blocking.connect(each),), {}) for each in (url, url, url + "2")]
    one, same, other = map(describe_arguments, jobs)
    assert one == same != other


def test_a_stored_job_is_recognized_after_a_deployment_to_another_directory(tmp_path, monkeypatch):
    from apscheduler.triggers.interval import IntervalTrigger

    from incumbent.contrib.apscheduler.job_ids import DefaultIds, NewJob

    def job(directory, database):
        monkeypatch.chdir(directory)
        cluster = blocking.connect(f"postgresql://db/{database}?sslcert=client.pem")
        return NewJob("jobs:send", IntervalTrigger(hours=1), (cluster,), {})

    stored = {"jobs:send": job(tmp_path.parent, "app")}
    same, other = (
        DefaultIds(list).add(job(tmp_path, name), stored.get, replace=False, once_at=None)
        for name in ("app", "other")
    )
    assert same == "jobs:send" != other


DROPS = """
import gc, os, sys, threading, incumbent
from incumbent.recipes import Lock
from tests.guardian.harness import wait_until
gc.disable()
def task():
    with Lock(incumbent.blocking.connect(sys.argv[1], guardian=True, ttl=30), "l").hold():
        pass
for _ in range(3):
    task()
wait_until(lambda: threading.active_count() == 1, "the threads end")
try:
    os.waitpid(-1, os.WNOHANG)
except ChildProcessError:
    print("no children")
"""


@pytest.mark.slow
def test_dropped_clusters_leave_no_thread_or_guardian_even_without_a_collection(url):
    assert run(DROPS, url) == (0, "no children\n")


@pytest.mark.slow
def test_a_program_that_exits_while_a_dropped_cluster_closes_waits_for_it(url):
    program = """if True:
        import asyncio, sys, threading, incumbent.blocking
        from incumbent.leadership import connect
        close, closing = connect._close, threading.Event()
        async def close_slowly(*arguments):
            closing.set()
            await asyncio.sleep(0.2)
            await close(*arguments)
            print("closed")
        connect._close = close_slowly
        incumbent.blocking.connect(sys.argv[1]).elections()
        assert closing.wait(20)
    """
    assert run(program, url) == (0, "closed\n")


@pytest.mark.slow
def test_a_lock_that_was_entered_on_a_dropped_cluster_stays_held(url):
    program = f"""if True:
        import gc, os, sys, time
        from incumbent.blocking import connect
        from incumbent.recipes import Lock
        term = Lock(connect(sys.argv[1], ttl=30), "l").hold().__enter__()
        gc.collect()
        time.sleep({SETTLE_S})
        with Lock(connect(sys.argv[1], ttl=30), "l").try_hold(0) as other:
            print(term.is_valid, other, flush=True)
        os._exit(0)  # a slow exit would log that the first block was never left
    """
    assert run(program, url) == (0, "True None\n")


@pytest.mark.slow
def test_a_dropped_cluster_closes_only_after_a_waiting_job_has_ended(url):
    cluster = blocking.connect(url, ttl=30)
    (portal, inner), dropped = portal_of(cluster), weakref.ref(cluster._connections)

    async def lead():
        async with inner.election("e").campaign() as term:
            return term.is_valid

    with blocking.connect(url, ttl=30) as other, other.election("e").campaign():
        job = portal.begin(lead())
        del cluster
        settle(dropped)
    job.wait()
    assert job.result()
    wait_until(lambda: portal.closed, "the cluster closes")


@pytest.mark.slow
def test_a_dropped_cluster_closes_only_after_a_thread_that_outlasts_the_block(url):
    cluster = blocking.connect(url, ttl=3)
    (portal, inner), dropped = portal_of(cluster), weakref.ref(cluster._connections)
    working, done = threading.Event(), threading.Event()

    def work():
        with term.in_this_thread():
            working.set()
            done.wait(PATIENCE_S)

    with Lock(cluster, "l", ttl=30).hold() as term:
        threading.Thread(target=work).start()
        assert working.wait(PATIENCE_S)
    del cluster
    settle(dropped)
    was_closed = connect.context_of(inner).closed
    done.set()
    assert not was_closed
    wait_until(lambda: portal.closed, "the cluster closes")


@pytest.mark.slow
@pytest.mark.usefixtures("url")
def test_a_dropped_cluster_keeps_its_embedded_voter(tmp_path):
    host, port = free_addresses("a")["a"]
    cluster = blocking.connect(f"cluster://{tmp_path}/v?cluster=c&node=a&peers=a@{host}:{port}").__enter__()
    dropped = weakref.ref(cluster._connections)
    del cluster
    settle(dropped)
    with blocking.connect(f"cluster://{host}:{port}") as client:
        assert client.elections() == ()


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, pickled])
def test_a_copy_is_the_same_candidate_and_closes_with_the_original(url, duplicate):
    with blocking.connect(url) as cluster:
        same = duplicate(cluster)
        assert candidate(same) == candidate(cluster)
    for closed in (same, duplicate(cluster)):
        with pytest.raises(EngineUnavailable, match="closed"):
            candidate(closed)


def test_copies_of_clusters_with_equal_arguments_stay_separate(url):
    one, other = pickled([blocking.connect(url), blocking.connect(url)])
    assert candidate_then_close(one) != candidate_then_close(other)


@pytest.mark.slow
def test_only_the_latest_received_clusters_stay_connected(url):
    sent = [pickle.dumps(blocking.connect(url)) for _ in range(connection.RECEIVED_MAX + 1)]
    oldest, *latest = [portal_of(pickle.loads(each))[0] for each in sent]
    wait_until(lambda: oldest.closed, "the oldest closes")
    assert not any(portal.closed for portal in latest)


@pytest.mark.slow
@pytest.mark.parametrize(
    "address",
    [
        "postgresql://u:p@127.0.0.1:1/db",
        "mysql://u:p@127.0.0.1:1/db",
        "rediss://:p@127.0.0.1:1",
        "etcd://127.0.0.1:1",
        "zookeeper://127.0.0.1:1",
        "kubernetes://default",
        "cluster://127.0.0.1:1",
    ],
)
def test_a_pickled_cluster_of_each_engine_keeps_its_url(address):
    sent = pickle.dumps(blocking.connect(address))  # never connects
    assert pickle.loads(sent)._connections.arguments[0].args[0].text == address


@pytest.mark.slow
def test_a_cluster_that_an_earlier_release_pickled_can_be_used_and_pickled_again(url):
    program = "import pickle, sys, incumbent; pickle.dump(incumbent.blocking.connect(sys.argv[1]), sys.stdout.buffer)"
    old = pickle.loads(
        subprocess.check_output([sys.executable, "-c", program, url], env=released_env("0.4.0"))
    )
    assert candidate(old) == candidate(pickled(old))


@pytest.mark.slow
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_the_tasks_of_a_pool_share_a_connection_except_one_that_closes_its_copy(url, method):
    with blocking.connect(url, ttl=30) as cluster, multiprocessing.get_context(method).Pool(1) as pool:
        tasks = (candidate, candidate, candidate_then_close, candidate)
        first, second, closing, last = [pool.apply_async(task, [cluster]).get(PATIENCE_S) for task in tasks]
        assert first == second == last
        assert len({first, closing, candidate(cluster)}) == 3
