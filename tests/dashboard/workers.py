"""Candidates with default names for the browser tests: ``python -m tests.dashboard.workers URL ELECTION WORK``."""

import sys
import time

from incumbent import blocking

TTL_S = 3


def works(term):
    while term.is_valid:
        term.beat()
        time.sleep(0.05)


def hangs(term):
    time.sleep(3600)


def crashes(term):
    time.sleep(0.3)
    raise ConnectionRefusedError("the mail server is down")


if __name__ == "__main__":
    url, name, work = sys.argv[1:]
    with blocking.connect(url, ttl=TTL_S) as cluster:
        cluster.election(name, progress_timeout=TTL_S).run(globals()[work])
