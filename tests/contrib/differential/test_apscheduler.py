"""Two of our schedulers, under faults, run what one plain APScheduler runs that never fails.

The wall clock is simulated and jumps from one event to the next. Only the schedulers' waiting loop is
replaced; the adapter, the election and the record are real, on an engine in memory.

The guide's accepted differences appear here as follows:

- A crash between recording runs and starting them loses them. Each must be logged.
- While there is no leader for longer than a failover, the plain scheduler is not stepped either.
- A job without `misfire_grace_time` runs however late, so that is the plain scheduler's default.
- Restarts do not reset an unchanged job, so the plain scheduler is never restarted.
- While two versions run side by side, the plain scheduler changes when the new version first leads. Only the
  jobs that it adds to a shared store take effect as soon as it starts.
"""

import asyncio
import itertools
import logging
import pickle
import random
import threading
from collections import Counter
from datetime import datetime, timedelta
from importlib.metadata import version
from zoneinfo import ZoneInfo

import pytest
import time_machine
from apscheduler.events import EVENT_JOB_EXECUTED, EVENT_JOB_MISSED
from apscheduler.executors.debug import DebugExecutor
from apscheduler.jobstores.base import BaseJobStore
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers import asyncio as on_asyncio
from apscheduler.schedulers import blocking

from incumbent.contrib import job_leader
from incumbent.contrib.apscheduler import AsyncIOScheduler, BlockingScheduler, dispatch
from incumbent.contrib.pytest import election_engine
from incumbent.leadership.campaign import run
from tests.contrib.differential import ZONES, seeds, start_time, until

__all__ = ["election_engine"]
pytestmark = pytest.mark.slow

TTL_S = 60  # never expires by itself on a busy machine
DAYS = 3
# Runs are due at the start of a quarter of an hour, and long outages end in its middle. So no run is late
# by about its grace time, where the allowance for a failover would decide.
SLOT_S = 900
GRACE_TIMES = (1, 1, 30, 3600, None)
# Cron triggers skip the hour after midnight that follows a 23-hour day, unless the process started during
# that day, so two plain schedulers disagree about it. Older ones also mishandle the repeated hour in autumn.
HOURS = range(1 if tuple(map(int, version("apscheduler").split(".")[:3])) >= (3, 11, 3) else 4, 24)


def report(label):
    return label


def clean_up(label):
    return label


def remind(label):
    return label


def new_function(name, *, is_async):
    """Return a function of this module that only some versions of the program have."""

    async def coroutine(label):
        await asyncio.sleep(0)
        return label

    function = globals()[name] = coroutine if is_async else lambda label: label
    function.__name__ = function.__qualname__ = name
    return function


class SharedStore(BaseJobStore):
    """Behaves like APScheduler's databases: each read returns a copy, and deletes the jobs that it can't load."""

    def __init__(self, rows, functions):
        self.rows, self.functions = rows, functions
        self.fail_next_write = False

    def _reconstitute_job(self, state):
        if state["func"].partition(":")[2] not in self.functions:
            raise LookupError(state["func"])
        return self._copy(self.rows.lookup_job(state["id"]))

    def _load(self, jobs):
        loaded = []
        for job in jobs:
            try:
                loaded.append(self._reconstitute_job(job.__getstate__()))
            except LookupError:
                self.rows.remove_job(job.id)
        return loaded

    def _copy(self, job):
        job = pickle.loads(pickle.dumps(job))
        job._scheduler, job._jobstore_alias = self._scheduler, self._alias
        return job

    def _writable(self):
        if self.fail_next_write:
            self.fail_next_write = False
            raise ConnectionError("the database is restarting")
        return self.rows

    def lookup_job(self, job_id):
        return (job := self.rows.lookup_job(job_id)) and self._reconstitute_job(job.__getstate__())

    def get_due_jobs(self, now):
        return self._load(self.rows.get_due_jobs(now))

    def get_all_jobs(self):
        return self._load(self.rows.get_all_jobs())

    def get_next_run_time(self):
        return self.rows.get_next_run_time()

    def add_job(self, job):
        self.rows.add_job(self._copy(job))

    def update_job(self, job):
        self._writable().update_job(self._copy(job))

    def remove_job(self, job_id):
        self._writable().remove_job(job_id)

    def remove_all_jobs(self):
        self.rows.remove_all_jobs()


class Plain(blocking.BlockingScheduler):
    def _main_loop(self):
        """The test calls `_process_jobs`."""


class Ours(BlockingScheduler, Plain):
    pass


class PlainOnLoop(on_asyncio.AsyncIOScheduler):
    def wakeup(self):
        """The test calls `_process_jobs`."""


class OursOnLoop(AsyncIOScheduler):
    def _wake(self):
        """The test calls `_process_jobs`, from another thread than the loop's as the scheduler would."""


class Trial:
    plain_class, our_class, has_coroutines = Plain, Ours, False

    def __init__(self, seed, engine, traveller, caplog):
        self.rng = random.Random(seed)
        self.engine, self.traveller, self.caplog = engine, traveller, caplog
        start = start_time(self.rng)
        self.zone = start.tzinfo
        self.move_to(start.timestamp() // SLOT_S * SLOT_S + 0.25)
        self.rows = MemoryJobStore() if seed % 2 else None
        self.expected, self.actual = Counter(), Counter()
        self.history, self.hosts, self.used = [], [], []
        self.old_hosts, self.change = [], None  # during a rollout
        plain = self.plain_class(timezone=self.zone, job_defaults={"misfire_grace_time": None})
        self.plain = self.prepare(plain, self.expected, MemoryJobStore())
        self.declared = {f"job-{number}": self.new_job() for number in range(self.rng.randint(2, 5))}
        # Its phase depends on when a process starts, and the first run fixes it for all.
        self.declared["steady"] = {"func": report, "trigger": "interval", "hours": 3, "default_id": False}
        self.numbers = itertools.count()
        self.declared |= dict(self.job_with_new_function() for _ in range(2))
        for label in self.declared:
            self.declare(self.plain, label)
        self.call(self.plain.start)

    # Schedules

    def new_job(self):
        return {
            "func": self.rng.choice((report, clean_up)),
            "default_id": self.rng.random() < 0.5,
            "coalesce": self.rng.random() < 0.5,
            "misfire_grace_time": self.rng.choice(GRACE_TIMES),
            **self.new_trigger(),
        }

    def job_with_new_function(self):
        name = f"own_{next(self.numbers)}"
        return name, self.new_job() | {"func": new_function(name, is_async=self.has_coroutines)}

    def new_trigger(self):
        rng = self.rng
        zone = ZoneInfo(rng.choice(ZONES)) if rng.random() < 0.25 else self.zone
        hours = ",".join(map(str, sorted({rng.choice(HOURS[:4]), *rng.sample(HOURS, rng.randint(0, 4))})))
        cron = {"trigger": "cron", "hour": hours, "minute": rng.choice((0, 30, "15,45")), "timezone": zone}
        interval = {
            "trigger": "interval",
            "minutes": 15 * rng.randint(6, 100),
            "start_date": self.slot(-50, 50),
        }
        calendar = {"trigger": "calendarinterval", "days": 1, "hour": rng.randrange(4, 24), "timezone": zone}
        trigger = rng.choice(
            (
                cron,
                cron | {"day_of_week": rng.choice(("mon-fri", "sat,sun"))},
                cron | {"start_date": self.slot(1, 60), "end_date": self.slot(160, 250)},
                interval,
                interval | {"end_date": self.slot(150, 250)},
                calendar | {"start_date": datetime.now(zone).date() + timedelta(days=1)},
                {"trigger": "date", "run_date": self.slot(1, 150)},
            )
        )
        # Returning to an earlier schedule would continue from that schedule's last run.
        rule = [trigger.get(name) for name in ("trigger", "hour", "minutes", "run_date")]
        if rule in self.used:
            return self.new_trigger()
        self.used.append(rule)
        return trigger

    def slot(self, first, last):
        at = datetime.fromtimestamp((self.now // SLOT_S + self.rng.randint(first, last)) * SLOT_S, self.zone)
        return at if at.hour in HOURS else at.replace(hour=HOURS[0])

    def declare(self, scheduler, label):
        options = dict(self.declared[label])
        job_id = None if options.pop("default_id") and scheduler is not self.plain else label
        scheduler.add_job(args=[label], id=job_id, replace_existing=True, **options)

    # Processes and time

    def call(self, function):
        """Call a method that must run on the scheduler's event loop, if it has one."""
        return function()

    def process_jobs(self, scheduler):
        scheduler._process_jobs()

    def prepare(self, scheduler, runs, store):
        def note(event):
            label = event.retval if event.code == EVENT_JOB_EXECUTED else "a misfire"
            runs[label, event.scheduled_run_time.timestamp()] += 1

        if not self.has_coroutines:
            scheduler.add_executor(DebugExecutor())
        scheduler.add_jobstore(store)
        scheduler.add_listener(note, EVENT_JOB_EXECUTED | EVENT_JOB_MISSED)
        return scheduler

    def start_host(self):
        host = self.our_class(self.engine.url, "jobs", ttl=TTL_S, fenced=True, timezone=self.zone)
        functions = {
            "report",
            "clean_up",
            "remind",
            *(job["func"].__name__ for job in self.declared.values()),
        }
        self.prepare(host, self.actual, SharedStore(self.rows, functions) if self.rows else MemoryJobStore())
        for label in self.declared:
            self.declare(host, label)
        self.call(host.start)
        until(host._leader._is_accepted)
        self.hosts.append(host)

    def stop_hosts(self, *hosts):
        for host in hosts:
            self.hosts.remove(host)
            self.call(host.shutdown)
            host._leader.close()

    def leader(self):
        return until(lambda: next((host for host in self.hosts if host._leader.leads), None))

    def move_to(self, now):
        self.now = now
        self.traveller.move_to(now)

    def next_due(self):
        return self.plain._jobstores["default"].get_next_run_time().timestamp()

    def move_to_next_run(self):
        self.move_to(max(self.next_due() // 1 + 0.5, self.now + 0.001))

    def step(self):
        """Let every scheduler work, and compare all runs so far, so that a late run is a difference too."""
        while self.leader_resigns():
            pass
        if self.change and self.leader() not in self.old_hosts:
            self.change()
            self.change = None
        self.process_jobs(self.plain)
        assert self.actual == self.expected, (self.zone, self.history, self.declared)

    def leader_resigns(self):
        """Step all hosts, and return whether the leader has handed over because of a job that it can't load."""
        leader = self.leader()
        for host in self.hosts:
            self.process_jobs(host)
        resigned = [host._leader for host in self.hosts if host._leader._resigned[0]]
        for each in resigned:
            until(lambda each=each: each.term is None)
            each.resign("", 0)
        return resigned or not leader._leader.leads

    def run_until(self, end):
        while self.next_due() < end:
            self.move_to_next_run()
            self.step()
            if self.next_due() <= self.now:  # 3.11.0 compares local times, and stalls in the repeated hour
                self.move_to(self.now + SLOT_S)
        self.move_to(max(end, self.now))
        self.step()

    def fall_due(self):
        """A run becomes due, and only the plain scheduler gets to start it on time."""
        self.move_to_next_run()
        self.process_jobs(self.plain)
        self.move_to(self.now + self.rng.randint(2, TTL_S))

    def expire_leases(self):
        self.engine.pass_time(2 * TTL_S)

    # Events

    def failover(self):
        self.fall_due()
        self.stop_hosts(self.leader())
        self.step()
        self.start_host()

    def failover_after_a_run(self):
        self.move_to_next_run()
        self.step()
        self.stop_hosts(self.leader())
        self.start_host()

    def standby_restarts(self):
        if self.rows:
            self.fall_due()
        leader = self.leader()
        self.stop_hosts(*(host for host in self.hosts if host is not leader))
        self.start_host()

    def leader_pauses(self):
        paused = self.leader()
        paused.pause()
        self.fall_due()
        until(lambda: not paused._leader.leads)
        self.step()
        paused.resume()

    def deployment(self):
        label = self.rng.choice([label for label in self.declared if label != "steady"])
        kept = {name: self.declared[label][name] for name in ("func", "default_id")}
        self.declared[label] = self.new_job() | kept
        self.declare(self.plain, label)
        for host in list(self.hosts):
            self.start_host()
            self.stop_hosts(host)

    def rollout(self):
        """A version that adds, renames or removes a job runs next to the old one for several hours."""
        self.move_to(self.now + 0.001)
        own = [label for label in self.declared if label.startswith("own")]
        kind = self.rng.choice(("add", "rename", "move", "remove")) if own else "add"
        self.history.append(kind)
        label, job = self.job_with_new_function()
        gone = None if kind == "add" else self.rng.choice(own)
        if kind == "rename":
            job = self.declared[gone] | {"func": job["func"]}
        if kind == "move" and not self.declared[gone]["default_id"]:  # the id stays, so the schedule does too
            self.declared[gone]["func"], gone = job["func"], None
        elif kind != "remove":
            self.declared[label] = job
        self.declared.pop(gone, None)
        first_run = None
        if label in self.declared:
            self.declare(self.plain, label)
            if not self.rows and (first_run := self.plain.get_job(label).next_run_time):
                self.plain.pause_job(label)

        def change():
            if gone and self.plain.get_job(gone):
                self.plain.remove_job(gone)
            if first_run:
                self.plain.modify_job(label, next_run_time=first_run)

        self.old_hosts, self.change = list(self.hosts), change
        self.start_host()
        self.start_host()
        self.run_until(self.slot(1, 60).timestamp() + SLOT_S / 2 + 0.25)
        self.stop_hosts(*self.old_hosts)

    def short_outage(self):
        """The engine fails just as the leader records a run."""
        self.fall_due()
        self.interrupt_write(applied=False)

    def crash_after_recording(self):
        before = self.expected.copy()
        self.fall_due()
        crashed = self.leader()
        ids = {job.args[0]: job.id for job in crashed.get_jobs()}
        crashed._leader._report_unstarted = lambda *_: None
        self.interrupt_write(applied=True)
        self.stop_hosts(crashed)
        self.leader()
        for label, at in self.expected - before:
            if label in ids:
                assert f"the tick of {ids[label]} at {at} may be lost" in self.caplog.text
            self.expected -= Counter([(label, at)])
        self.step()
        self.start_host()

    def interrupt_write(self, *, applied):
        host = self.leader()
        cell = host._leader._cell
        write = cell.write

        async def interrupted(value):
            if applied:
                await write(value)
                host._leader.close(wait=False)
            with self.engine.cut_off():
                self.expire_leases()
                await write(value)

        with host._leader._record_lock:  # so that it hits no background write
            cell.write = interrupted
            self.process_jobs(host)
            cell.write = write

    def long_outage(self):
        with self.engine.cut_off():
            self.expire_leases()
            self.move_to(self.slot(1, 40).timestamp() + SLOT_S / 2 + 0.25)
            for host in self.hosts:
                self.process_jobs(host)
            assert self.actual == self.expected

    def store_fails(self):
        self.fall_due()
        leader = self.leader()
        leader._jobstores["default"].fail_next_write = True
        self.process_jobs(leader)
        leader._jobstores["default"].fail_next_write = False

    def one_off_jobs_added(self):
        for number in range(3):
            when = self.rng.choice((None, self.slot(1, 30)))
            for scheduler in (self.plain, self.rng.choice(self.hosts)):
                scheduler.add_job(remind, run_date=when, args=[f"once-{len(self.history)}-{number}"])
            self.step()

    def trigger_for_edit(self):
        """A standby rejects a job in memory that has a single run left."""
        trigger = self.new_trigger()
        while not self.rows and trigger.keys() & {"run_date", "end_date"}:
            trigger = self.new_trigger()
        return trigger

    def job_edited(self):
        """Add, pause, resume, reschedule and remove a job at run time, with a failover after one change."""
        label = f"edited-{len(self.history)}"
        first = self.trigger_for_edit()
        second = self.trigger_for_edit()
        changes = (
            lambda each: each.add_job(report, args=[label], id=label, misfire_grace_time=None, **first),
            lambda each: each.pause_job(label),
            lambda each: each.resume_job(label),
            lambda each: each.reschedule_job(label, **second),
            lambda each: each.remove_job(label),
        )
        with_failover = self.rng.choice(changes)
        for change in changes:
            if change is changes[3]:
                second = self.trigger_for_edit()
            if change is changes[0] or self.plain.get_job(label):
                for scheduler in (self.plain, *([self.rng.choice(self.hosts)] if self.rows else self.hosts)):
                    change(scheduler)
                self.step()
            if change is with_failover:
                self.leader_pauses()
            self.run_until(self.slot(1, 30).timestamp() + SLOT_S / 2 + 0.25)

    def run(self):
        events = [
            self.failover,
            self.failover_after_a_run,
            self.standby_restarts,
            self.leader_pauses,
            self.deployment,
            self.deployment,
            self.rollout,
            self.rollout,
            self.short_outage,
            self.long_outage,
            self.crash_after_recording,
            self.job_edited,
            *([self.store_fails, self.one_off_jobs_added, self.one_off_jobs_added] if self.rows else []),
        ]
        end = self.now + DAYS * 86400
        self.start_host()
        self.start_host()
        self.run_until(self.now + 3 * 3600 + 1)
        for event in self.rng.sample(events, 6):
            self.run_until(self.slot(1, 60).timestamp() + SLOT_S / 2 + 0.25)
            self.history.append((event.__name__, self.now))
            event()
            self.step()
        self.run_until(end)


class TrialOnLoop(Trial):
    plain_class, our_class, has_coroutines = PlainOnLoop, OursOnLoop, True

    def __init__(self, loop, *args):
        self.loop = loop
        super().__init__(*args)

    def call(self, function):
        async def on_loop():
            function()
            await asyncio.sleep(0)  # for `shutdown`

        asyncio.run_coroutine_threadsafe(on_loop(), self.loop).result()

    def process_jobs(self, scheduler):
        if scheduler is self.plain:
            self.call(scheduler._process_jobs)
        else:
            scheduler._process_jobs()
        if scheduler._executors["default"]._instances:
            until(lambda: not scheduler._executors["default"]._instances)
        self.call(lambda: None)  # the listeners have returned


@pytest.fixture
def new_trial(seed):
    if seed % 4 < 2:
        yield Trial
        return
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        yield lambda *args: TrialOnLoop(loop, *args)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


@pytest.mark.parametrize("seed", seeds(24))
def test_runs_match_plain_apscheduler(seed, new_trial, election_engine, monkeypatch, caplog):
    """P78."""
    monkeypatch.setattr(job_leader, "LOOK_S", 0.02)
    monkeypatch.setattr(run, "STAND_AGAIN_S_MAX", 0.02)
    monkeypatch.setattr(dispatch, "HAND_OVER_AGAIN_S", 0)
    # Start-up is measured in real time. Here it ends when `start` returns.
    monkeypatch.setattr(dispatch.DispatchingScheduler, "_is_starting_up", lambda self: not self.running)
    caplog.set_level(logging.WARNING)
    with time_machine.travel(0, tick=False) as traveller:
        trial = new_trial(seed, election_engine, traveller, caplog)
        try:
            trial.run()
        finally:
            trial.stop_hosts(*trial.hosts)
    assert trial.actual.total() > 15
