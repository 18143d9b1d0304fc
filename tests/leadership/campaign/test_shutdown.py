"""`stop_on_sigterm` in real processes. A job continues until the test creates the file `finish`."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

import incumbent
from tests.contrib.other_packages import UVICORN_STANDARD
from tests.contrib.server import SRC
from tests.engines import programs
from tests.examples import ROOT
from tests.examples import programs as examples
from tests.guardian.harness import PATIENCE_S, wait_until
from tests.surroundings.programs import PACKAGES, installed

pytestmark = [pytest.mark.slow, pytest.mark.linux]

HEAD = """
import asyncio, atexit, contextlib, os, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
import incumbent

URL = os.environ["INCUMBENT_URL"]
client = incumbent.Client(URL)
NAMES = "abc"
OPTIONS = {"every": 0.05, "missed": "run_all"}

def say(text):
    os.write(1, f"{text}\\n".encode())

def job(*arguments):
    say("started")
    while not os.path.exists("finish"):
        arguments[-1].check()
        time.sleep(0.01)
    time.sleep(NAMES.find(arguments[-1].election[-1]) * 0.1)  # one of them ends first
    say("finished")

async def async_job(*arguments):
    say("started")
    while not os.path.exists("finish"):
        await asyncio.sleep(0.01)
    await asyncio.sleep(NAMES.find(arguments[-1].election[-1]) * 0.1)
    say("finished")

def run(name):
    client.schedule(name, **OPTIONS).run(job)
    say("returned")

async def run_async(name):
    await client.schedule(name, **OPTIONS).run_async(async_job)
    say("returned")

def start(name, **options):
    thread = threading.Thread(target=run, args=[name], **options)
    thread.start()
    return thread

atexit.register(say, "exited")
incumbent.stop_on_sigterm(grace=float(os.environ["GRACE"]))
"""
THREE_JOBS = {
    "main and daemon threads": "start('b', daemon=True); start('c', daemon=True); run('a')",
    "joined threads": "for thread in [start(name) for name in NAMES]: thread.join()",
    "ended main thread": "for name in NAMES: start(name)",
    "sleeping main thread": "for name in NAMES: start(name)\nthreading.Event().wait()",
    "thread pool": "with ThreadPoolExecutor(3) as pool: list(pool.map(run, NAMES))",
    "thread pool of an ended main thread": "pool = ThreadPoolExecutor(3)\nfor name in NAMES: pool.submit(run, name)",
    "gather": "async def main(): await asyncio.gather(*map(run_async, NAMES))\nasyncio.run(main())",
    "task group": """
async def main():
    async with asyncio.TaskGroup() as group:
        group.create_task(run_async("a"))
        group.create_task(run_async("b"))
        group.create_task(asyncio.to_thread(run, "c"))
asyncio.run(main())
""",
    "loops in threads": """
for name in "ab":
    threading.Thread(target=asyncio.run, args=[run_async(name)]).start()
run("c")
""",
    "connect": """
async def main():
    async with incumbent.connect(URL, ttl=30) as cluster:
        await asyncio.gather(*(incumbent.recipes.Schedule(cluster, name, **OPTIONS).run(async_job) for name in NAMES))
asyncio.run(main())
""",
    "uvloop": "import uvloop\nasync def main(): await asyncio.gather(*map(run_async, NAMES))\nuvloop.run(main())",
}


class Worker:
    def __init__(self, process, log):
        self.process = process
        self._log = log

    @property
    def lines(self):
        return self._log.read_text().splitlines()

    def wait_for(self, line, count=1):
        wait_until(lambda: self.lines.count(line) >= count, f"{line}: {self.lines}")

    def stop(self):
        self.process.terminate()
        return self.process.wait(PATIENCE_S)


@pytest.fixture
def client(tmp_path):
    with incumbent.Client(tmp_path / "engine") as client:
        yield client


@pytest.fixture
def running(tmp_path):
    @contextmanager
    def running(program, *, grace=60, name="leader"):
        log = tmp_path / name
        settings = {"INCUMBENT_URL": f"local://{tmp_path}/engine", "GRACE": str(grace)}
        command = [sys.executable, "-c", program]
        with (
            log.open("w") as output,
            subprocess.Popen(
                command, cwd=tmp_path, env=os.environ | settings, stdout=output, stderr=output
            ) as process,
        ):
            try:
                yield Worker(process, log)
            finally:
                process.kill()

    return running


def count_candidates(client, *names):
    return sum(len(client.election(name).candidates()) for name in names)


@pytest.mark.parametrize("form", THREE_JOBS)
def test_followers_leave_and_each_job_finishes_its_run_and_starts_no_other(
    form, running, client, tmp_path, monkeypatch
):
    if form == "uvloop":
        monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, [installed(UVICORN_STANDARD), SRC])))
    names = [f"schedule/{name}" for name in "abc"]
    with running(HEAD + THREE_JOBS[form]) as leader:
        leader.wait_for("started", 3)
        with running(HEAD + THREE_JOBS[form], name="follower") as follower:
            wait_until(lambda: count_candidates(client, *names) == 6, "the follower has joined")
            assert follower.stop() == 0
        assert follower.lines == ["exited"]
        assert count_candidates(client, *names) == 3
        leader.process.terminate()
        leader.process.terminate()
        with pytest.raises(subprocess.TimeoutExpired):
            leader.process.wait(0.3)
        (tmp_path / "finish").touch()
        assert leader.process.wait(PATIENCE_S) == 0
    assert leader.lines == ["started"] * 3 + ["finished"] * 3 + ["exited"]
    for name in names:
        (record,) = client.election(name).operations.history()
        assert record.reason == "handed_over"
        assert record.error is None


ELECTIONS = {
    "checks the handover": """
def work(term):
    while not term.handover_requested:
        say("started")
        time.sleep(0.05)
    time.sleep(0.2)
    say(term.is_valid)
say(client.election("e").run(work))
""",
    "awaits the handover": """
async def work(term):
    say("started")
    await term.wait_handover()
    await asyncio.sleep(0.2)
    say(term.is_valid)
say(asyncio.run(client.election("e").run_async(work)))
""",
    "checks the term": """
def work(term):
    while term.is_valid:
        say("started")
        time.sleep(0.05)
    say(term.reason == "handed_over")
say(client.election("e").run(work))
""",
    "never checks": """
async def work(term):
    try:
        say("started")
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0.2)
        say(term.reason == "handed_over")
say(asyncio.run(client.election("e").run_async(work)))
""",
    "service": """
@contextlib.contextmanager
def work(term):
    say("started")
    yield
    time.sleep(0.2)
    say(bool(client.election("e").candidates()))
say(client.election("e").run(work))
""",
}


@pytest.mark.parametrize("form", ELECTIONS)
def test_the_work_of_an_election_is_notified_as_in_a_handover(form, running, client):
    with running(HEAD + ELECTIONS[form]) as leader:
        leader.wait_for("started")
        assert leader.stop() == 0
    assert [line for line in leader.lines if line != "started"] == ["True", "exited"]
    assert count_candidates(client, "e") == 0


STUCK = {
    "checks": ("run('a')", "was interrupted"),
    "async": ("asyncio.run(run_async('a'))", "was interrupted"),
    "hangs in the main thread": (
        "def job(*_): say('started'); time.sleep(999)\nrun('a')",
        "has not finished",
    ),
    "hangs in another thread": (
        "def job(*_): say('started'); time.sleep(999)\nstart('a').join()",
        "without its clean-up",
    ),
    "blocks its loop": (
        "async def async_job(*_): say('started'); time.sleep(999)\nasyncio.run(run_async('a'))",
        "without its clean-up",
    ),
}


@pytest.mark.timing  # the process exits at a fixed time, even if it has not logged yet
@pytest.mark.parametrize("form", STUCK)
def test_a_job_that_outlasts_the_grace_period_is_stopped_and_the_exit_code_is_143(form, running, client):
    program, message = STUCK[form]
    with running(HEAD + program, grace=0.2) as leader:
        leader.wait_for("started")
        assert leader.stop() == 143
    assert message in "\n".join(leader.lines)
    assert "Traceback" not in "\n".join(leader.lines)
    with client.election("schedule/a").campaign(timeout=PATIENCE_S) as term:
        assert term.is_valid


def test_a_job_that_fails_during_the_shutdown_is_logged_and_the_others_finish(running, tmp_path):
    program = """
def fail(_, term):
    say("started")
    while not term.handover_requested:
        time.sleep(0.01)
    raise KeyError("failed")
start("a", daemon=True)
client.schedule("b", on_error="raise", **OPTIONS).run(fail)
"""
    with running(HEAD + program) as leader:
        leader.wait_for("started", 2)
        leader.process.terminate()
        leader.wait_for("KeyError: 'failed'")
        (tmp_path / "finish").touch()
        assert leader.process.wait(PATIENCE_S) == 1
    assert leader.lines[-2:] == ["finished", "exited"]


FAILS = """
def job(*arguments):
    say("started")
    while not arguments[-1].handover_requested:
        time.sleep(0.01)
    raise KeyError("failed")

async def async_job(*arguments):
    say("started")
    await arguments[-1].wait_handover()
    raise KeyError("failed")
"""


@pytest.mark.parametrize("form", THREE_JOBS)
def test_the_exit_code_reports_a_failed_job_wherever_it_runs(form, running, monkeypatch):
    if form == "uvloop":
        monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, [installed(UVICORN_STANDARD), SRC])))
    with running(HEAD + "print('buffered')" + FAILS + THREE_JOBS[form]) as leader:
        leader.wait_for("started", 3)
        assert leader.stop() == 1
    assert leader.lines.count("exited") == leader.lines.count("buffered") == 1
    assert "without its clean-up" not in "".join(leader.lines)


WORK = """
def hold(hold):
    with hold:
        say("started")
        time.sleep(999)

async def hold_async(hold):
    async with hold:
        say("started")
        await asyncio.Event().wait()

async def on_connection():
    async with incumbent.connect(URL) as cluster:
        await hold_async(incumbent.recipes.Lock(cluster, "x").hold())

def until_stopped():
    with client.lock("x"):
        say("started")
        threading.main_thread().join()

def until_lost(term):
    say("started")
    while term.is_valid:
        time.sleep(0.01)

def until_handover(term):
    term.handover_requested
    say("started")
    while not term.handover_requested:
        time.sleep(0.01)

def ignores_handover(term):
    term.handover_requested
    until_lost(term)

def loses_term(_, term):
    until_handover(term)
    threading.Thread(target=client.election(term.election).operations.resign, daemon=True).start()
    while True:
        term.check()
        time.sleep(0.01)

def fails_in_a_pool():
    say("started")
    until_signalled()
    raise KeyError

def until_signalled():
    while not incumbent.leadership.campaign.shutdown.is_stopping():
        time.sleep(0.01)

def until_closed():
    with contextlib.suppress(incumbent.LeadershipLost), client.lock("x") as term:
        until_lost(term)

def exits(term):
    until_handover(term)
    sys.exit(3)

async def single_instance():
    async with client.lock("x"):
        await asyncio.gather(client.election("e").run_async(awaits_handover))

async def awaits_handover(term):
    term.handover_requested
    say("started")
    await term.wait_handover()

def scheduler(job):
    from incumbent.contrib.apscheduler import BlockingScheduler
    scheduler = BlockingScheduler(client, "a")
    scheduler.add_job(job, "interval", id="job", seconds=0.2)
    scheduler.start()
"""
EXIT_CODES = {
    "lock": (143, "hold(client.lock('x'))"),
    "semaphore": (143, "hold(client.semaphore('x', 2))"),
    "async lock": (143, "asyncio.run(hold_async(client.lock('x')))"),
    "lock on connect()": (143, "asyncio.run(on_connection())"),
    "lock in a daemon thread": (
        143,
        "threading.Thread(target=hold, args=[client.lock('x')], daemon=True).start(); time.sleep(999)",
    ),
    "lock in a thread that finishes": (0, "threading.Thread(target=until_stopped).start(); time.sleep(999)"),
    "lock in a thread whose client is closed": (
        143,
        "with client: threading.Thread(target=until_closed).start(); time.sleep(999)",
    ),
    "lock around a run": (0, "with client.lock('x'): client.election('e').run(until_handover)"),
    "acquired lock before a run": (0, "client.lock('x').acquire(); client.election('e').run(until_handover)"),
    "lock around async runs": (0, "asyncio.run(single_instance())"),
    "main code that ends during a job": (
        143,
        "def job(*_): say('started'); time.sleep(999)\nstart('a', daemon=True); until_signalled()",
    ),
    "work that exits with an error in a thread": (
        1,
        "threading.Thread(target=client.election('e').run, args=[exits]).start(); time.sleep(999)",
    ),
    "one-off block": (143, "hold(client.election('e', one_off=True).campaign())"),
    "one-off run that loses its term": (143, "client.election('e', one_off=True).run(until_lost)"),
    "one-off run that returns": (0, "client.election('e', one_off=True).run(until_handover)"),
    "block of a service": (0, "hold(client.election('e').campaign())"),
    "run that loses its term": (143, "client.schedule('a', **OPTIONS).run(loses_term)"),
    "failure that is only logged": (1, FAILS + "client.schedule('a', **OPTIONS).run(job)"),
    "failure with exit_with_term": (1, FAILS + "client.election('e').run(job, exit_with_term=True)"),
    "APScheduler job that fails": (1, "scheduler(fails_in_a_pool)"),
}
EXIT_CODES_AFTER_THE_GRACE = {
    "lock that ignores the handover": (143, "with client.lock('x') as term: ignores_handover(term)"),
    "work that ignores the handover": (143, "client.election('e').run(ignores_handover)"),
    "returned work with exit_with_term": (0, "client.election('e').run(until_handover, exit_with_term=True)"),
    "thread that never ends": (
        143,
        "threading.Thread(target=time.sleep, args=[999]).start(); say('started')",
    ),
    "APScheduler job that hangs": (143, "scheduler(lambda: say('started') or time.sleep(999))"),
}


@pytest.mark.parametrize("form", EXIT_CODES | EXIT_CODES_AFTER_THE_GRACE)
def test_the_exit_code_is_0_only_if_no_work_was_lost(form, running):
    code, program = (EXIT_CODES | EXIT_CODES_AFTER_THE_GRACE)[form]
    with running(HEAD + WORK + program, grace=60 if form in EXIT_CODES else 2) as worker:
        worker.wait_for("started")
        assert worker.stop() == code, worker.lines


GREENLET = """
from gevent import monkey; monkey.patch_all()
import gevent
{HEAD}{FAILS}
try:
    with client:
        gevent.spawn(run, "a").join()
finally:
    gevent.sleep(0.1)
    say("cleaned up")
"""


def test_a_job_that_fails_in_a_greenlet_gives_1_after_the_programs_clean_up(running, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, [installed(PACKAGES), SRC])))
    with running(GREENLET.format(HEAD=HEAD, FAILS=FAILS)) as worker:
        worker.wait_for("started")
        assert worker.stop() == 1
    assert worker.lines[-2:] == ["cleaned up", "exited"]


def test_a_file_is_flushed_although_the_exit_code_changes_after_the_main_code(running, tmp_path):
    with running(HEAD + FAILS + "start('a'); file = open('unflushed', 'w'); file.write('data')") as worker:
        worker.wait_for("started")
        assert worker.stop() == 1
    assert (tmp_path / "unflushed").read_text() == "data"


def test_a_lock_that_the_exit_cuts_off_is_named_in_the_log(running):
    with running(HEAD + WORK + EXIT_CODES["lock"][1]) as worker:
        worker.wait_for("started")
        worker.stop()
    assert "lock/x: the program exits after SIGTERM, although this is still held" in worker.lines


def test_a_leader_that_exits_with_its_term_lets_the_other_jobs_finish(running, tmp_path):
    program = "start('a')\nclient.election('e').run(lambda _: say('started'), exit_with_term=True)"
    with running(HEAD + program) as leader:
        leader.wait_for("started", 2)
        leader.process.terminate()
        with pytest.raises(subprocess.TimeoutExpired):
            leader.process.wait(0.3)
        (tmp_path / "finish").touch()
        assert leader.process.wait(PATIENCE_S) == 0
    assert leader.lines == ["started", "started", "finished"]


def test_a_blocking_scheduler_finishes_its_running_job(running, tmp_path):
    program = """
from incumbent.contrib.apscheduler import BlockingScheduler
import logging
logging.disable(logging.WARNING)
scheduler = BlockingScheduler(client, "a", handover_timeout=0.1)

@scheduler.scheduled_job("interval", id="job", seconds=0.2)
def slow():
    say("started")
    while not os.path.exists("finish"):
        time.sleep(0.01)
    say("finished")

scheduler.start()
"""
    with running(HEAD + program) as leader:
        leader.wait_for("started")
        leader.process.terminate()
        with pytest.raises(subprocess.TimeoutExpired):
            leader.process.wait(1)
        (tmp_path / "finish").touch()
        assert leader.process.wait(PATIENCE_S) == 0
    assert leader.lines == ["started", "finished", "exited"]


@pytest.mark.parametrize("program", ["run('a')", "asyncio.run(run_async('a'))", "start('a').join()"])
def test_a_worker_that_has_never_reached_its_engine_exits_with_0(program, running, tmp_path):
    unreachable = f"client = incumbent.Client('postgresql:///app?host={tmp_path}')\n"
    with running(HEAD + unreachable + program) as worker:
        wait_until(lambda: worker.lines, "it has tried to connect")
        assert worker.stop() == 0
    assert worker.lines[-1] == "exited"


def test_a_forked_child_is_ended_by_a_signal_that_arrives_immediately():
    program = """
import multiprocessing, time, warnings, incumbent
warnings.simplefilter("ignore")
incumbent.stop_on_sigterm()
for _ in range(20):
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[999], daemon=True)
    child.start()
    child.terminate()
    child.join()
    print(child.exitcode)
"""
    assert programs.run(program) == (0, f"{-signal.SIGTERM}\n" * 20)


def test_the_program_ends_although_no_thread_can_be_started_any_more(running):
    program = """
def job(*_):
    def fail(*_):
        raise RuntimeError("can't start new thread")
    threading.Thread.start = fail
    say("started")
    time.sleep(999)
start("a")
"""
    with running(HEAD + program, grace=0.1) as leader:
        leader.wait_for("started")
        assert leader.stop() == 143


async def test_bad_calls_are_rejected_and_install_nothing():
    before = signal.getsignal(signal.SIGTERM)
    with pytest.raises(incumbent.InvalidInput, match="grace"):
        incumbent.stop_on_sigterm(-1)
    with pytest.raises(incumbent.Unsupported, match="main thread"):
        await asyncio.to_thread(incumbent.stop_on_sigterm)
    assert signal.getsignal(signal.SIGTERM) is before


def test_the_manuals_program_finishes_its_batch(running):
    (example,) = examples(ROOT / "docs/start/production.md")
    with running(example.text) as worker:
        worker.wait_for("batch started")
        assert worker.stop() == -signal.SIGTERM
    assert worker.lines[-1] == "batch finished"
