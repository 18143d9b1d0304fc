"""Workers of one share in virtual time, and a check of them under partitions: ``python -m tests.recipes.share.simulated``."""

import argparse
import asyncio
import logging
from collections import Counter, defaultdict
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise

from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.recipes import Share
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate

STEP_S = 0.25


def numbered(first, end):
    return [f"k{number}" for number in range(first, end)]


class SimulatedWorker:
    def __init__(self, team, name, work, keys, options):
        self.engine = team.lab.engine()
        self.keys = keys  # None for the team's
        self._team = team
        self.task = asyncio.create_task(self._run(name, work, options))

    async def _list(self):
        keys = self._team.keys if self.keys is None else self.keys
        if isinstance(keys, BaseException):
            raise keys
        if isinstance(keys, asyncio.Event):
            await keys.wait()
        return keys

    async def _run(self, name, work, options):
        async with self._team.lab.connect(self.engine) as self.cluster:
            self.share = Share(self.cluster, "s", self._list, candidate=name, **options)
            await self.share.run(partial(self._team.observed, name, work or self.process))

    async def process(self, key, term):
        """Process the key's next items, and store each one's number."""
        checkpoint = self.share.checkpoint(key)
        item = int(await self.retrying(checkpoint.get) or 0)
        while not term.handover_requested:
            self._team.items[key].append((term.token, item))
            item += 1
            await checkpoint.set(term, str(item))
            await asyncio.sleep(STEP_S)

    async def retrying(self, read):
        while True:
            try:
                return await read()
            except EngineUnavailable, OutcomeUnknown:
                await asyncio.sleep(STEP_S)

    async def stop(self):
        self.task.cancel()
        await asyncio.wait([self.task])
        assert self.task.cancelled(), self.task.exception()


class ShareTeam:
    """Records when each key's work runs, whatever its term says."""

    def __init__(self, sim, keys):
        self.lab = Lab(sim)
        self.keys = keys
        self.workers = {}
        self.owners = {}
        self.calls = defaultdict(list)  # by key: the time, worker and token of each
        self.ended_s = {}
        self.pauses = defaultdict(list)
        self.items = defaultdict(list)
        self.violations = []

    def start(self, name, work=None, keys=None, **options):
        self.workers[name] = SimulatedWorker(self, name, work, keys, options)
        return self.workers[name]

    async def observed(self, name, work, key, term):
        if key in self.owners:
            self.violations.append(f"{key} runs on {self.owners[key]} and {name}")
        if self.calls[key] and term.token < self.calls[key][-1][2]:
            self.violations.append(f"the token of {key} fell")
        if key in self.ended_s:
            self.pauses[key].append(self.lab.now_s - self.ended_s[key])
        self.calls[key].append((self.lab.now_s, name, term.token))
        self.owners[key] = name
        try:
            await work(key, term)
        finally:
            self.owners.pop(key, None)
            self.ended_s[key] = self.lab.now_s

    @property
    def loads(self):
        return Counter(self.owners.values())

    async def settle(self, seconds=8.0):
        await asyncio.sleep(seconds)
        return dict(self.owners)

    def operations(self, name="share/s"):
        return self.operator.election(name).operations

    async def why(self):
        return {statement.code.value: statement.text for statement in await self.operations().why()}


@asynccontextmanager
async def team_of(sim, keys):
    team = ShareTeam(sim, keys)
    async with team.lab.connect() as team.operator:
        try:
            yield team
        finally:
            for worker in team.workers.values():
                mend(worker.engine)
                worker.task.cancel()
            await asyncio.wait([worker.task for worker in team.workers.values()])
    assert not team.violations


async def under_partitions(sim):
    """Returns how often each fault occurred, and how many terms there were."""
    rng = sim.rng
    seen = Counter()

    async def lossy(error, _method):
        await asyncio.sleep(rng.expovariate(50))
        if rng.random() < 0.01:
            raise error("dropped")

    def connect(worker):
        worker.engine.on_request = partial(lossy, EngineUnavailable)
        worker.engine.on_reply = partial(lossy, OutcomeUnknown)

    async with team_of(sim, numbered(0, 8)) as team:
        running = [team.start(name) for name in "abc"]
        for worker in running:
            connect(worker)
        for step in range(16):
            await asyncio.sleep(rng.uniform(0, 1.5 * TTL_S))
            worker = rng.choice(running)
            fault = rng.choice(["cut", "cut", "mend", "mend", "keys", "own list", "redeploy"])
            seen[fault] += 1
            if fault == "cut":
                cut(worker.engine)
            elif fault == "mend":
                connect(worker)
            elif fault == "keys":
                team.keys = rng.sample(numbered(0, 12), rng.randint(4, 10))
            elif fault == "own list":
                worker.keys = rng.sample(numbered(0, 12), 6)
            else:
                running.remove(worker)
                running.append(team.start(f"new{step}"))
                worker.task.cancel()
        for worker in running:
            worker.keys = None
            worker.engine.on_request = worker.engine.on_reply = None
        await asyncio.sleep(4 * TTL_S)
        await until(lambda: team.owners.keys() == set(team.keys))
        assert max(team.loads.values()) <= -(-115 * len(team.keys) // 300)
    for key, items in team.items.items():
        assert items[0][1] == 0
        for (token, item), (next_token, next_item) in pairwise(items):
            assert next_token >= token, key
            assert next_item - item in ((1,) if next_token == token else (0, 1)), (key, item, next_item)
    seen["terms"] = sum(map(len, team.calls.values()))
    return seen


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=200)
    logging.disable()
    print(
        sum((simulate(under_partitions, seed=seed) for seed in range(parser.parse_args().seeds)), Counter())
    )
