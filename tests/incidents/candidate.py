"""A blocking candidate that serves its metrics, and records when it really leads and works.

    python -m tests.incidents.candidate PARENT ELECTION PROGRESS_TIMEOUT URL TTL HISTORY NAME GUARDIAN

The file `behaviour` next to HISTORY says what its work does.
"""

import logging
import os
import signal
import sys
import threading
import time
from enum import StrEnum
from http import HTTPStatus
from pathlib import Path

from prometheus_client import CollectorRegistry, generate_latest

import incumbent
import incumbent.blocking
from incumbent.contrib.prometheus import instrument
from incumbent.demo.election.recorder import CLOCK, Recorder, TermRecorder, process_name
from incumbent.server.board import Board
from incumbent.server.http import TEXT, StatusServer
from incumbent.server.terms import pages
from incumbent.system.parent_death import die_with

PORT_VARIABLE = "INCIDENT_METRICS_PORT"
STEP_S = 0.1
DOOMED_TERM_S = 0.7
"""Long enough for two scrapes."""


class Behaviour(StrEnum):
    WORK = "work"
    FINISH = "finish"  # it returns, and the process waits for its next run
    HANG = "hang"
    RAISE = "raise"
    DIE = "die"  # as if it ran out of memory


class Candidate:
    def __init__(self, history, name):
        self._directory, self._name = history.parent, name
        self._recorder = Recorder(history)
        self._terms = TermRecorder(self._recorder)
        self.board = Board()
        self.add_candidate = self.board.add_candidate

    def __call__(self, event):
        self._terms(event)
        self.board(event)

    def campaign(self, election):
        try:
            election.run(self._work)
        except ValueError:
            return
        while self._behaviour() is Behaviour.FINISH:
            time.sleep(STEP_S)

    def _behaviour(self):
        return Behaviour((self._directory / "behaviour").read_text())

    def _work(self, term):
        while (behaviour := self._behaviour()) is Behaviour.WORK:
            checked_ns = CLOCK.now_ns()
            term.check()
            self._terms.acting(term.election, self._name, term.token, time_ns=checked_ns)
            term.beat()
            time.sleep(STEP_S)
        if behaviour is Behaviour.HANG:
            threading.Event().wait()
        time.sleep(DOOMED_TERM_S)
        term.check()
        if behaviour is Behaviour.RAISE:
            (self._directory / f"{term.token}.raised").touch()
            raise ValueError("on purpose")
        if behaviour is Behaviour.DIE:
            self._recorder.record("killed", process=process_name(os.getpid()))
            os.kill(os.getpid(), signal.SIGKILL)


def main():
    parent, election, progress_timeout, url, ttl, history, name, guardian = sys.argv[1:]
    die_with(int(parent))
    logging.basicConfig(level=logging.INFO, format=f"%(created).3f {name} %(message)s")
    candidate, registry = Candidate(Path(history), name), CollectorRegistry()
    instrument(registry)
    endpoints = {
        "/board": pages(candidate.board)["/metrics"],
        "/collector": lambda _: (HTTPStatus.OK, TEXT, generate_latest(registry).decode()),
    }
    options = {"candidate": name, "listener": candidate, "progress_timeout": float(progress_timeout) or None}
    with StatusServer(endpoints, ("127.0.0.1", int(os.environ[PORT_VARIABLE]))):
        while True:
            try:
                with incumbent.blocking.connect(
                    url, ttl=float(ttl), guardian=guardian == "guardian"
                ) as cluster:
                    while True:
                        candidate.campaign(cluster.election(election, one_off=True, **options))
            except incumbent.IncumbentError as error:
                print(f"{name}: {error!r}", file=sys.stderr, flush=True)
                time.sleep(STEP_S)


if __name__ == "__main__":
    main()
