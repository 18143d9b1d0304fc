"""Sends huey's periodic tasks once a minute. Run it on every host, and start the consumers with --no-periodic."""

import logging
import os
from datetime import UTC, datetime

from tasks import huey

import incumbent


def enqueue(tick, term):
    minute = datetime.fromtimestamp(tick.at, UTC if huey.utc else None)
    for task in huey.read_periodic(minute):
        term.check()
        try:
            huey.enqueue(task)
        except Exception:  # the other tasks of this minute must still be sent
            logging.exception("Could not enqueue %s", task.name)  # noqa: LOG015


incumbent.Client(os.environ["INCUMBENT_URL"]).schedule("huey", every="1m").run(enqueue)
