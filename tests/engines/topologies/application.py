"""The application that runs through every scenario, in two processes.

    python -m tests.engines.topologies.application RECORD LONG_TTL NAME URL

If LONG_TTL is "client", everything uses one `Client` without options, the leader is async, and one lock has a timeout.

Each process begins a long block of its own. After one line on standard input it also waits for the other's, and a second
line ends the blocks. The work never checks its term, and appends what it does to RECORD, which `work` judges.
"""

import asyncio
import logging
import os
import sys
import time
from contextlib import asynccontextmanager
from itertools import count
from threading import Event, Thread

import incumbent
from incumbent.recipes import Lock
from tests.engines.topologies.writes import has_data, write

OLD, NEW = PROCESSES = "old", "new"
LONG_BLOCKS = {OLD: "backup", NEW: "export"}
"""The lock that each process holds from the start."""
SHORT_LOCKS = ORDER, INVOICE = "order", "invoice"
"""The second has the long TTL, so it shares a session with the long blocks."""
LEADER, WRITE = "scheduler", "write"
SHORT_TTL_S = 5.0
CLIENT, CLIENT_TTL_S, TIMEOUT_S = "client", 30.0, 2.0
STEP_S, SHORT_BLOCK_S, WRITE_EVERY_S = 0.2, 0.4, 1.0
STOP_S = 2.0
"""Longer than the sixth of a TTL that is left for a stop during an outage."""


class Application:
    def __init__(self, path, long_ttl_s, name, url):
        self._file = os.open(path, os.O_WRONLY | os.O_APPEND)
        self._name, self._url, self._has_client = name, url, long_ttl_s == CLIENT
        self._numbers = count()
        self._finish = Event()
        if self._has_client:
            self._cluster = incumbent.Client(url)
            self._long_ttl_s = self._short_ttl_s = CLIENT_TTL_S
        else:
            self._cluster = incumbent.blocking.connect(url, ttl=SHORT_TTL_S)
            self._long_ttl_s, self._short_ttl_s = float(long_ttl_s), SHORT_TTL_S

    def run(self):
        election = self._cluster.election(LEADER)
        start(self.take_turns, LONG_BLOCKS[self._name], self._long_ttl_s, self._finish)
        if self._name == OLD:
            start(self.campaign, election)
        if has_data(self._url):
            start(self.keep_writing)
        input()
        start(self.take_turns, LONG_BLOCKS[NEW if self._name == OLD else OLD], self._long_ttl_s, self._finish)
        if self._name == NEW:
            start(self.campaign, election)
        start(self.take_turns, ORDER, self._short_ttl_s)
        start(self.take_turns, INVOICE, self._long_ttl_s)
        input()
        self._finish.set()
        election.resign()
        input()

    def campaign(self, election):
        if self._has_client:
            asyncio.run(election.run_async(self.lead))
        else:
            election.run(self.lead)

    def hold(self, name, ttl_s):
        if self._has_client:
            return self._cluster.lock(name).hold(timeout=TIMEOUT_S if name == ORDER else None)
        return Lock(self._cluster, name, ttl=ttl_s)

    def take_turns(self, name, ttl_s, finish=None):
        while True:
            record = self.recorder(name, ttl_s)
            try:
                with self.hold(name, ttl_s):
                    work(record, finish)
            except incumbent.LeadershipLost:
                record("lost")
            except incumbent.LockTaken, incumbent.EngineUnavailable:
                if not (self._has_client and name == ORDER):
                    raise
            time.sleep(STEP_S)

    @asynccontextmanager
    async def lead(self, _term):
        record, finish = self.recorder(LEADER, self._short_ttl_s), Event()
        worker = start(work, record, finish)
        yield
        record("stop")
        await asyncio.sleep(STOP_S)
        finish.set()
        await asyncio.to_thread(worker.join)

    def keep_writing(self):
        for number in count():
            start(self.write_once, f"{self._name}-{number}")  # a write can hang, like any request
            time.sleep(WRITE_EVERY_S)

    def write_once(self, key):
        try:
            write(self._url, key)
        except Exception as error:
            print(f"{self._name}: a write failed: {error!r:.200}", file=sys.stderr)
        else:
            self.recorder(WRITE, 0)("step")

    def recorder(self, name, ttl_s):
        """Returns a function that records the events of one piece of work."""
        piece = f"{name} {self._name} {next(self._numbers)} {ttl_s}"
        return lambda event: os.write(self._file, f"{time.monotonic()} {event} {piece}\n".encode())


def work(record, finish):
    """Work for SHORT_BLOCK_S, and then until `finish` is set."""
    end = time.monotonic() + SHORT_BLOCK_S
    while time.monotonic() < end or (finish and not finish.is_set()):
        record("step")
        time.sleep(STEP_S)
    record("end")


def start(function, *arguments):
    thread = Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


if __name__ == "__main__":
    logging.basicConfig(format=f"%(asctime)s {sys.argv[3]}: %(message)s")
    logging.getLogger("kazoo").setLevel(logging.ERROR)
    Application(*sys.argv[1:]).run()
