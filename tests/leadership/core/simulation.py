"""Checks the release rule on the real client, in simulated time: ``python -m tests.leadership.core.simulation``.

Hosts compete for one lock while operators use every command. A block has several workers, which start and stop
late, and each host's event loop is sometimes busy, so that waiters are skipped. A host can have two callers, which share a
place. In every third seed, promotions end the terms. In every fifth from 14 on, the callers use clients, and their own event loops
hang for up to three TTLs. The check records when the work runs, and ignores its term:

- Two holders never work at once, unless the earlier one's session has expired or it was removed by force.
- Once a holder's work has ended, its member leaves.
"""

import argparse
import asyncio
import logging
import math
import sys
from collections import Counter
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from functools import partial
from unittest.mock import patch

from incumbent import recipes
from incumbent.errors import EngineUnavailable, LeadershipLost, LockTaken, OutcomeUnknown, Overloaded
from incumbent.leadership.core.idle_work import IdleWork
from incumbent.recipes import Lock
from tests.leadership.lab import TTL_S, Lab, PromotableEngine
from tests.leadership.simulated_client import client_of, watching_hosts
from tests.sim.loop import SimDeadlines, simulate

GROUP = "lock/e"
NAMES = "abcc"  # two hosts share a name
COMMANDS = {
    "evict": 12, "pause": 1, "resume": 6, "drain": 3, "undrain": 8, "resign": 1, "anoint": 1, "handover": 1,
}  # fmt: skip
"""How often operators use each command."""
MAX_HOLD_S = 0.5
FREE_WITHIN_S = 10 * TTL_S


class HostLoops:
    """Lets one event loop stand for several: while a host is busy, its tasks and timers wait."""

    def __init__(self, loop):
        self._loop, self._current, self._of_tasks, self._delayed = loop, None, {}, {}
        self._call_soon, self._call_at = loop.call_soon, loop.call_at
        loop.call_soon = partial(self._schedule, self._call_soon)
        loop.call_at = lambda when, *call, **options: self._schedule(
            partial(self._call_at, when), *call, **options
        )
        loop.call_soon_threadsafe = loop.call_soon

    def start(self, host, work):
        """Start a task on `host`. With None it is never delayed, like a thread."""
        before, self._current = self._current, host
        task = asyncio.create_task(work)
        self._current = before
        return task

    def call_soon_on(self, host, callback, context=None):
        before = self._current
        self._current = host
        self._schedule(self._call_soon, callback, context=context)
        self._current = before

    def host_of(self, task):
        return self._of_tasks.get(task)

    async def block(self, host, seconds):
        self._delayed[host] = calls = []
        await asyncio.sleep(seconds)
        del self._delayed[host]
        for call, context in calls:
            self._call_soon(call, context=context)

    def _schedule(self, schedule, callback, *arguments, context=None):
        owner, host = getattr(callback, "__self__", None), self._current
        if isinstance(owner, asyncio.Task):
            host = self._of_tasks.setdefault(owner, host)

        def call():
            if host in self._delayed and not isinstance(owner, SimDeadlines):  # those have their own thread
                self._delayed[host].append((call, handle._context))
            elif not handle.cancelled():
                self._current = host
                callback(*arguments)

        handle = schedule(call, context=context)
        return handle


@asynccontextmanager
async def acquired(lock):
    await lock.acquire_async()
    try:
        yield lock.term
    finally:
        await lock.release_async()


class Run:
    def __init__(self, sim, *, has_promotions, has_clients):
        self.has_clients = has_clients
        self.has_promotions, self.engines = has_promotions, []
        self.lab, self.rng, self.loops = Lab(sim), sim.rng, HostLoops(sim.loop)
        self.violations, self.seen = [], Counter()
        self.working = Counter()  # by token
        self.excused_s = {}  # by token: from when its work may overlap with later holders'
        self.background = []
        self.is_over = False
        self.uses_force, self.has_expiries = (self.rng.random() < 0.3 for _ in range(2))
        self.lab.store.skip = partial(self._counting_skips, self.lab.store.skip)
        self.lab.store.expire = partial(self._excusing_removals, self.lab.store.expire)

    def _members(self):
        group = self.lab.store.groups.get(GROUP)
        return {member.revision for member in group.members} if group else set()

    def _excusing_removals(self, remove):
        before = self._members()
        remove()
        self.excused_s |= dict.fromkeys(before - self._members(), 0)

    def _counting_skips(self, skip, *member):
        self.seen["skip" if (removed := skip(*member)) else "void skip"] += 1
        return removed

    def _in_background(self, work):
        self.background.append(self.loops.start(None, work))

    def _engine(self):
        async def delay(error, _):
            await asyncio.sleep(self.rng.expovariate(3 if self.rng.random() < 0.05 else 40))
            if self.rng.random() < 0.01 and not self.is_over:
                raise error("dropped")

        self.engines.append(engine := PromotableEngine(self.lab.store))
        engine.on_request, engine.on_reply = partial(delay, EngineUnavailable), partial(delay, OutcomeUnknown)
        return engine

    @contextmanager
    def _work(self, token):
        for other in set(+self.working) - {token}:
            if self.excused_s.get(min(token, other), math.inf) <= self.lab.now_s:
                self.seen["excused overlap"] += 1
            else:
                self.violations.append(f"{other} and {token} work at once at {self.lab.now_s:.3f} s")
        self.working[token] += 1
        try:
            yield
        finally:
            self.working[token] -= 1
            if not self.working[token]:
                self._in_background(self._expect_release(token))

    async def _expect_release(self, token):
        await asyncio.sleep(FREE_WITHIN_S)
        if token in self._members():
            self.violations.append(f"{token} is still held after its work has ended")

    async def _thread(self, term):
        """Nothing cancels it, and it may wait in a thread pool until its block has ended."""
        await asyncio.sleep(self.rng.choice([0, 0, 0, 0.5]))
        with suppress(LeadershipLost), term.in_this_thread(), self._work(term.token):
            await asyncio.sleep(self.rng.expovariate(2))

    async def _block(self, cluster, name):
        rng = self.rng
        max_hold = MAX_HOLD_S if self.uses_force and rng.random() < 0.3 else None
        lock = Lock(cluster, "e", holder=name, max_hold=max_hold, reentrant=True, history=rng.random() < 0.5)
        timeout = rng.choice([0, 1])
        forms = [lock.hold, lock.hold, partial(lock.try_hold, timeout)]
        forms += [lambda: lock, partial(acquired, lock), partial(lock.hold, timeout)]
        async with rng.choice(forms)() as term:
            if term is None:
                return
            self.seen["term"] += 1
            if max_hold:
                self.excused_s.setdefault(term.token, self.lab.now_s + max_hold)
            for _ in range(rng.choice([0, 0, 1, 3])):
                self._in_background(self._thread(term))
            with self._work(term.token):
                try:
                    async with lock.hold():
                        await asyncio.sleep(rng.uniform(0, 0.2))
                    await asyncio.sleep(rng.expovariate(rng.choice([8, 8, 0.3])))
                except asyncio.CancelledError:
                    await asyncio.sleep(rng.choice([0, 0.3, 0.3, 2]))  # cleans up
                    raise

    async def _check_flag(self, cluster, name):
        campaign = recipes.BackgroundCampaign(cluster.election(GROUP, candidate=name)).start()
        try:
            for _ in range(20):
                await asyncio.sleep(0.1)
                if term := campaign.term:
                    self.seen["flag"] += 1
                    with self._work(term.token):
                        self._in_background(self._thread(term))
        finally:
            await campaign.stop_async()

    async def _requests(self, cluster, client, name):
        while not self.is_over:
            try:
                async with asyncio.timeout(self.rng.choice([0.5, 5, 30])):  # the client disconnects
                    if not client and self.rng.random() < 0.1:
                        await self._check_flag(cluster, name)
                    else:
                        await self._block(client or cluster, name)
            except LeadershipLost as lost:
                self.seen[lost.reason] += 1
            except TimeoutError, EngineUnavailable, LockTaken:
                if cluster._context.closed:
                    return
            await asyncio.sleep(self.rng.expovariate(10))

    async def _host(self, host, name, finished):
        while not finished.is_set():
            async with self.lab.connect(self._engine(), ppm=self.rng.randint(-1000, 1000)) as cluster:
                client = client_of(cluster, self.loops, host) if self.has_clients else None
                start = partial(self.loops.start, ("application", host) if client else host)
                callers = range(self.rng.choice([1, 2]))
                requests = asyncio.gather(*(start(self._requests(cluster, client, name)) for _ in callers))
                await asyncio.sleep(self.rng.expovariate(1 / 20))
                if self.is_over:
                    await finished.wait()  # closing would hide a lock that is still held
            await requests

    async def _keep_busy(self, host):
        while not self.is_over:
            await self.loops.block(host, self.rng.uniform(0, TTL_S * (1.5 if self.has_expiries else 0.4)))
            await asyncio.sleep(self.rng.expovariate(1 / 8))

    async def _keep_hanging(self, host):
        while not self.is_over:
            await asyncio.sleep(self.rng.expovariate(1 / 4))
            await self.loops.block(("application", host), self.rng.uniform(0, 3 * TTL_S))

    async def _promote(self):
        while not self.is_over:
            for engine in self.engines:
                engine.promote()
            await asyncio.sleep(self.rng.expovariate(1 / 6))

    async def _operator(self, *, force=False):
        engine, rng = self._engine(), self.rng
        if force:
            remove = engine.remove

            async def remove_by_force(group, member, revision):
                self.excused_s[revision] = 0
                return await remove(group, member, revision)

            engine.remove = remove_by_force
        async with self.lab.connect(engine) as cluster:
            operations = cluster.election(GROUP).operations
            for command in ["evict"] * 3 if force else rng.choices([*COMMANDS], COMMANDS.values(), k=20):
                await asyncio.sleep(rng.uniform(0, 8 if force else 1))
                names = [] if command in ("pause", "resume", "resign", "handover") else [rng.choice(NAMES)]
                options = {"handover": {"warm_s": 1, "drain_s": 1}, "evict": {"force": force}}.get(
                    command, {}
                )
                with suppress(EngineUnavailable, OutcomeUnknown, Overloaded):
                    await getattr(operations, command)(*names, **options)

    async def play(self):
        if not self.has_clients:
            return await self._play()
        with watching_hosts(self.loops), patch.object(IdleWork, "dismiss", self._counting(IdleWork.dismiss)):
            return await self._play()

    def _counting(self, dismiss):
        def counting(*arguments):
            was_dismissed = dismiss(*arguments)
            self.seen["dismissed" if was_dismissed else "kept by its work"] += 1
            return was_dismissed

        return counting

    async def _play(self):
        finished = asyncio.Event()
        hosts = [self.loops.start(host, self._host(host, name, finished)) for host, name in enumerate(NAMES)]
        for host in range(len(hosts)):
            self._in_background(self._keep_busy(host))
            if self.has_clients:
                self._in_background(self._keep_hanging(host))
        if self.has_promotions:
            self._in_background(self._promote())
        forces = [False, False, True] if self.uses_force else [False, False]
        await asyncio.gather(*(self._operator(force=force) for force in forces))
        self.is_over = True
        async with self.lab.connect() as cluster:
            await cluster.election(GROUP).operations.resume()
            async with Lock(cluster, "e", holder="last").try_hold(FREE_WITHIN_S) as term:
                if term is None:
                    self.violations.append("the lock never becomes free")
        while self.background:
            await self.background.pop()
        finished.set()
        await asyncio.gather(*hosts)
        return self


def run_seed(seed):
    """Even seeds keep unused sessions, whose end would also remove a member that was left behind."""
    kept = patch("incumbent.leadership.core.pool.UNUSED_S_MAX", 100 * FREE_WITHIN_S)
    with kept if seed % 2 == 0 else nullcontext():
        has_clients = seed > 10 and seed % 5 == 4
        new_run = partial(Run, has_promotions=seed % 3 == 2, has_clients=has_clients)
        return simulate(lambda sim: new_run(sim).play(), seed=seed)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1000)
    options = parser.parse_args()
    logging.disable(logging.ERROR)
    failed, seen = 0, Counter()
    for seed in range(options.seed, options.seed + options.seeds):
        run = run_seed(seed)
        seen += run.seen
        if run.violations:
            failed += 1
            print(f"seed {seed}: {run.violations[0]}", flush=True)
    print(f"{failed} of {options.seeds} seeds failed;", ", ".join(f"{name}: {n}" for name, n in seen.items()))
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
