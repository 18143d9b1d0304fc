"""One election with real candidates and observers, and the steps that incidents are made of."""

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from uuid import uuid4

from incumbent.check.history import HistoryEventKind
from incumbent.system.atomic_file import write_atomically
from tests.engines.candidates import Candidates
from tests.incidents.candidate import PORT_VARIABLE, Behaviour
from tests.incidents.comparison import FAILOVER_MS, TOLERANCE_MS
from tests.incidents.observers import Observers, Target
from tests.incidents.truth import Truth, now_ms
from tests.incidents.views import HEALTH_VIEWS, Sample
from tests.incidents.worlds import LocalWorld
from tests.net.ports import free_port
from tests.torture.engines.faults import Verb
from tests.torture.engines.world import World

PATIENCE_S = 90
POLL_S = 0.1
GUARDED = "b"


class Scene:
    def __init__(
        self, world: World, directory: Path, *, ttl_s: float, progress_timeout_s: float, as_workers: bool
    ) -> None:
        self.election = f"jobs-{uuid4().hex[:8]}"
        self._world, self._directory, self._url = world, directory, world.url(0)
        program = (
            "-m",
            "tests.incidents.candidate",
            str(os.getpid()),
            self.election,
            str(progress_timeout_s),
        )
        self.candidates = Candidates(directory, ttl_s, program)
        self._targets, self._faults_ms = dict[str, Target](), list[float]()
        self._environment, workers = {}, None
        if as_workers:
            (workers := directory / "metrics").mkdir()
            self._environment["PROMETHEUS_MULTIPROC_DIR"] = str(workers)
        self.observers = Observers(directory, self._targets, workers)
        self.behave(Behaviour.WORK)

    @contextmanager
    def running(self, names: str) -> Iterator[None]:
        """Begins once every view says that the election is healthy."""
        with closing(self.candidates):
            for name in names:
                self.start(name)
            with self.observers.running(self._url, self.election):
                self.worker()
                self.until_exported(names)
                self.until_views(HEALTH_VIEWS, lambda sample: sample.healthy, "a healthy start")
                self.observers.rounds.clear()
                self.scrapes(2)
                yield

    def truth(self) -> Truth:
        errors = {int(path.stem): "ValueError" for path in self._directory.glob("*.raised")}
        return Truth.of(self.candidates.events(), errors=errors, faults_ms=self._faults_ms)

    # --- faults and remedies ---

    def note_fault(self) -> None:
        self._faults_ms.append(now_ms())

    def start(self, name: str) -> None:
        self.note_fault()
        self._start(name)

    def _start(self, name: str) -> None:
        port = self._targets[name].port if name in self._targets else free_port()
        self._targets[name] = Target(port, now_ms())
        environment = self._environment | {PORT_VARIABLE: str(port)}
        self.candidates.start(name, self._url, guardian=name in GUARDED, environment=environment)

    def kill(self, name: str) -> None:
        self.note_fault()
        self.candidates.kill(name)

    def pause(self, name: str) -> None:
        self.note_fault()
        if isinstance(self._world, LocalWorld):
            with self.outage():  # or it could be paused in the middle of a write, which is another incident
                self.candidates.stop(name)
        else:
            self.candidates.stop(name)

    def resume(self, name: str) -> None:
        self.note_fault()
        self.candidates.go_on(name)

    def behave(self, behaviour: Behaviour) -> None:
        self.note_fault()
        write_atomically(self._directory / "behaviour", behaviour.encode())

    @contextmanager
    def outage(self) -> Iterator[None]:
        self._world.begin(Verb.KILL, self._world.members, 0)
        self.note_fault()
        try:
            yield
        finally:
            self.note_fault()
            self._world.end(Verb.KILL, self._world.members)
            self._world.wait()
            self.note_fault()

    def command(self, verb: str, *words: str) -> None:
        self._run(verb, self._url, self.election, *words)

    def follow_advice(self, advice: str) -> None:
        """Run the command that a statement suggests."""
        found = re.search(r"`incumbent ([^`]+)`", advice)
        assert found, advice
        self._run(*(self._url if word == "URL" else word for word in shlex.split(found[1])))

    def _run(self, *words: str) -> None:
        self.note_fault()
        command = [sys.executable, "-m", "incumbent", *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        self.note_fault()

    # --- waiting ---

    def until(self, condition: Callable[[], object], what: str):
        """Meanwhile, a candidate that has killed itself is started again, as a service manager would."""
        deadline = time.monotonic() + PATIENCE_S
        while not (found := condition()):
            self.observers.check()
            for name, code in self.candidates.ended().items():
                assert code == -signal.SIGKILL, self.candidates.log.read_text()
                self._start(name)
            assert time.monotonic() < deadline, f"timed out waiting for {what}; see {self._directory}"
            time.sleep(POLL_S)
        return found

    def worker(self) -> str:
        """Wait until a candidate works, and return its name."""
        since_ms = now_ms()
        self.until(lambda: any(ms > since_ms for ms in self.truth().worked_ms[-1:]), "work")
        return self.candidates.events(HistoryEventKind.ACTING)[-1].candidate

    def terms(self, count: int) -> None:
        """Wait until this many more terms have begun."""
        total = len(self.candidates.elected()) + count
        self.until(lambda: len(self.candidates.elected()) >= total, f"{count} terms")

    def scrapes(self, count: int) -> None:
        total = len(self.observers.rounds) + count
        self.until(lambda: len(self.observers.rounds) >= total, f"{count} scrapes")

    def until_exported(self, names: str) -> None:
        """Wait until the metrics show that these candidates campaign."""

        def campaigns() -> float:
            last = self.observers.rounds[-1:]
            return sum(scrape.total("incumbent_campaigns") for scrapes in last for scrape in scrapes)

        self.scrapes(1)
        self.until(lambda: campaigns() == len(names), f"the metrics of {names}")

    def until_views(
        self, views: Collection[str], condition: Callable[[Sample], bool], what: str
    ) -> dict[str, Sample]:
        """Wait until each view has had a new sample for which `condition` holds."""
        since_ms, found = now_ms(), {}

        def is_complete() -> bool:
            new = (one for one in self.observers.samples if one.asked_ms > since_ms and one.view in views)
            found.update({one.view: one for one in new if one.view not in found and condition(one)})
            return len(found) == len(views)

        self.until(is_complete, what)
        return found

    def stall(self) -> Sample:
        """Wait until every view was sampled after a failover's time without work. Returns `why`'s sample."""

        def is_late(sample: Sample) -> bool:
            end_ms = sample.answered_ms + TOLERANCE_MS
            return end_ms < now_ms() and truth.is_quiet(sample.asked_ms - FAILOVER_MS, end_ms)

        self.until(lambda: self.truth().is_quiet(now_ms() - FAILOVER_MS, now_ms()), "the end of the work")
        truth = self.truth()
        return self.until_views(HEALTH_VIEWS, is_late, "samples without work")["why"]

    def until_recovered(self) -> None:
        """Wait until somebody works, and every view shows it."""
        self.worker()

        def is_current(sample: Sample) -> bool:
            last = self.candidates.elected()[-1]
            if sample.view == "why":
                return "leads" in sample.statements
            if sample.view in ("history", "dashboard"):
                return any(term.token == last.token for term in sample.terms)
            return sample.leader == last.candidate

        self.until_views(("history", *HEALTH_VIEWS), is_current, "the views to show the last term")
