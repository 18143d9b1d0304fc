"""Runs clients of `RecordEngine` through faults, and checks safety at every write and progress at the end.

    python -m tests.engines.records.simulation --seed 0 --seeds 10000

Clients pause and crash. In a quarter of the seeds, a lagging replica replaces the server. Another client tries to skip
any member that it has seen. In a fifth of the seeds, the server restarts without its latest writes, and from then on only skips are checked.
In the others, wall clocks step and the server restarts, while clients that live only briefly mark sessions and end them.
"""

import argparse
import asyncio
import logging
import math
import sys
from collections import Counter, defaultdict, deque
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from unittest.mock import patch

from incumbent.engines import overdue
from incumbent.engines.api import CellWrite, Claimed
from incumbent.engines.records import cleanup, model, polling
from incumbent.engines.records.model import GROUPS, META, SESSIONS, GroupRecord, SessionRecord, decoded
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    MemberGone,
    NotFirst,
    OutcomeUnknown,
    SessionGone,
    VersionConflict,
    WatchLost,
)
from tests.engines.records.store import World
from tests.sim.loop import simulate

TTL_S = 1.0
PPM_MAX = 1000
FAULTY_S = 8.0
RECOVERY_S = 12.0
"""After the faults, every client must lead within this time. Late requests arrive for up to 6 s."""
PATROL_S = 2.0
NAMES = ("election", "lock")
TRANSIENT = (EngineUnavailable, OutcomeUnknown, TimeoutError)
NEVER_SKIPPED = "a member that has had a successful claim is never skipped"


@dataclass
class Lease:
    session: object
    id: bytes
    until_s: float = 0.0  # as the holder counts, in true time
    is_given_up: bool = False


class Checker:
    """Sees every write on the server, and everything that clients conclude."""

    def __init__(self, world):
        self.now_s = world.sim.loop.time
        self.violations, self.counts = [], Counter()
        self.leases, self.holders, self.claims = {}, {}, defaultdict(list)
        self.ended, self.left = {}, set()
        self.skip_versions, self.skipped, self.begun = set(), set(), set()
        self.was_restored = False
        self.backups = deque(maxlen=3)  # from the latest changes of groups
        self.landed, self.rejected = defaultdict(set), set()
        world.server.on_change = self.on_change

    def expect(self, condition, promise):
        if not condition and (not self.was_restored or promise == NEVER_SKIPPED):
            self.violations.append(f"{self.now_s():.3f} s: {promise}")

    def on_change(self, server, key, *records):
        if key.startswith(SESSIONS):
            before, after = (decoded(each.content, SessionRecord).id if each else b"" for each in records)
            self.expect((server.name, after) not in self.ended, "an ended session never returns")
            if after and decoded(records[1].content, SessionRecord).mark:
                self.counts["marks"] += 1
            if before and before != after:
                self.ended[server.name, before] = self.now_s()
                self._check_lease(server.name, before)
        elif key.startswith(GROUPS):
            before, after = (
                decoded(each.content, GroupRecord) if each else GroupRecord("") for each in records
            )
            old, new = ({(server.name, key, p.revision) for p in each.places} for each in (before, after))
            self.expect(not new & self.left, "a member that has left never returns")
            self.left |= old - new
            self.backups.append(dict(server.records))
            if records[1] and records[1].version in self.skip_versions:
                self._check_skip({(key, p.session, p.revision) for p in {*before.places} - {*after.places}})
            for name, cell in after.cells.items():
                if cell != before.cells.get(name):
                    self._check_cell(after.name, name, *cell)

    def _check_skip(self, members):
        self.skipped |= members
        self.counts["skips"] += len(members)
        self.expect(not members & self.begun, NEVER_SKIPPED)

    def restored(self):
        self.was_restored = True
        self.skipped.clear()  # those members may be back
        self.counts["restores"] += 1

    def _check_cell(self, group, name, value, version):
        self.landed[value].add(version)
        self.expect(value not in self.rejected, "a rejected write never lands")
        self.expect(len(self.landed[value]) == 1, "a write lands at most once")
        if name == "guarded":
            token = int(value.split()[0])
            self.expect(
                all(token >= t for t, *_ in self.claims[group]), "no write lands after a successor's claim"
            )

    def _check_lease(self, server, session):
        lease, ended_s = self.leases.get(session), self.ended.get((server, session))
        if lease and ended_s and not lease.is_given_up:
            self.counts["expiries"] += 1
            self.expect(lease.until_s <= ended_s, "a session never ends before its lease")

    def renewed(self, server, lease, sent_s):
        self.leases[lease.id] = lease
        lease.until_s = max(lease.until_s, sent_s + TTL_S * (1 - 2 * PPM_MAX / 1e6))
        self._check_lease(server, lease.id)

    def claimed(self, lease, claimed, sent_s):
        group = claimed.member.group
        member = model.group_key(group), lease.id, claimed.member.revision
        self.begun.add(member)
        self.expect(member not in self.skipped, NEVER_SKIPPED)
        for token, received_s in self.claims[group]:
            self.expect(token != claimed.token, "two terms never have one token")
            self.expect(received_s >= sent_s or token < claimed.token, "tokens rise")
        self.claims[group].append((claimed.token, self.now_s()))
        if self.is_valid(lease):
            other = self.holders.get(group)
            self.expect(other is None or not self.is_valid(other), "two holders never overlap")
            self.holders[group] = lease
            self.counts["terms"] += 1

    def released(self, lease, group):
        if self.holders.get(group) is lease:
            del self.holders[group]

    def is_valid(self, lease):
        return not lease.is_given_up and self.now_s() < lease.until_s

    def reported(self, value, error):
        if error is None:
            self.expect(self.landed[value], "an acknowledged write has landed")
            self.counts["writes"] += 1
        elif not isinstance(error, OutcomeUnknown):
            self.expect(not self.landed[value], "a rejected write has not landed")
            self.rejected.add(value)


class Client:
    """Uses the engine as `leadership` does, but relies on watches alone, so that a lost wake-up stops it."""

    def __init__(self, world, checker, ids):
        self.world, self.checker, self.ids = world, checker, ids
        self.rng, self.now_s = world.rng, world.sim.loop.time
        self.engine = world.engine(self.rng.randint(-PPM_MAX, PPM_MAX))
        self.lease, self.led_s = None, 0.0
        self.task = asyncio.create_task(self.run())

    async def retried(self, call):
        while True:
            with suppress(*TRANSIENT):
                async with asyncio.timeout(2 * TTL_S):
                    return await call()
            await asyncio.sleep(self.rng.uniform(0.01, 0.1))

    async def run(self):
        while True:
            try:
                request = f"{next(self.ids):032}"
                session, sent_s = await self.retried(lambda request=request: self.open(request))
                self.lease = lease = Lease(session, self.engine._id(session.ref))
                self.checker.renewed(self.world.server.name, lease, sent_s)
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(self.renew(lease))
                    while True:
                        await self.campaign(lease, self.rng.choice(NAMES))
            except* SessionGone, IncarnationChanged:
                pass
            if self.lease is not None:  # or a restore rejected the first session
                self.lease.is_given_up = True

    async def open(self, request):
        sent_s = self.now_s()
        return await self.engine.open_session(TTL_S, request), sent_s

    async def renew(self, lease):
        while True:
            await asyncio.sleep(TTL_S / 4)
            sent_s, server = self.now_s(), self.world.server.name
            with suppress(*TRANSIENT):
                async with asyncio.timeout(TTL_S):
                    await self.engine.renew(lease.session)
                if not self.checker.is_valid(lease):  # a term doesn't resume after a gap
                    for group in NAMES:
                        self.checker.released(lease, group)
                self.checker.renewed(server, lease, sent_s)

    async def campaign(self, lease, group):
        with suppress(MemberGone):
            sent_s = self.now_s()
            member, answer = await self.retried(lambda: self.engine.stand(lease.session, group, "r", b""))
            while not isinstance(answer, Claimed):
                with suppress(WatchLost):
                    async with aclosing(self.engine.watch(group, answer.cursor)) as watch:
                        await anext(watch)
                sent_s = self.now_s()
                answer = await self.retried(lambda: self.engine.claim(member))
            self.checker.claimed(lease, answer, sent_s)
            self.led_s = self.now_s()
            await asyncio.sleep(self.rng.uniform(0, 0.3))
            if group == "election":
                await self.write(group, "guarded", None, answer)
            self.checker.released(lease, group)
            await self.retried(lambda: self.engine.leave(member))
        if self.rng.random() < 0.3:
            await self.operate()

    async def write(self, group, name, version, claimed=None):
        value, error = b"%d %d" % (claimed.token if claimed else 0, next(self.ids)), None
        try:
            await self.engine.write_cells(group, [CellWrite(name, value, version)], claimed)
        except (EngineUnavailable, OutcomeUnknown, NotFirst, VersionConflict, IncarnationChanged) as raised:
            error = raised
        self.checker.reported(value, error)

    async def operate(self):
        group = self.rng.choice(NAMES)
        with suppress(*TRANSIENT):
            cell = await self.engine.read_cell(group, "plain")
            if self.rng.random() < 0.5:
                await self.write(group, "plain", self.rng.choice([None, cell.version]))
            else:
                await self.engine.prune_group(group, {"plain": cell.version})

    async def crash(self):
        if self.lease is not None:
            self.lease.is_given_up = True
        self.engine.store.raw.is_closed = True
        self.task.cancel()
        with suppress(asyncio.CancelledError):
            await self.task
        await self.engine.close()


async def skip_members(world, checker):
    """Ignores `Entry.is_skippable`, which is only a hint."""
    engine, rng = world.engine(), world.rng
    write = engine.store.raw.write

    async def noted(server, key, record, *arguments, **options):
        checker.skip_versions.add(record.version)
        return await write(server, key, record, *arguments, **options)

    engine.store.raw.write = noted
    try:
        while True:
            with suppress(*TRANSIENT, IncarnationChanged):
                await asyncio.sleep(rng.uniform(0, 0.2))
                for entry in (await engine.roster(group := rng.choice(NAMES))).members[: rng.randint(1, 2)]:
                    await asyncio.sleep(rng.uniform(0, 0.1))
                    await engine.skip(group, entry.id, entry.order)
    finally:
        await engine.close()


async def visit(world):
    """Each client is gone long before it could have watched a session for a TTL."""
    while True:
        await asyncio.sleep(world.rng.uniform(0, 0.1))
        engine = world.engine()
        try:
            with suppress(*TRANSIENT, IncarnationChanged):
                async with asyncio.timeout(TTL_S / 4):
                    for group in 2 * [world.rng.choice(NAMES)]:
                        await engine.roster(group)
        finally:
            await engine.close()


async def step_clocks(world, checker):
    """Either the server's clock steps once and the clients' at will, or the clients' clocks are right."""
    rng = world.rng
    clocks = rng.choice(["shared", "server", "clients"])
    first_s = checker.now_s() + rng.uniform(0, FAULTY_S / 2)
    while True:
        await asyncio.sleep(rng.expovariate(6))
        step_ms, is_first = rng.choice([-1, 1, 1]) * rng.choice([700, 1100, 5000]), checker.now_s() > first_s
        if is_first or clocks == "server":
            world.server_offset_ms += step_ms
            first_s = math.inf
            checker.counts["clock steps"] += 1
        if clocks == "clients" or (clocks == "shared" and is_first):
            world.wall_offset_ms += step_ms
        if rng.random() < 0.02:
            world.server.run += b"+"
            checker.counts["restarts"] += 1


async def story(sim, *, by_address, restores):
    rng, now_s = sim.rng, sim.loop.time
    world = World(sim, follows_promotions=rng.random() < 0.25)
    world.faults, world.slow_s = rng.choice([0.01, 0.04, 0.1]), rng.choice([0.05, 0.5, 1.5])
    checker, ids = Checker(world), count()
    clients = [Client(world, checker, ids) for _ in range(rng.randint(2, 4))]
    guardian, copies = world.engine(), deque(maxlen=rng.randint(1, 4))
    end_s = now_s() + FAULTY_S
    promote_s = now_s() + rng.uniform(1, FAULTY_S) if world.follows_promotions else None
    restore_s = now_s() + rng.uniform(1, FAULTY_S) if restores else None
    others = [skip_members(world, checker)]
    if not (restores or world.follows_promotions):
        others += [visit(world), step_clocks(world, checker)]
    others = [*map(asyncio.create_task, others)]
    if by_address:
        world.follows_promotions, world.server.address = False, b"primary"
        for engine in (guardian, *(client.engine for client in clients)):
            engine.store.raw.follows_promotions = False
    while now_s() < end_s:
        await asyncio.sleep(rng.expovariate(3))
        if META in world.server.records:
            copies.append(dict(world.server.records))
        victim, chance = rng.choice(clients), rng.random()
        if promote_s is not None and now_s() > promote_s and copies:
            world.server.on_change, check = lambda *_: None, world.server.on_change
            world.promote(copies[0])
            world.server.on_change, promote_s = check, None
            checker.counts["promotions"] += 1
        elif restore_s is not None and now_s() > restore_s and checker.backups:
            world.server.records, world.server.run, restore_s = (
                dict(rng.choice(checker.backups)),
                b"%d" % next(ids),
                now_s() + 1,
            )
            checker.restored()
        elif chance < 0.15:
            victim.engine.store.raw.paused_until_s = now_s() + rng.uniform(0, 2 * TTL_S)
            checker.counts["pauses"] += 1
        elif chance < 0.25:
            await victim.crash()
            clients[clients.index(victim)] = Client(world, checker, ids)
            checker.counts["crashes"] += 1
            if victim.lease is not None and rng.random() < 0.5:
                with suppress(*TRANSIENT, IncarnationChanged):
                    await guardian.end_session(victim.lease.session.ref)
    for task in others:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
    world.faults, calm_s = 0, now_s()
    while any(client.led_s < calm_s for client in clients) and now_s() < calm_s + RECOVERY_S:
        await asyncio.sleep(0.1)
    checker.expect(all(client.led_s >= calm_s for client in clients), "every client leads after the faults")
    for client in clients:
        await client.crash()
    await (guardian.close() if checker.was_restored else check_cleanup(world, checker, guardian))
    return checker


async def check_cleanup(world, checker, survivor):
    await survivor.store.read(to_write=True)
    await asyncio.sleep(60)  # for late requests, and for the wait after a promotion
    session = await survivor.open_session(60, "survivor")
    await asyncio.sleep(12 * PATROL_S)
    await survivor.end_session(session.ref)
    await survivor.close()
    for key, record in world.server.records.items():
        is_kept = key == META or (key.startswith(GROUPS) and decoded(record.content, GroupRecord).cells)
        checker.expect(is_kept, f"what crashed clients left is deleted: {key}")


def run(seed):
    """Small limits make batches, patrols and forgotten ancestors frequent. Slower polls keep a seed short."""
    with (
        patch.multiple(cleanup, BATCH=1 + seed % 2 * 15, PATROL_EVERY_S=PATROL_S, PAGES_PER_PATROL_MAX=8),
        patch.object(model, "ANCESTORS_MAX", 2 if seed % 3 else 32),
        patch.object(overdue, "LOOK_EVERY_S", TTL_S / 4),
        patch.multiple(polling, PAUSE_S_MIN=0.03, PAUSE_PARTS=4),
    ):
        return simulate(partial(story, by_address=seed % 4 == 1, restores=seed % 5 == 2), seed=seed)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seed", type=int, default=0, help="the first seed; use it to resume")
    parser.add_argument("--seeds", type=int, default=100)
    logging.disable(logging.WARNING)
    options, counts = parser.parse_args(), Counter()
    for seed in range(options.seed, options.seed + options.seeds):
        checker = run(seed)
        if checker.violations:
            sys.exit(f"seed {seed}: {checker.violations[0]}")
        counts += checker.counts
        if seed % 500 == 499:
            print(f"passed up to seed {seed}", flush=True)
    print(f"{options.seeds} seeds passed: {dict(counts)}")


if __name__ == "__main__":
    main()
