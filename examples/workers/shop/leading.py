"""Every worker process is a candidate, and one of them leads. Set INCUMBENT_URL to the engine's URL."""

import os
import threading
import time
from contextlib import suppress

import incumbent

client = incumbent.Client(os.environ["INCUMBENT_URL"])  # connects at its first use, after the fork


def work(term):
    while True:
        term.check()
        print("leading with token", term.token)
        time.sleep(1)


def lead():
    with suppress(incumbent.LeadershipLost, incumbent.EngineUnavailable):  # `stop` was called
        client.election("scheduler").run(work)


def start(**_):
    threading.Thread(target=lead, daemon=True).start()


def stop(**_):
    client.close()
