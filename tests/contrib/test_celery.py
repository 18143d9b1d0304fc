"""One beat sends, whichever scheduler it is built on, and no task is sent twice."""

import random
import time
from datetime import timedelta

import pytest
from celery import Celery

from incumbent.contrib.celery import Scheduler
from incumbent.contrib.pytest import election_engine
from incumbent.errors import InvalidInput
from incumbent.testing.memory import MemoryEngine
from tests.contrib.judge import acts, faults
from tests.contrib.kills import rounds
from tests.contrib.server import Server

__all__ = ["election_engine"]


class Killed(BaseException):
    """Stands for the end of the process."""


def beat(url: str, sent: list[str], every: timedelta = timedelta(hours=1)):
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.update(
        beat_schedule={"report": {"task": "report", "schedule": every}},
        incumbent_scheduler="celery.beat:Scheduler",
        incumbent_url=url,
        incumbent_ttl=30,
    )
    scheduler = Scheduler(app)
    scheduler.send_task = lambda name, *_, **__: sent.append(name)
    return scheduler


def tick_until(scheduler, condition) -> None:
    end_s = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(max(scheduler.tick(), 0.001))


def test_a_tick_that_a_crash_may_have_lost_is_reported_and_not_repeated(
    election_engine: MemoryEngine, caplog: pytest.LogCaptureFixture
) -> None:
    sent: list[str] = []
    one = beat(election_engine.url, sent, timedelta(seconds=0.3))

    def die(*_: object, **__: object) -> None:
        raise Killed

    one.send_task = die
    with pytest.raises(Killed):
        tick_until(one, lambda: False)
    with election_engine.cut_off():
        election_engine.pass_time(60)
        two = beat(election_engine.url, sent)
        tick_until(two, lambda: two._leader.term is not None)
        assert "the tick of report at" in caplog.text
        assert "may be lost" in caplog.text
        two.tick()
        assert sent == []  # due again in an hour
        two.close()
    one.close()


def test_a_beat_whose_disk_outlasts_its_lease_sends_nothing(
    election_engine: MemoryEngine, caplog: pytest.LogCaptureFixture
) -> None:
    """The task is recorded and not sent yet when the beat is stalled. It is sent in the next term."""
    sent: list[str] = []
    one = beat(election_engine.url, sent, timedelta(seconds=0.3))
    stalls: list[float] = []

    def stall() -> None:
        stalls.append(time.monotonic())
        with election_engine.cut_off():
            election_engine.pass_time(60)

    one.sync = stall
    tick_until(one, lambda: stalls)
    assert sent == []
    one.sync = lambda: None
    tick_until(one, lambda: sent)
    assert "may be lost" not in caplog.text
    one.close()


def test_without_a_url_it_names_the_setting_and_touches_no_schedule(monkeypatch, tmp_path) -> None:
    monkeypatch.delenv("INCUMBENT_URL", raising=False)
    schedule = tmp_path / "schedule"
    schedule.write_text("not a schedule: Celery would delete it")
    with pytest.raises(InvalidInput, match="incumbent_url: is not set"):
        Scheduler(Celery(set_as_current=False), schedule_filename=str(schedule))
    assert schedule.read_text() == "not a schedule: Celery would delete it"


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_no_task_is_sent_twice_over_kills_and_stops(tmp_path) -> None:
    assert len(list(rounds("beats", 4, tmp_path, random.Random(3)))) == 4
    assert faults(acts(tmp_path / "history")) == []


@pytest.mark.slow
def test_a_task_of_the_database_is_sent_by_one_beat(tmp_path) -> None:
    """On django-celery-beat: the second beat takes over, and does not send the task for one time again."""
    server = Server(tmp_path)
    with server.running("database_beats") as process:
        assert process.wait(50) == 0, server.log
    assert server.log.splitlines()[-1] == "sent: ['often', 'often', 'once']", server.log
