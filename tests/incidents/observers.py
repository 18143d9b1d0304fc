"""Samples the commands, the dashboard and the metrics in the background."""

import json
import math
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import NamedTuple

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.multiprocess import MultiProcessCollector

from tests.dashboard.processes import served, viewing
from tests.engines.candidates import ROOT
from tests.incidents.truth import now_ms
from tests.incidents.views import COMMANDS, Sample, Scrape, of_command, of_dashboard
from tests.lines import complete_lines

SCRAPE_S = 0.25
SCRAPE_TIMEOUT_S = 1.0
EXPORTERS = ("board", "collector")
WORKERS = "workers"
"""The exporter of a server whose workers are the candidates."""


class Target(NamedTuple):
    port: int
    started_ms: float


class Observers:
    def __init__(self, directory: Path, targets: dict[str, Target], workers: Path | None) -> None:
        self.rounds = list[list[Scrape]]()
        self._directory, self._targets, self._workers = directory, targets, workers
        self._output = directory / "commands.jsonl"
        self._output.touch()
        self._commands, self._events = list[Sample](), list[Sample]()
        self._stopped = threading.Event()
        self._loops, self._process = [], None

    @property
    def samples(self) -> list[Sample]:
        new = list(complete_lines(self._output))[len(self._commands) :]
        self._commands += [of_command(*json.loads(line)) for line in new]
        return [*self._commands, *self._events]

    def check(self) -> None:
        """Raise if an observer has failed."""
        assert self._process is None or self._process.poll() is None, "a command has crashed"
        for loop in self._loops:
            if loop.done():
                loop.result()

    @contextmanager
    def running(self, url: str, election: str) -> Iterator[None]:
        words = [str(os.getpid()), url, election, self._output, *COMMANDS]
        command = [sys.executable, "-m", "tests.incidents.commands", *words]
        with ExitStack() as stack:
            log = stack.enter_context((self._directory / "observers.log").open("ab"))
            self._process = stack.enter_context(subprocess.Popen(command, cwd=ROOT, stderr=log))
            stack.callback(self._process.kill)
            page = stack.enter_context(served("dashboard", url, "--prefix", election, stderr=log)).url
            threads = stack.enter_context(ThreadPoolExecutor(2))
            stack.callback(self._stopped.set)
            self._loops = [threads.submit(self._view, page, election), threads.submit(self._scrape)]
            yield

    def _view(self, page: str, election: str) -> None:
        last = None

        def note(viewer) -> bool:
            nonlocal last
            if viewer.status is not last:
                last = viewer.status
                self._events.append(of_dashboard(viewer.status, viewer.view, now_ms()))
            return self._stopped.is_set()

        with viewing(page, view="election", name=election) as viewer:
            viewer.until(note, math.inf)

    def _scrape(self) -> None:
        while not self._stopped.wait(SCRAPE_S):
            self.rounds.append(
                list(self._scrape_candidates() if self._workers is None else self._scrape_workers())
            )

    def _scrape_candidates(self) -> Iterator[Scrape]:
        for name, target in tuple(self._targets.items()):
            for exporter in EXPORTERS:
                asked_ms = now_ms()
                try:
                    with closing(HTTPConnection("127.0.0.1", target.port, timeout=SCRAPE_TIMEOUT_S)) as link:
                        link.request("GET", f"/{exporter}")
                        text = link.getresponse().read().decode()
                except OSError, HTTPException:  # it is dead or paused
                    break
                if self._targets[name] is target:
                    yield Scrape(exporter, name, target.started_ms, asked_ms, now_ms(), _values(text))

    def _scrape_workers(self) -> Iterator[Scrape]:
        registry, asked_ms = CollectorRegistry(), now_ms()
        MultiProcessCollector(registry, str(self._workers))
        try:
            text = generate_latest(registry).decode()
        except ValueError:  # prometheus_client cannot read a file that a new worker is still creating
            return
        yield Scrape(WORKERS, "server", 0, asked_ms, now_ms(), _values(text))


def _values(text: str) -> dict[str, float]:
    lines = (line.rpartition(" ") for line in text.splitlines() if not line.startswith("#"))
    return {series: float(value) for series, _, value in lines}
