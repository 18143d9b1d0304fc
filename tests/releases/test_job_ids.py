"""APScheduler's default job ids are stored data. If an argument is a client or a lock, they are a digest of its pickle."""

from __future__ import annotations

import pytest

import incumbent
from incumbent import blocking
from incumbent.contrib import django
from incumbent.contrib.apscheduler import BackgroundScheduler

pytestmark = pytest.mark.slow

URL = "postgresql://me@db/app"
ARGUMENTS = {
    "text": (lambda: "other arguments", "8a053a011ff8"),
    "client": (lambda: incumbent.Client(URL), "b98b4d141531"),
    "client with a TTL": (lambda: incumbent.Client(URL, ttl=5), "5061241e17dc"),
    "lock": (lambda: incumbent.Client(URL).lock("order"), "8079ea40a42d"),
    "semaphore": (lambda: incumbent.Client(URL).semaphore("workers", 2), "4087404310c6"),
    "election": (lambda: incumbent.Client(URL).election("jobs", candidate="a"), "2151c004f571"),
    "cluster with a short TTL": (lambda: blocking.connect(URL, ttl=5), "5b1deb3c8db9"),
    "cluster with a long TTL": (lambda: blocking.connect(URL, ttl=30), "032082185ae9"),
    "Django's client": (lambda: django.client, "e286ece58088"),
}
"""With the digests that release 0.8.0 computes on Python 3.15."""


@pytest.fixture
def scheduler(tmp_path):
    scheduler = BackgroundScheduler(tmp_path, "jobs", timezone="UTC")
    yield scheduler
    if scheduler.running:
        scheduler.shutdown()


def add(scheduler, argument, year=2101):
    return scheduler.add_job("builtins:print", "cron", [argument], year=year).id


def test_declared_jobs_are_numbered(scheduler):
    assert [add(scheduler, number) for number in (1, 2)] == ["builtins:print", "builtins:print#2"]


@pytest.mark.parametrize("kind", ARGUMENTS)
def test_added_jobs_have_digests_of_their_arguments_and_trigger(scheduler, kind):
    create, digest = ARGUMENTS[kind]
    add(scheduler, "takes the id without a digest")
    scheduler.start()
    assert add(scheduler, create()) == f"builtins:print@{digest}"
    assert add(scheduler, create(), year=2102) == f"builtins:print@{digest}-cb4ef16560aa"
