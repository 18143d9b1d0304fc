"""One plain beat and two of ours get the same schedule for several days, and must send the same tasks.

The plain beat never fails, keeps its schedule file across deployments, and is paused during outages. Ours
fail over, lose their files and crash. The guide documents the accepted differences:

- The run between recording and sending is lost in a crash, and must be logged.
- Restarting a plain django-celery-beat postpones tasks that have never run, so that one is not restarted.
- While two versions run side by side, the old leader's schedule applies. The plain beat is deployed at the end,
  but an added task counts from when the new version started.
- Before 5.7, an outdated heap can make a task late, which a failover corrects. Both sides rebuild theirs.
- Celery 5.7 can send in an endless loop during a repeated hour. Such a schedule is replayed without that hour.
"""

import random
import time
from datetime import UTC, datetime, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

import celery
import pytest
from celery.schedules import crontab, schedule
from celery.utils.imports import symbol_by_name

from incumbent.contrib.pytest import election_engine
from tests.contrib.beats import DATABASE, FileScheduler, Killed, NeverSleeps, beats, broker_down, drain
from tests.contrib.differential import ZONES, seeds, start_time
from tests.contrib.django_project import empty_beat_models

__all__ = ["beats", "election_engine"]

NAMES = "abcde"
EVENTS = {
    "none": 40,
    "edit": 4,
    "deploy": 1,
    "rollout": 2,
    "failover": 3,
    "restart": 1,
    "crash": 1,
    "engine": 1,
    "broker": 1,
}


class Step(NamedTuple):
    at: float
    event: str
    seed: int


def generate_steps(rng, at, count):
    overlaps = 0
    for _ in range(count):
        at += rng.choice([60, 600, 1800, 3600, 3600, 7200, rng.randrange(60, 6 * 3600)])
        event = "overlap" if overlaps else rng.choices(list(EVENTS), EVENTS.values())[0]
        overlaps = rng.randrange(4) if event == "rollout" else max(overlaps - 1, 0)
        yield Step(at, event, rng.getrandbits(32))


def cron_fields(rng):
    return {
        "minute": rng.choice(["0", "30", "*/20"]),
        "hour": rng.choice(["*", "*/6", "1,2,3", "2", "6", str(rng.randrange(24))]),
        "day_of_week": rng.choice(["*", "*", "0,6", "1-5"]),
    }


def interval_s(rng):
    return rng.choice([45, 900, 3600, 7 * 3600, 86400])


class InSettings:
    """Tasks in `beat_schedule`. An edit needs a deployment."""

    scheduler, steps, edit_event = FileScheduler, 50, "deploy"

    def __init__(self, app):
        self.tasks = app.conf.beat_schedule

    def edit(self, rng, name):
        kind = rng.choice(["cron", "cron", "interval", "interval", "delete", "delete"])
        if kind == "delete":
            self.tasks.pop(name, None)
        elif kind == "cron":
            self.tasks[name] = {"task": name, "schedule": crontab(**cron_fields(rng))}
        else:
            self.tasks[name] = {"task": name, "schedule": schedule(interval_s(rng), rng.random() < 0.2)}

    def names(self):
        return sorted(self.tasks)

    def rename(self, old, new):
        self.tasks[new] = {"task": new, "schedule": self.tasks.pop(old)["schedule"]}

    def remove(self, name):
        del self.tasks[name]

    def refresh(self):
        """Nothing changes while a beat runs."""


class InDatabase:
    """Rows of django-celery-beat, edited while the beats run."""

    scheduler, steps, edit_event = DATABASE, 30, "none"

    def __init__(self, app):
        self.models = empty_beat_models()
        app.conf.beat_sync_every = 1  # by default a plain beat saves by the real clock

    def edit(self, rng, name):
        models, now = self.models, datetime.now(UTC)
        row = models.PeriodicTask.objects.filter(name=name).first() or models.PeriodicTask(
            name=name, task=name
        )
        kind = rng.choice(
            ["cron", "interval", "clocked", *(["delete", "disable", "enable"] if row.pk else [])]
        )
        if kind == "delete":
            row.delete()
            return
        if row.one_off:  # as the scheduler leaves it once it has disabled the task
            row.total_run_count, row.last_run_at = 0, None
        row.enabled = kind != "disable"
        if kind not in ("disable", "enable"):
            row.crontab = row.interval = row.clocked = None
            row.one_off = kind == "clocked" or rng.random() < 0.2
            row.start_time = now + timedelta(hours=rng.randrange(12)) if rng.random() < 0.2 else None
            row.expires = now + timedelta(hours=rng.randrange(12, 48)) if rng.random() < 0.1 else None
        if kind == "cron":
            row.crontab = models.CrontabSchedule.objects.create(
                **cron_fields(rng), timezone=rng.choice(ZONES)
            )
        elif kind == "interval":
            row.interval = models.IntervalSchedule.objects.create(every=interval_s(rng), period="seconds")
        elif kind == "clocked":
            at = now + timedelta(minutes=rng.randrange(-120, 24 * 60))
            row.clocked = models.ClockedSchedule.objects.create(clocked_time=at)
        row.save()

    def names(self):
        return sorted(self.models.PeriodicTask.objects.values_list("name", flat=True))

    def rename(self, old, new):
        row = self.models.PeriodicTask.objects.get(name=old)
        row.name = row.task = new
        row.save()

    def remove(self, name):
        self.models.PeriodicTask.objects.get(name=name).delete()

    def refresh(self):
        """Version 2.8.0 loads only the tasks that are due soon, and never reloads without a change."""
        if not hasattr(symbol_by_name(DATABASE), "_last_full_sync"):
            self.models.PeriodicTasks.update_changed()


def rebuild_outdated_heap(beat):
    if celery.VERSION < (5, 7) and isinstance(beat, FileScheduler):  # the database scheduler does it itself
        beat._heap, beat._asleep = None, (0, 0)


def change_tasks(source, rng):
    """Add a task, and rename and remove others, as a new version of the application does."""
    source.edit(rng, f"added-{rng.getrandbits(32)}")
    for change in (source.remove, lambda name: source.rename(name, f"renamed-{rng.getrandbits(32)}")):
        if (names := [name for name in source.names() if name != "often"]) and rng.random() < 0.5:
            change(rng.choice(names))


class Plain:
    def __init__(self, app):
        self.app, self.file, self.beat = app, {}, None
        self.rollout_at = None

    def begin_rollout(self):
        self.rollout_at = self.app.now()

    def end_rollout(self):
        if self.rollout_at and self.app.conf.incumbent_scheduler != DATABASE:
            tasks = self.app.conf.beat_schedule
            added = [task for name, task in tasks.items() if name not in self.beat.schedule]
            for task in added:
                task["last_run_at"] = self.rollout_at
            self.step("deploy", None)
            for task in added:
                del task["last_run_at"]
        elif self.rollout_at:
            self.step("none", None)
        self.rollout_at = None

    def step(self, event, rng):
        if event == "deploy" and not (self.beat and self.app.conf.incumbent_scheduler == DATABASE):
            if self.beat:
                self.beat.close()
            self.beat = symbol_by_name(self.app.conf.incumbent_scheduler)(
                self.app, schedule_filename=self.file
            )
        if event not in ("engine", "broker"):
            rebuild_outdated_heap(self.beat)
            drain(self.beat)


class Ours:
    def __init__(self, app, beats, caplog):
        self.app, self.beats, self.caplog, self.lost = app, beats, caplog, []
        self.old = []

    def begin_rollout(self):
        leader = self.beats.leader()
        self.old = sorted(self.beats.running, key=lambda beat: beat is leader)
        for _ in self.old:
            self.beats.start(self.app)

    def end_rollout(self):
        if self.old:
            while self.old:
                self.beats.stop(self.old.pop(0))
            self.step("none", None)

    def step(self, event, rng):
        beats = self.beats
        for beat in beats.running:
            rebuild_outdated_heap(beat)
        match event:
            case "engine":
                beats.run_without_engine()
                return
            case "broker":
                with broker_down(self.app):
                    for beat in beats.running:
                        drain(beat)
                return
            case "deploy":
                for beat in list(beats.running) or [None, None]:
                    self.replace(beat, rng)
            case "restart":
                self.replace(rng.choice(beats.running), rng)
            case "failover":
                for beat in beats.running:
                    beat._broker.check()  # as its next tick would, after a broker outage
                beats.hand_over()
            case "crash":
                self.crash()
        beats.run()

    def replace(self, beat, rng):
        if beat:
            self.beats.stop(beat)
        self.beats.start(self.app, getattr(beat, "schedule_filename", None) if rng.random() < 0.5 else None)

    def crash(self):
        """Kill the leader between recording the next due task and sending it."""

        def die(task, *_, **__):
            self.lost.append((time.time(), task))
            raise Killed

        try:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(self.app, "send_task", die)
                self.beats.run()
        except Killed:
            self.caplog.clear()
            dead = self.beats.leader()
            self.beats.running.remove(dead)
            dead._leader.close()  # the scheduler saves nothing
            self.beats.start(self.app)
            self.beats.run()
            assert f"the tick of {self.lost[-1][1]} at" in self.caplog.text


def is_repeated(at):
    return any(datetime.fromtimestamp(at, ZoneInfo(zone)).fold for zone in ZONES)


def play(seed, beats, make_side, skip):
    rng = random.Random(seed)
    source_class = InDatabase if seed % 4 == 3 else InSettings
    start = start_time(rng)
    beats.sent = []
    beats.clock.move_to(start.timestamp() - 1)
    app = beats.app(timezone=start.tzinfo.key, incumbent_scheduler=source_class.scheduler)
    app.conf.beat_schedule = {"often": {"task": "often", "schedule": rng.choice([30, 3 * 3600])}}
    source, side = source_class(app), make_side(app)
    for name in NAMES:
        source.edit(rng, name)
    for step in [Step(start.timestamp(), "deploy", 0), *generate_steps(rng, start.timestamp(), source.steps)]:
        if skip and step.seed and is_repeated(step.at):
            continue
        choices = random.Random(step.seed)
        if step.event != "overlap":
            beats.clock.shift(0.5)
            side.end_rollout()
        if step.event == "rollout":
            beats.clock.move_to(step.at - 10)  # a beat reads the database every 5 seconds
            side.step("none", choices)
            if (
                source_class is InDatabase
            ):  # it overlooks a change with the same timestamp as its own last one
                beats.clock.shift(1)
            change_tasks(source, choices)
            side.begin_rollout()
        beats.clock.move_to(step.at - 1)
        if step.event == "edit":
            for name in choices.sample(NAMES, 2):
                source.edit(choices, name)
        source.refresh()
        beats.clock.move_to(step.at)
        side.step(source.edit_event if step.event == "edit" else step.event, choices)
    return side, beats.sent


def readable(runs):
    return [f"{datetime.fromtimestamp(at, UTC):%F %T} {task}" for at, task in sorted(runs)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(24))
def test_same_tasks_are_sent_as_by_a_plain_beat(seed, beats, caplog):
    skip = False
    try:
        plain, expected = play(seed, beats, Plain, skip)
    except NeverSleeps:
        assert is_repeated(time.time())
        skip = True
        plain, expected = play(seed, beats, Plain, skip)
    plain.beat.close()
    ours, sent = play(seed, beats, lambda app: Ours(app, beats, caplog), skip)
    assert expected
    assert readable(sent + ours.lost) == readable(expected)
