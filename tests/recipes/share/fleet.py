"""Starts real workers of one share, makes them fail, and checks the steps that they have logged."""

import json
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict
from itertools import groupby, pairwise
from pathlib import Path
from typing import NamedTuple

from incumbent.recipes.share.assignment import assign

PROGRAM = Path(__file__).with_name("worker_program.py")
WAIT_S = 90.0


class Step(NamedTuple):
    kind: str
    key: str
    worker: str
    token: int
    item: int
    at_s: float


class WorkerFleet:
    def __init__(self, url, directory, *, ttl_s, step_s=0.2, refresh_s=0.5, program=PROGRAM):
        self.url = url
        self.directory = directory
        self.keys = []
        self.processes = {}
        self.failed = set()  # killed or frozen, so their last item may be repeated
        self._options = {"ttl_s": ttl_s, "step_s": step_s, "refresh_s": refresh_s}
        self._program = program
        (directory / "steps").touch()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def set_keys(self, keys):
        self.keys = list(keys)
        draft = self.directory / "draft"
        draft.write_text("\n".join(self.keys))
        draft.replace(self.directory / "keys")

    def start(self, name, work="follow"):
        options = json.dumps(self._options | {"work": work})
        command = [sys.executable, self._program, self.url, self.directory, name, options]
        self.processes[name] = subprocess.Popen(command)

    def kill(self, name):
        self.failed.add(name)
        self.processes[name].kill()
        self.processes[name].wait()

    def freeze(self, name):
        self.failed.add(name)
        self.processes[name].send_signal(signal.SIGSTOP)

    def thaw(self, name):
        self.processes[name].send_signal(signal.SIGCONT)

    def terminate(self, name):
        self.processes[name].terminate()
        return self.processes[name].wait(WAIT_S)

    def steps(self):
        lines = (self.directory / "steps").read_text().split("\n")[:-1]
        rows = (line.split() for line in lines)
        return [
            Step(kind, key, who, int(token), int(item), float(at)) for kind, key, who, token, item, at in rows
        ]

    def owners(self, since_s=0.0):
        """Return the worker of each key whose last step is an item from `since_s` on."""
        last = {step.key: step for step in sorted(self.steps(), key=lambda step: step.at_s)}
        return {
            key: step.worker for key, step in last.items() if step.kind == "item" and step.at_s >= since_s
        }

    def until_divided(self, workers, *, is_idle=False, within_s=WAIT_S):
        """Wait until exactly the listed keys work, each on the worker that it is assigned to."""
        since_s = 0.0 if is_idle else time.monotonic()
        assigned = assign(self.keys, [f"0 {worker}" for worker in workers])
        expected = {key: worker.removeprefix("0 ") for worker, keys in assigned.items() for key in keys}
        deadline_s = time.monotonic() + within_s
        while (owners := self.owners(since_s)) != expected:
            assert time.monotonic() < deadline_s, (Counter(owners.values()), Counter(expected.values()))
            time.sleep(0.1)
        return owners

    def terms(self):
        """Return the steps of each key's terms, in the order of their tokens."""
        by_key = defaultdict(list)
        ordered = sorted(self.steps(), key=lambda step: (step.key, step.token, step.at_s))
        for (key, _), steps in groupby(ordered, lambda step: (step.key, step.token)):
            by_key[key].append(list(steps))
        return by_key

    def check_no_overlap(self):
        for terms in self.terms().values():
            assert all(len({step.worker for step in term}) == 1 for term in terms), terms
            for earlier, later in pairwise(terms):
                assert earlier[-1].at_s < later[0].at_s, (earlier[-1], later[0])

    def check_items(self):
        """Each key's items are in order and without a gap. Only a failure may repeat one."""
        for terms in self.terms().values():
            items = [step for term in terms for step in term if step.kind == "item"]
            assert not items or items[0].item == 0
            for before, after in pairwise(items):
                may_repeat = before.token != after.token and before.worker in self.failed
                assert after.item - before.item in ((0, 1) if may_repeat else (1,)), (before, after)
