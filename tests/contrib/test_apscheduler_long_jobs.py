"""A job that outlasts a handover counts toward `max_instances` on the next leader, while the other jobs continue."""

import asyncio
import subprocess
import sys
import threading
import time

import pytest
from apscheduler.events import EVENT_JOB_MAX_INSTANCES

import incumbent.blocking
from incumbent.contrib import job_leader
from incumbent.contrib.apscheduler import AsyncIOScheduler, BackgroundScheduler, BlockingScheduler
from incumbent.contrib.pytest import election_engine
from incumbent.errors import NotAllowed
from incumbent.recipes.lasting_member import LastingMember
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new
from tests.servers.every import EVERY

__all__ = ["election_engine", "new"]
pytestmark = pytest.mark.slow


class Export:
    """A job that hangs until `may_end` is set, next to a short one."""

    def __init__(self):
        self.may_end, self.began, self.skipped, self.short = threading.Event(), [], [], set()

    def run(self, host):
        self.began.append(host)
        self.may_end.wait()

    def on(self, scheduler, host, **options):
        scheduler.add_job(self.run, "interval", [host], id="export", seconds=0.1, **options)
        scheduler.add_job(lambda: self.short.add(host), "interval", id="short", seconds=0.1)
        scheduler.add_listener(
            lambda event: self.skipped.append((host, event.job_id)), EVENT_JOB_MAX_INSTANCES
        )
        return scheduler

    def until_skipped(self, host):
        until(lambda: self.skipped.count((host, "export")) > 2 and host in self.short)


@pytest.fixture
def export(new):
    job = Export()
    yield job
    job.may_end.set()


@pytest.mark.parametrize("cause", ["resign", "handover", "drain", "pause", "shutdown"])
def test_next_leader_skips_a_job_until_its_run_has_ended(new, export, election_engine, caplog, cause):
    one = export.on(new(handover_timeout=0), "one")
    one.remove_job("short")  # a term that ends just after a run cannot record that it finished
    leading(one)
    until(lambda: export.began)
    export.on(new(), "two").start()
    with incumbent.blocking.connect(election_engine.url) as operator:
        operations = operator.election("jobs").operations
        {
            "resign": operations.resign,
            "handover": lambda: operations.handover(warm_s=30, drain_s=30),
            "drain": lambda: operations.drain(one.term.candidate),
            "pause": one.pause,
            "shutdown": lambda: one.shutdown(wait=False),
        }[cause]()
        export.until_skipped("two")
        assert export.began == ["one"]
        export.may_end.set()
        until(lambda: "two" in export.began)
        until(lambda: [each.name for each in operator.elections()] == ["jobs"])
    assert "may be lost" not in caplog.text


def test_runs_of_several_former_leaders_add_up(new, export):
    for limit, host in enumerate(("one", "two", "three"), 1):
        scheduler = leading(export.on(new(handover_timeout=0), host, max_instances=2 * limit))
        export.until_skipped(host)
        scheduler.shutdown(wait=False)
    assert export.began == ["one", "one", "two", "two", "three", "three"]


def test_leader_that_is_elected_again_counts_its_own_run_once(new, export):
    one = leading(export.on(new(handover_timeout=0), "one"))
    until(lambda: export.began)
    one.pause()
    until(lambda: one._leader.term is None)
    one.modify_job("export", max_instances=2)
    one.resume()
    until(lambda: export.began == ["one", "one"])


def test_handover_waits_for_a_run_that_cannot_be_published(new, export, monkeypatch, caplog):
    async def rejected(_):
        raise NotAllowed

    monkeypatch.setattr(LastingMember, "begin", rejected)
    one = leading(export.on(new(handover_timeout=0), "one"))
    until(lambda: export.began)
    export.on(new(), "two").start()
    one.shutdown(wait=False)
    until(lambda: "cannot publish the running jobs" in caplog.text)
    time.sleep(1)
    assert export.began == ["one"]
    export.may_end.set()
    until(lambda: "two" in export.began)


@pytest.mark.parametrize("caller", ["thread", "signal handler"])
def test_shutdown_during_a_pass_hands_over_despite_a_hung_job(new, export, monkeypatch, caller):
    monkeypatch.setattr(job_leader, "STEP_S_MAX", 3600)
    one = export.on(new(kind=BlockingScheduler, handover_timeout=0), "one")
    running, stopping = threading.Thread(target=one.start), threading.Thread(target=one.shutdown)
    running.start()
    until(lambda: export.began)
    export.on(new(), "two").start()
    next_time = one._next_time

    def interrupted(*arguments):
        stopping.start() if caller == "thread" else one.shutdown()
        time.sleep(0.3)
        return next_time(*arguments)

    one._next_time = interrupted
    export.until_skipped("two")
    assert export.began == ["one"]
    export.may_end.set()
    running.join()


def test_leader_whose_asyncio_run_waits_for_a_job_hands_over(new, export):
    async def main():
        export.on(new(kind=AsyncIOScheduler, handover_timeout=0), "one").start()
        while not export.began:
            await asyncio.sleep(0.01)

    running = threading.Thread(target=asyncio.run, args=[main()])
    running.start()
    until(lambda: export.began)
    export.on(new(), "two").start()
    export.until_skipped("two")
    assert export.began == ["one"]
    export.may_end.set()
    running.join()


EXITS_DURING_A_JOB = """
import sys, time
from incumbent.contrib.apscheduler import BackgroundScheduler
scheduler = BackgroundScheduler(sys.argv[1], "jobs", ttl=9, handover_timeout=0)
scheduler.add_job(lambda: (print(flush=True), time.sleep(600)), "interval", id="export", seconds=0.1)
scheduler.start()
sys.stdin.read()
scheduler.shutdown(wait=False)
"""


@pytest.mark.timeout(120)
@pytest.mark.parametrize(
    "engine",
    [pytest.param(each, marks=[pytest.mark.long] * (each not in ("postgresql", "redis"))) for each in EVERY],
)
def test_job_is_skipped_while_its_process_exits_and_runs_once_that_is_killed(engine, tmp_path):
    export = Export()
    export.may_end.set()
    with EVERY[engine](tmp_path) as url:
        standby = export.on(BackgroundScheduler(url, "jobs", ttl=9), "two")
        command = [sys.executable, "-c", EXITS_DURING_A_JOB, url]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as leader:
            try:
                assert leader.stdout.readline()
                standby.start()
                leader.stdin.close()
                export.until_skipped("two")
                assert export.began == []
                leader.kill()
                until(lambda: export.began)
            finally:
                leader.kill()
                standby.shutdown()
