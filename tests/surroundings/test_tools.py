"""Locks beside the application's tools: frozen clocks, time limits, debuggers, trio and task queues."""

import ctypes
import json
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress

import pytest

import incumbent
from incumbent.recipes import Lock
from tests.engines.programs import run
from tests.guardian.harness import PATIENCE_S, wait_until
from tests.servers.redis import redis
from tests.surroundings.programs import SRC, installed

TOOLS = ("dask==2027.1.0", "debugpy==1.8.23", "distributed==2027.1.0", "rq==3.1.0")
pytestmark = pytest.mark.slow


@pytest.fixture
def url(tmp_path):
    return f"local://{tmp_path}/e"


@pytest.fixture
def tools(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{SRC}{os.pathsep}{installed(TOOLS)}")


FROZEN = """
import sys, time, freezegun, time_machine
def wait_for_renewal(term):
    deadline_ns = term._term_state.deadline_ns
    while term._term_state.deadline_ns == deadline_ns:
        term.check()
        time.sleep(0.01)
with {freeze} as frozen:
    from incumbent.blocking import connect
    from incumbent.recipes import Lock
    lock = Lock(connect(sys.argv[1], ttl=4), "l")
    with lock.hold() as term, Lock(connect(sys.argv[1]), "l").try_hold(0.2) as other:
        assert other is None
        frozen.move_to("2034-01-01")
        wait_for_renewal(term)
with lock.hold() as term:
    wait_for_renewal(term)
"""


@pytest.mark.parametrize(
    "freeze",
    [
        "freezegun.freeze_time('2024-01-01')",
        pytest.param("time_machine.travel('2024-01-01', tick=False)", marks=pytest.mark.long),
    ],
    ids=["freezegun", "time-machine"],
)
def test_leases_and_timeouts_use_real_time_during_and_after_frozen_time(url, freeze):
    assert run(FROZEN.format(freeze=freeze), url) == (0, "")


@pytest.mark.long
def test_an_async_cluster_keeps_its_lock_under_freezegun_with_real_asyncio(url):
    program = """if True:
        import asyncio, sys, freezegun, incumbent.recipes
        async def main():
            async with incumbent.connect(sys.argv[1], ttl=4) as cluster:
                async with incumbent.recipes.Lock(cluster, "l").hold():
                    await asyncio.sleep(5)
        with freezegun.freeze_time("2024-01-01", real_asyncio=True):
            asyncio.run(main())
    """
    assert run(program, url) == (0, "")


def test_an_exception_from_another_thread_ends_a_wait_and_leaves_the_queue(url):
    """This is how Dramatiq enforces a time limit."""

    class TimeLimit(BaseException):
        pass

    def actor():
        with suppress(TimeLimit), waiter.election("e").campaign():
            pass

    with incumbent.blocking.connect(url, ttl=30) as holder, incumbent.blocking.connect(url, ttl=30) as waiter:
        election, thread = holder.election("e"), threading.Thread(target=actor)
        with election.campaign():
            thread.start()
            wait_until(lambda: len(election.candidates()) == 2, "the actor waits")
            ctypes.pythonapi.PyThreadState_SetAsyncExc(
                ctypes.c_ulong(thread.ident), ctypes.py_object(TimeLimit)
            )
            wait_until(lambda: not thread.is_alive(), "the wait ends")
            wait_until(lambda: len(election.candidates()) == 1, "the actor leaves the queue")


@pytest.mark.linux  # trio rejects the imitation of macOS
def test_trio_gets_an_error_whose_advice_works(url):
    import trio

    async def main(cluster):
        with pytest.raises(incumbent.Unsupported, match=r"trio\.to_thread"):
            await incumbent.connect(url).__aenter__()
        with pytest.raises(incumbent.Unsupported, match=r"trio\.to_thread"):
            await Lock(cluster, "l").holder()
        assert await trio.to_thread.run_sync(cluster.election("e").leader) is None

    with incumbent.blocking.connect(url) as cluster:
        trio.run(main, cluster)


DEBUGGED = """
import sys, debugpy, incumbent.recipes
print(debugpy.listen(("127.0.0.1", 0))[1], flush=True)
debugpy.wait_for_client()
with incumbent.recipes.Lock(incumbent.blocking.connect(sys.argv[1], ttl=4), "l").hold() as term:
    debugpy.breakpoint()
    print(term.is_valid, flush=True)
"""


@pytest.mark.long
def test_a_holder_at_a_debugpy_breakpoint_keeps_its_lock(url, tools, tmp_path):
    def request(command, **arguments):
        body = json.dumps(
            {"seq": next(numbers), "type": "request", "command": command, "arguments": arguments}
        )
        link.sendall(f"Content-Length: {len(body)}\r\n\r\n{body}".encode())

    def event(name):
        while True:
            message = json.loads(replies.read(int(replies.readline().split()[1]) + 2))
            if message.get("event") == name:
                return message.get("body")

    numbers, program = iter(range(1, 10)), tmp_path / "debugged.py"
    program.write_text(DEBUGGED)
    with subprocess.Popen([sys.executable, program, url], stdout=subprocess.PIPE) as process:
        try:
            address = ("127.0.0.1", int(process.stdout.readline()))
            with socket.create_connection(address, 2 * PATIENCE_S) as link, link.makefile("rb") as replies:
                request("initialize", adapterID="test")
                request("attach", justMyCode=False)
                event("initialized")
                request("configurationDone")
                thread = event("stopped")["threadId"]
                time.sleep(6)
                request("continue", threadId=thread)
                assert process.stdout.readline() == b"True\n"
        finally:
            process.kill()


DASK = """
import sys, distributed, incumbent.recipes
cluster = incumbent.blocking.connect(sys.argv[1], ttl=30)
def task(_):
    with incumbent.recipes.Lock(cluster, "l").hold() as term:
        return term.candidate
def write():
    raise incumbent.StaleToken("ledger", 1, 2)
own = task(0)
local = dict(host="127.0.0.1", dashboard_address="127.0.0.1:0", worker_dashboard_address="127.0.0.1:0")
with distributed.Client(n_workers=1, threads_per_worker=2, **local) as client:
    first = client.submit(task, -1).result()
    assert set(client.gather([client.submit(task, number) for number in range(60)])) == {first} != {own}
    assert client.submit(write).exception().highest == 2
"""


@pytest.mark.long
def test_dask_tasks_share_one_connection_and_return_errors(url, tools):
    code, output = run(DASK, url, within_s=90)
    assert code == 0, output


RQ_JOBS = """
import sys, incumbent.recipes
@incumbent.recipes.locked(incumbent.blocking.connect(sys.argv[1], ttl=30, guardian=True), "report")
def report():
    return True
"""
RQ_WORKER = """
import ctypes, sys, psutil, redis, rq
sys.path.append(sys.argv[2])
assert ctypes.CDLL(None).prctl(36, 1, 0, 0, 0) == 0  # PR_SET_CHILD_SUBREAPER
queue = rq.Queue(connection=redis.Redis.from_url(sys.argv[1]))
jobs = [queue.enqueue("jobs.report") for _ in range(8)]  # only the children import incumbent
rq.Worker.subscribe = rq.Worker.unsubscribe = lambda _: None  # stopping that thread is slow
rq.Worker([queue], connection=queue.connection).work(burst=True, logging_level="WARNING")
assert all(job.return_value() for job in jobs)
assert 1 <= len(children := psutil.Process().children()) <= 2, children
"""


@pytest.mark.long
@pytest.mark.linux
def test_an_rq_worker_that_adopts_orphans_keeps_at_most_a_guardian_and_a_zombie(tools, tmp_path):
    (tmp_path / "jobs.py").write_text(RQ_JOBS)
    with redis(tmp_path) as server:
        code, output = run(RQ_WORKER, server.url(), tmp_path, within_s=90)
    assert code == 0, output
