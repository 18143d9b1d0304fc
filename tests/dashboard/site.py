"""The processes of a small site, with default names: ``python -m tests.dashboard.site URL HOST PROGRAM [NAME]``."""

import socket
import sys
import threading
import time
from functools import cache

import incumbent

HOUR_S = 3600


def hang(*_):
    time.sleep(HOUR_S)


def work(*arguments):
    while arguments[-1].is_valid:
        time.sleep(0.2)


def lead(election):
    while True:
        election.run(work)


def in_threads(*calls):
    for function, *arguments in calls:
        threading.Thread(target=function, args=arguments, daemon=True).start()
    hang()


def holds(client, name):
    with client.lock(name):
        hang()


def holds_and_checks(client, name):
    with client.lock(name) as term:
        work(term)


def uploads(client, name):
    with client.semaphore(name, 2):
        hang()


def leads(client, name):
    lead(client.election(name))


def serves(client):
    share = client.share("mailboxes", ["a", "b", "c", "d"])
    heartbeat = client.schedule("heartbeat", every=20)
    in_threads(
        (leads, client, "billing"),
        (leads, client, "outbox"),
        (share.run, work),
        (heartbeat.run, lambda *_: None),
    )


def schedules(client):
    """Each has hourly ticks. The first comes soon, and for the one that hangs, so does the second."""

    def ticks(*delays_s):
        @cache
        def times():  # chosen once the schedule leads, so that a slow start can't miss them
            return [time.time() + delay_s for delay_s in (*delays_s, HOUR_S, 2 * HOUR_S)]

        return lambda after: next(at for at in times() if at > after)

    runs = iter([lambda: time.sleep(0.5), hang])

    def beat(_, term):
        while term.is_valid:
            term.beat()
            time.sleep(0.2)

    def fail(*_):
        raise ConnectionRefusedError

    in_threads(
        (client.schedule("sales-report", at=ticks(1, 6)).run, lambda *_: next(runs)()),
        (client.schedule("reindex", at=ticks(1), at_least_once=True).run, beat),
        (client.schedule("purge-sessions", at=ticks(1)).run, lambda *_: time.sleep(0.2)),
        (client.schedule("sync-prices", at=ticks(1)).run, fail),
    )


if __name__ == "__main__":
    url, host, program, *names = sys.argv[1:]
    socket.gethostname = lambda: host
    globals()[program](incumbent.Client(url), *names)
