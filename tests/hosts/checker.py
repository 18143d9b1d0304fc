"""Sends deposits to a host, and reports everything that a lock should have prevented."""

import re
import time
from collections import Counter
from itertools import pairwise

import incumbent.blocking
from tests.hosts.hosts import ABANDONED, DONE, PATIENCE_S, eventually

ROUND = 32
HANDOVERS_MIN = 8
"""How often the next deposit has to come from another process."""
ALARMING = re.compile(
    r"Traceback|Exception ignored|never (awaited|retrieved)|Fatal Python error|Segmentation Fault"
)


def find_problems(host, requests, *, interruptions=(), balance=None, patience_s=PATIENCE_S):
    """Return a description of each problem by its kind. If all requests succeed, this also stops the host.

    Each round repeats `requests`, with `interruptions` in its middle. They are also sent last, so that no later
    request can clean up after them. `balance` reads the total, if that isn't in the usual file.
    """
    outcomes = _send_rounds(host, requests, interruptions, patience_s)
    depositors = host.depositors()
    total = balance() if balance else int((host.directory / "balance").read_text())
    problems = {}
    if failures := _failures(outcomes):
        problems["requests"] = f"requests failed: {dict(Counter(failures))}"
    else:
        if total != outcomes.count(DONE):
            problems["total"] = f"{outcomes.count(DONE)} deposits left a balance of {total}"
        if _handovers(depositors) < HANDOVERS_MIN:
            problems["processes"] = f"the processes did not take turns: {dict(Counter(depositors))}"
        if any("/stream?" in str(each) for each in interruptions):
            host.send(requests[:1])  # a dropped generator's lock is released once somebody asks for it
        if remaining := _remaining_locks(host.url, patience_s):
            problems["locks"] = f"locks remain: {remaining}"
        if dead := set(depositors) - host.pids():  # their locks would have ended with them
            problems["workers"] = f"workers have died: {dead}"
        if not host.stop(patience_s):
            problems["stop"] = "the host did not stop on SIGTERM"
    if alarm := ALARMING.search(host.log):
        problems["log"] = f"the log contains {alarm[0]!r}"
    return problems


def check(host, requests, **options):
    problems = find_problems(host, requests, **options)
    assert not problems, "\n".join([*problems.values(), "", host.log[:8000]])


def _send_rounds(host, requests, interruptions, patience_s):
    """Continue until the processes have taken turns: on a busy machine, one of them can start much later."""
    half = [requests[number % len(requests)] for number in range(ROUND // 2)]
    outcomes, deadline_s = [], time.monotonic() + patience_s
    while _handovers(host.depositors()) < HANDOVERS_MIN and time.monotonic() < deadline_s:
        outcomes += host.send([*half, *interruptions, *half])
        if _failures(outcomes):
            return outcomes
    return outcomes + host.send(interruptions)


def _failures(outcomes):
    return [outcome for outcome in outcomes if outcome not in (DONE, ABANDONED)]


def _handovers(depositors):
    return sum(earlier != later for earlier, later in pairwise(depositors))


def _remaining_locks(url, within_s):
    """A response can arrive before its lock is released, so this waits."""
    with incumbent.blocking.connect(url) as cluster:

        def taken():
            return {each.name: each.candidates for each in cluster.elections() if each.candidates}

        eventually(lambda: not taken(), within_s)
        return taken()
