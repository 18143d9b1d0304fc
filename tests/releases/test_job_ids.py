"""APScheduler's default job ids are stored data. If an argument is a client or a lock, they are a digest of its pickle."""

from pathlib import Path

import pytest

import incumbent
from incumbent import blocking
from incumbent.contrib import django
from incumbent.contrib.apscheduler import BackgroundScheduler
from tests.releases.processes import worker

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


def default_ids(directory, kind):
    """The ids of two declared jobs, and of two that are added later with this argument and different triggers."""

    def add(argument, year=2101):
        return scheduler.add_job("builtins:print", "cron", [argument], year=year).id

    create, _ = ARGUMENTS[kind]
    scheduler = BackgroundScheduler(Path(directory), "jobs", timezone="UTC")
    declared = [add(1), add(2)]
    scheduler.start()
    try:
        return [*declared, add(create()), add(create(), year=2102)]
    finally:
        scheduler.shutdown()


async def test_default_ids_are_those_of_the_release(tmp_path):
    """In a new process, because a pickle shows which strings are one object, and that depends on the first import."""
    async with worker() as call:
        for kind, (_, digest) in ARGUMENTS.items():
            endings = ["", "#2", f"@{digest}", f"@{digest}-cb4ef16560aa"]
            expected = [f"builtins:print{ending}" for ending in endings]
            assert await call(default_ids, tmp_path, kind) == expected, kind
