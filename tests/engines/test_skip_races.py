"""On every engine, a skip that races with a waiter's claim never leads to two holders.

In each round, a holder releases a lock that two other clients wait for, while a fourth skips the first waiter. The skip
comes later after it was accepted and earlier after it was refused, so it stays close to the claim on any machine.
"""

import asyncio
import secrets
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

import incumbent
from tests.engines.fleet import roomy_server
from tests.servers.every import EVERY

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

TTL_S = 600
"""No session expires during a test."""
PATIENCE_S = 60
OUTCOMES_MIN = 6
"""The number of accepted skips, and of refused ones, that a test needs."""
ROUNDS_MAX = 200
STEP_S_MIN = 0.0005
STEP_S_MAX = 0.5


@pytest.fixture(scope="module", params=EVERY)
def url(request, tmp_path_factory):
    with roomy_server(request.param, tmp_path_factory.mktemp("server")) as url:
        yield url


@pytest.fixture
def clients(url):
    with ExitStack() as stack:
        yield [stack.enter_context(incumbent.Client(url, ttl=TTL_S, guardian=False)) for _ in range(3)]


def check_overlaps(record):
    running = set()
    for event, token in record:
        if event == "out":
            running.remove(token)
            continue
        assert not running, f"overlap: {token} entered beside {running}"
        running.add(token)


def check(record):
    check_overlaps(record)
    highest = 0
    for event, token in record:
        if event == "in":
            assert token > highest, f"the token fell from {highest} to {token}"
            highest = token


class SkipRace:
    def __init__(self, clients, engine, skip):
        self.clients = clients
        self.engine = engine
        self.skip = skip
        self.name = secrets.token_hex(4)
        self.group = f"lock/{self.name}"
        self.record = []

    async def run(self, check_record=check):
        outcomes = Counter()
        delay_s = 0.0
        step_s = STEP_S_MIN
        previous = None
        for _ in range(ROUNDS_MAX):
            outcome = await self.round(delay_s)
            check_record(self.record)
            outcomes[outcome] += 1
            if min(outcomes["accepted"], outcomes["refused"]) >= OUTCOMES_MIN:
                break
            step_s = min(step_s * 2, STEP_S_MAX) if outcome == previous else max(step_s / 4, STEP_S_MIN)
            delay_s += step_s if outcome == "accepted" else -step_s
            previous = outcome
        return outcomes

    async def round(self, delay_s):
        """With a negative delay, the skip is sent before the release."""
        loop = asyncio.get_running_loop()
        release = threading.Event()
        finish = threading.Event()
        holder, *waiters = self.clients
        await self.until(lambda roster: not roster.members)
        with ThreadPoolExecutor(len(self.clients)) as threads:
            blocks = [loop.run_in_executor(threads, self.block, holder, release)]
            try:
                await self.until(self.is_held)
                blocks += [loop.run_in_executor(threads, self.block, each, finish) for each in waiters]
                before = await self.until(lambda roster: len(roster.members) == len(self.clients))
                target = before.members[1]
                loop.call_later(max(0, -delay_s), release.set)
                await asyncio.sleep(max(0, delay_s))
                was_accepted = await self.skip(self.group, target.id, target.order)
                await blocks[0]
                # A waiter that was wrongly removed stays in its block until the next one has entered.
                after = await self.until(self.is_held)
            finally:
                release.set()
                finish.set()
                await asyncio.gather(*blocks)
        if was_accepted:
            return "accepted"
        return "refused" if after.members[0].order == target.order else "already gone"

    def block(self, client, leave):
        """It ignores its term, so only the engine keeps others out."""
        with suppress(incumbent.LeadershipLost), client.lock(self.name).hold(timeout=PATIENCE_S) as term:
            self.record.append(("in", term.token))
            leave.wait()
            self.record.append(("out", term.token))

    def is_held(self, roster):
        return ("in", roster.token) in self.record and ("out", roster.token) not in self.record

    async def until(self, condition):
        async with asyncio.timeout(PATIENCE_S):
            while not condition(roster := await self.engine.roster(self.group)):
                await asyncio.sleep(0.005)
        return roster


async def test_skips_that_race_with_claims_cause_no_overlap(clients, engine):
    outcomes = await SkipRace(clients, engine, engine.skip).run()
    assert outcomes["accepted"] >= OUTCOMES_MIN, outcomes
    assert outcomes["refused"] >= OUTCOMES_MIN, outcomes


async def test_the_checker_finds_an_overlap_if_remove_replaces_skip(clients, engine):
    """Tokens aren't checked, because a removed holder can also enter after its successor has left."""
    with pytest.raises(AssertionError, match="overlap: "):
        await SkipRace(clients, engine, engine.remove).run(check_overlaps)


def test_the_checker_rejects_a_falling_token():
    with pytest.raises(AssertionError, match="the token fell"):
        check([("in", 2), ("out", 2), ("in", 1)])
