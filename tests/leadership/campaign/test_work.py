"""Work that starts things: context managers, the warning about leftovers, and work that doesn't stop."""

import asyncio
import io
import os
import subprocess
import sys
import threading
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial

import pytest

import incumbent
from incumbent.errors import InvalidInput
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate
from tests.surroundings import programs

WITH_UVLOOP = (*programs.CORE, "uvloop==0.24.0")


class Service:
    """Work in each form, which records its starts and stops."""

    FORMS = ("async function", "function", "async object", "object", "class", "lambda", "partial")

    def __init__(self, on_start=lambda: None):
        self.log, self._on_start = [], on_start

    def start(self):
        self.log.append("start")
        self._on_start()

    def stop(self):
        self.log.append("stop")

    def work(self, form):
        service = self

        @asynccontextmanager
        async def async_function(term):
            service.start()
            yield  # without `finally`, as lifespans are written
            await asyncio.sleep(0)
            service.stop()

        @contextmanager
        def function(term, unused=None):
            service.start()
            yield
            service.stop()

        class Sync:
            def __init__(self, term=None): ...

            def __enter__(self):
                service.start()

            def __exit__(self, *_):
                service.stop()

        class Async:
            async def __aenter__(self):
                service.start()

            async def __aexit__(self, *_):
                service.stop()

        forms = (async_function, function, Async(), Sync(), Sync, lambda term: function(term))  # noqa: PLW0108
        return dict(zip(self.FORMS, (*forms, partial(function, unused=1)), strict=True))[form]


def in_simulation(story):
    async def main(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as one, lab.connect() as two:
            await story(lab, engine, one.election("e", fenced=True), two.election("e", fenced=True))

    simulate(main)


async def end(task):
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


@pytest.mark.parametrize("form", Service.FORMS)
def test_context_manager_is_entered_for_each_term(form, caplog):
    async def story(lab, engine, election, other):
        service = Service()
        running = asyncio.create_task(election.run(service.work(form)))
        await asyncio.sleep(10 * TTL_S)
        assert service.log == ["start"]
        await election.resign()
        assert service.log == ["start", "stop"]
        await until(lambda: len(service.log) == 3)
        await end(running)
        assert service.log == ["start", "stop"] * 2
        assert running.cancelled()

    in_simulation(story)
    assert caplog.text == ""


@pytest.mark.parametrize("form", ["async function", "object", "class", "lambda"])
def test_blocking_context_manager_is_exited_when_the_term_ends(form, tmp_path):
    with incumbent.blocking.connect(tmp_path, ttl=30) as cluster:
        election, threads = cluster.election("e", fenced=True), []

        def on_start():
            threads.append(threading.Thread(target=election.resign))
            threads[-1].start()

        class Again(Exception): ...

        def standby(stop):
            if threads:
                raise Again

        service = Service(on_start)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("incumbent.leadership.campaign.run.STAND_AGAIN_S_MAX", 0.05)
            with pytest.raises(Again):
                election.run(service.work(form), standby=standby)
        threads[0].join()
        assert service.log == ["start", "stop"]


@pytest.mark.slow
def test_blocking_context_manager_is_exited_in_the_calling_thread_after_ctrl_c(tmp_path):
    program = """
import contextlib, signal, sys, threading, incumbent.blocking
@contextlib.contextmanager
def work(term):
    signal.setitimer(signal.ITIMER_REAL, 0.2)
    yield
    print(threading.current_thread().name, term.is_valid)
signal.signal(signal.SIGALRM, signal.default_int_handler)
with incumbent.blocking.connect(sys.argv[1], ttl=30) as cluster:
    cluster.election("e").run(work)
"""
    ended = run_program(program, tmp_path)
    assert (ended.stdout, ended.stderr.split()[-1]) == ("MainThread True\n", "KeyboardInterrupt")


def test_blocking_result_is_not_mistaken_for_work(tmp_path):
    with incumbent.blocking.connect(tmp_path, ttl=30) as cluster, io.StringIO("report") as file:
        assert cluster.election("e", fenced=True).run(lambda _: file).read() == "report"


@pytest.mark.parametrize("loss", ["outage", "resignation"])
def test_slow_stop_ends_before_the_successor_starts(loss):
    async def story(lab, engine, election, other):
        log = []

        @asynccontextmanager
        async def work(term):
            log.append("start")
            yield
            await asyncio.sleep(TTL_S / 7 if loss == "outage" else 3 * TTL_S)
            log.append("stop")

        first = asyncio.create_task(election.run(work))
        await until(lambda: log)
        second = asyncio.create_task(other.run(work))
        await asyncio.sleep(TTL_S)
        if loss == "outage":
            cut(engine)
        else:
            await election.resign()
        await until(lambda: len(log) == 3)
        assert log == ["start", "stop", "start"]
        mend(engine)
        await until(lambda: len(lab.members()) == 2)
        await end(first)
        await end(second)

    in_simulation(story)


def test_task_that_fails_inside_a_context_manager_ends_the_run():
    async def story(lab, engine, election, other):
        async def fail():
            await asyncio.sleep(1)
            raise ValueError

        @asynccontextmanager
        async def work(term):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(fail())
                yield

        with pytest.RaisesGroup(ValueError):
            await election.run(work)

    in_simulation(story)


def test_unusable_work_is_rejected_before_the_campaign():
    async def story(lab, engine, election, other):
        with pytest.raises(InvalidInput, match="work: can only be entered once"):
            await election.run(Service().work("function")(None))
        with pytest.raises(InvalidInput, match="work: is None"):
            await election.run(None)

    in_simulation(story)


def test_work_that_ignores_a_handover_is_named_and_keeps_its_place(caplog):
    async def story(lab, engine, election, other):
        done, led = asyncio.Event(), []

        async def stubborn(term):
            led.append("stubborn")
            while not done.is_set():
                with suppress(asyncio.CancelledError):
                    await done.wait()

        async def successor(term):
            led.append("successor")

        first = asyncio.create_task(election.run(stubborn))
        await until(lambda: led)
        second = asyncio.create_task(other.run(successor))
        await asyncio.sleep(1)
        began_s = lab.now_s
        await election.handover()
        assert lab.now_s - began_s < 15
        assert "the term has ended (handed_over), but " in caplog.text
        assert "stubborn is still running" in caplog.text
        assert led == ["stubborn"]
        done.set()
        await second
        await end(first)

    in_simulation(story)


def test_task_that_outlives_cancelled_work_is_reported_except_at_shutdown(caplog):
    async def story(lab, engine, election, other):
        tasks = []

        async def work(term):
            tasks.append(asyncio.create_task(asyncio.sleep(1000), name=f"job-{len(tasks)}"))
            await asyncio.sleep(1000)

        running = asyncio.create_task(election.run(work))
        await until(lambda: tasks)
        await election.resign()
        await until(lambda: len(tasks) == 2)
        await end(running)
        for task in tasks:
            await end(task)

    in_simulation(story)
    (message,) = caplog.messages
    assert "left task 'job-0' (sleep) running" in message


def run_program(program, directory, *arguments, python=sys.executable, path=()):
    return subprocess.run(
        [python, "-c", program, f"local://{directory}", *arguments],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(map(str, [programs.SRC, *path]))},
        capture_output=True,
        text=True,
        timeout=50,
        check=False,
    )


LEAVES_THINGS = """
import asyncio, importlib, sys, threading, incumbent, incumbent.blocking
from incumbent.recipes import Lock

def thread(name):
    threading.Thread(target=threading.Event().wait, name=name, daemon=True).start()

async def main():
    working, handled, tasks = asyncio.Event(), asyncio.Event(), {}

    def task(name):
        tasks[name] = asyncio.create_task(asyncio.sleep(100), name=name)

    async def handle_request():
        await working.wait()
        task("of-request"), thread("of-request")
        handled.set()

    async def start_more():
        task("indirect")

    async def work(term):
        task("direct"), task("cancelled"), thread("direct")
        await asyncio.create_task(start_more())
        await asyncio.to_thread(thread, "indirect")
        async with Lock(cluster, "lock").hold():
            working.set()
            await handled.wait()
        tasks["cancelled"].cancel()

    async with incumbent.connect(sys.argv[1], ttl=30) as cluster:
        await asyncio.gather(handle_request(), cluster.election("e", fenced=True).run(work))
        assert not tasks["direct"].cancelling()

def blocking_work(term):
    thread("blocking")
    request.set(), handler.join()
    cluster.election("other").leader()

importlib.import_module(sys.argv[2]).run(main())
request = threading.Event()
handler = threading.Thread(target=lambda: (request.wait(), thread("of-request")))
handler.start()
with incumbent.blocking.connect(sys.argv[1], ttl=30) as cluster:
    cluster.election("e", fenced=True).run(blocking_work)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "loop"),
    [
        (None, "asyncio"),
        (None, "uvloop"),
        (programs.OTHERS[-1], "asyncio"),
        *(pytest.param(version, "asyncio", marks=pytest.mark.long) for version in programs.OTHERS[:-1]),
        *(pytest.param(version, "uvloop", marks=pytest.mark.long) for version in programs.OTHERS),
    ],
)
def test_warning_names_the_tasks_of_the_work_and_all_new_threads(version, loop, tmp_path):
    python = sys.executable if version is None else programs.other_python(version)
    if version is None:
        path = [programs.installed(programs.PACKAGES)] if loop == "uvloop" else []
    else:
        path = [programs.installed(WITH_UVLOOP if loop == "uvloop" else programs.CORE, python)]
    ended = run_program(LEAVES_THINGS, tmp_path, loop, python=python, path=path)
    assert ended.returncode == 0, ended.stderr
    first, second = ended.stderr.splitlines()
    left = "task 'direct' (sleep), task 'indirect' (sleep), thread 'direct', thread 'indirect', thread 'of-request'"
    assert f"work has ended, but left {left} running" in first
    assert "context manager" in first
    assert "exit_with_term=True" in first
    assert "blocking_work has ended, but left thread 'blocking', thread 'of-request' running" in second


EXITS = """
import asyncio, sys, threading, time, incumbent, incumbent.blocking
url, case = sys.argv[1:]

def resign():
    with incumbent.blocking.connect(url) as cluster:
        cluster.election("e").operations.resign()

def work(term):
    print("started", flush=True)
    if case == "raises":
        raise ValueError("on purpose")
    if case != "blocks the loop":
        threading.Thread(target=resign).start()
    if case != "returns":
        time.sleep(100)

async def main():
    async def blocks(term):
        work(term)
    async with incumbent.connect(url, ttl=1) as cluster:
        await cluster.election("e", fenced=True).run(blocks, exit_with_term=True)

if case == "blocks the loop":
    asyncio.run(main())
else:
    incumbent.blocking.connect(url, ttl=2).election("e", fenced=True).run(work, exit_with_term=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("case", ["returns", "never returns", "raises", "blocks the loop"])
def test_process_exits_with_its_term(case, tmp_path):
    ended = run_program(EXITS, tmp_path, case)
    assert (ended.returncode, ended.stdout) == (75, "started\n"), ended.stderr
    assert ("on purpose" in ended.stderr) == (case == "raises")
