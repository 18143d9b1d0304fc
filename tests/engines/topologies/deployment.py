"""Runs the application's two processes through a scenario, and has their work judged."""

import time
from itertools import product
from urllib.parse import urlsplit

from incumbent.check.progress import progress_bound_ns
from incumbent.leadership.core.lease import RELEASE_DELAY_S
from tests.engines.topologies import application, work
from tests.engines.topologies.application import LEADER, LONG_BLOCKS, NEW, OLD, PROCESSES, SHORT_LOCKS, WRITE
from tests.engines.topologies.programs import Programs
from tests.engines.topologies.writes import has_data
from tests.lines import complete_lines

NAMESPACE = "shop"
NAMESPACE_OPTIONS = {"postgresql": "schema", "mysql": "table", "redis": "namespace"}
START_TIMEOUT_S = 90.0
POLL_S = 0.5
NOTICE_S = 3.0
"""The time that a waiter gets to notice an expired session, and to begin."""


def own_url(url):
    """The same servers, with a namespace of its own if the engine's URL can have one.

    Otherwise the application would change what the candidates test: its long TTL prolongs their wait after a promotion, and
    it would notice a loss of data on behalf of cron jobs.
    """
    parts = urlsplit(url)
    if parts.scheme in NAMESPACE_OPTIONS:
        return f"{url}{'&' if parts.query else '?'}{NAMESPACE_OPTIONS[parts.scheme]}={NAMESPACE}"
    return parts._replace(path=NAMESPACE).geturl() if parts.scheme in ("etcd", "zookeeper") else url


class Deployment:
    def __init__(self, directory, servers, long_ttl_s):
        argument = str(long_ttl_s)
        long_ttl_s = application.CLIENT_TTL_S if long_ttl_s == application.CLIENT else long_ttl_s
        self.urls = {OLD: own_url(servers.old_url), NEW: own_url(servers.new_url)}
        self.log, self._record = directory / "application.log", directory / "work.log"
        self.excuses = []
        self.is_running = False
        self.expiry_s = long_ttl_s + RELEASE_DELAY_S + NOTICE_S
        """The longest time from a long block's last renewal until a second holder is inside."""
        self._bound_s = progress_bound_ns(long_ttl_s, RELEASE_DELAY_S) / 1e9
        self._routine = [(LEADER, None), *product(SHORT_LOCKS, PROCESSES)]
        self._routine += product([WRITE], PROCESSES) if has_data(servers.new_url) else []
        command = (application.__name__, str(self._record), argument)
        self._programs = Programs(command, self.log)

    def start(self):
        """Returns what has not begun to work. Otherwise both long blocks run, each with a waiter, and OLD leads."""
        self.is_running, began = True, time.monotonic()
        self._record.touch()
        for name in PROCESSES:
            self._programs.start(name, name, self.urls[name])
        first = [(LEADER, OLD), *((lock, name) for name, lock in LONG_BLOCKS.items())]
        if problems := self._await(first, began, START_TIMEOUT_S):
            return problems
        self._proceed()
        return self._await(self._routine, began, START_TIMEOUT_S)

    def finish(self, calm_since):
        """Returns the broken rules. `calm_since` is when the scenario's last fault ended."""
        problems = self._await(self._routine, calm_since) or self._watch(calm_since) or self._hand_over()
        pieces = self._await_stops()
        overlaps = work.overlaps([each for each in pieces if each.work != WRITE], self.excuses)
        return [*overlaps, *work.unfinished_stops(pieces, time.monotonic(), self._bound_s), *problems]

    def lost_blocks(self):
        """After `finish`. Even without a second holder, a lost lock fails its block."""
        return list(work.losses(self.pieces(), LONG_BLOCKS.values()))

    def pieces(self):
        return work.parse(complete_lines(self._record))

    def close(self):
        self._programs.close()

    def _watch(self, calm_since):
        """Once the work has resumed, the blocks run for long enough to get a second holder, and must not hold it up."""
        pieces = self.pieces()
        resumed = max(work.times_of(pieces, *each, calm_since)[0] for each in self._routine)
        time.sleep(max(0, resumed + self.expiry_s - time.monotonic()))
        self._await(self._routine, time.monotonic())
        now = time.monotonic()
        return list(work.stalls(self.pieces(), self._routine, calm_since, now, self._bound_s))

    def _hand_over(self):
        """The blocks end and the leader resigns. The waiters must follow."""
        pieces, now = self.pieces(), time.monotonic()
        _, leader = max((each.steps[-1], each.process) for each in pieces if each.work == LEADER)
        self._proceed()
        waiters = [*product(LONG_BLOCKS.values(), PROCESSES), (LEADER, NEW if leader == OLD else OLD)]
        return self._await(waiters, now)

    def _await(self, expected, since, bound_s=None):
        """Wait until all that is expected has worked after `since`. Returns what hasn't within the bound."""
        while True:
            now, pieces = time.monotonic(), self.pieces()
            missing = [each for each in expected if not work.times_of(pieces, *each, since)]
            stalls = list(work.stalls(pieces, missing, since, now, bound_s or self._bound_s))
            if stalls or not missing:
                return stalls
            time.sleep(POLL_S)

    def _await_stops(self):
        while True:
            now, pieces = time.monotonic(), self.pieces()
            if all(each.has_ended or now > each.stop + self._bound_s for each in pieces if each.stop):
                return pieces
            time.sleep(POLL_S)

    def _proceed(self):
        for name in PROCESSES:
            self._programs.proceed(name)
