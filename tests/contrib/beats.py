"""Runs Celery beats in the test process, on an in-memory engine and a wall clock that the test moves."""

import asyncio
import shelve
import time
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
import time_machine
from celery import Celery
from celery.beat import PersistentScheduler

from incumbent.contrib import celery as adapter
from incumbent.contrib import job_leader
from incumbent.contrib.tick_record import TickCell
from incumbent.leadership import election
from incumbent.system.backoff import Backoff
from tests.contrib.differential import until

TTL_S = 30
TICKS_MAX = 50
DATABASE = "django_celery_beat.schedulers:DatabaseScheduler"


class Killed(BaseException):
    """Simulates the death of the process."""


class NeverSleeps(AssertionError):
    """A scheduler keeps finding due tasks although the clock stands still."""


class MemoryShelf(shelve.Shelf):
    def __del__(self):
        """The file of a killed beat is not saved."""


class FileScheduler(PersistentScheduler):
    """Celery's default scheduler, with a dict of pickles as its schedule file."""

    persistence = SimpleNamespace(open=MemoryShelf)


def drain(scheduler):
    """Tick until the scheduler wants to sleep."""
    if not any(scheduler.tick() > 0 for _ in range(TICKS_MAX + len(scheduler.app.conf.beat_schedule))):
        raise NeverSleeps


class Beats:
    def __init__(self, engine, clock):
        self.engine, self.clock = engine, clock
        self.running = []
        self.sent = []  # (Unix time, task)

    def app(self, name="shop", **settings):
        app = Celery(name, broker="memory://")
        app.conf.update(
            {"incumbent_scheduler": FileScheduler} | settings,
            incumbent_url=self.engine.url,
            incumbent_ttl=TTL_S,
            result_expires=None,
        )
        app.send_task = lambda task, *_, **__: self.sent.append((time.time(), task))
        return app

    def start(self, app, file=None):
        self.running.append(adapter.Scheduler(app, schedule_filename={} if file is None else file))
        return self.running[-1]

    def stop(self, beat):
        self.running.remove(beat)
        beat.close()

    def leader(self):
        return until(lambda: next((beat for beat in self.running if beat._leader.leads), None))

    def run(self, after_s=0):
        """Move the clock, tick every beat until a leader has sent all that is due, and return those tasks."""
        self.clock.shift(after_s)
        before = len(self.sent)

        def finished(beat):
            term = beat._leader.term
            drain(beat)
            with beat._leader.acting() as leads:
                return leads and term is beat._term is beat._leader.term

        until(lambda: sum(finished(beat) for beat in self.running))
        return sorted(task for _, task in self.sent[before:])

    def hand_over(self):
        """Make the leader a standby, which keeps what it has in memory."""
        leader = self.leader()._leader
        leader.resign("the test asks for it", 3600)
        until(lambda: any(beat._leader.leads for beat in self.running if beat._leader is not leader))
        leader.resign("", 0)

    def run_without_engine(self):
        """Tick during an outage that the leader only notices when its write gets no response."""
        write = TickCell.write

        def expire_and_write(cell, value):
            self.engine.pass_time(2 * TTL_S)
            return write(cell, value)

        for beat in self.running:
            if term := beat._leader.term:
                beat._leader._flush(term)  # simulated time has passed, so the background save would have run
        with pytest.MonkeyPatch.context() as patch, self.engine.cut_off():
            patch.setattr(TickCell, "write", expire_and_write)
            for beat in self.running:
                drain(beat)
            self.engine.pass_time(2 * TTL_S)


@pytest.fixture
def beats(election_engine, monkeypatch):
    monkeypatch.setattr(Backoff, "pause", lambda _: asyncio.sleep(0.005))
    monkeypatch.setattr(election, "RELEASE_DELAY_S", 0)
    monkeypatch.setattr(job_leader, "START_S_MAX", 30)  # beats join the election in the order they start
    for name in ("LOOK_S", "STANDBY_LOOK_S", "RETRY_S"):
        monkeypatch.setattr(job_leader, name, 0.01)
    for name in ("BROKER_TRUSTED_S", "RETRY_S"):
        monkeypatch.setattr(adapter, name, 0)
    with time_machine.travel(1_798_761_600, tick=False) as clock:  # 2027-01-01 00:00 UTC
        group = Beats(election_engine, clock)
        yield group
        for beat in reversed(group.running):
            beat.close()


@contextmanager
def broker_down(app):
    def refuse():
        raise ConnectionRefusedError

    def connect():
        connection = Celery.connection_for_write(app)
        connection._establish_connection = refuse
        return connection

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(app, "connection_for_write", connect)
        patch.setattr(app, "send_task", lambda *_, **__: refuse())
        yield
