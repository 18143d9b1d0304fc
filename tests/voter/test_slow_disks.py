"""Clients of real voters whose writes wait."""

import asyncio
import threading
from contextlib import contextmanager

import pytest

from incumbent.kv.api import LeaseGrant, PutKey, Range
from incumbent.node.api import RefusedReason, RequestRefused
from incumbent.server import voter as endpoints
from incumbent.voter.client import client as client_module
from tests.voter.cluster import PATIENT, STEADY, cluster, until

LEASE = 7
TIMEOUT_S = 20


@contextmanager
def hanging_disks(*voters):
    """Yields the events that are set once each voter's write hangs."""
    released = threading.Event()

    def hang(voter):
        reached = threading.Event()
        persist = voter.driver._storage.persist

        def wait_and_persist(records):
            reached.set()
            assert released.wait(2 * TIMEOUT_S)
            persist(records)

        voter.driver._may_write_in_loop = False
        voter.driver._write_policy.took(10**9)
        voter.driver._storage.persist = wait_and_persist
        return reached

    try:
        yield [hang(voter) for voter in voters]
    finally:
        released.set()


async def test_a_follower_whose_disk_hangs_redirects_immediately(tmp_path):
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three, three.client() as client:
        leader = await three.leader()
        follower = next(voter for name, voter in three.voters.items() if name != leader)
        with hanging_disks(follower) as (reached,):
            await client.submit(PutKey(b"k", b""), timeout=TIMEOUT_S)
            await until(reached.is_set)
            driver = follower.driver
            requests = driver.submit(PutKey(b"l", b"")), driver.read(Range(b"k")), driver.renew(LEASE)
            outcomes = await asyncio.wait_for(asyncio.gather(*requests), TIMEOUT_S)
        assert outcomes == [RequestRefused(RefusedReason.NOT_LEADER, three.voters[leader].driver.me)] * 3


async def test_a_follower_is_ready_during_a_slow_write_but_not_during_a_hung_one(tmp_path, monkeypatch):
    monkeypatch.setattr(endpoints, "HUNG_WRITE_NS", 2 * TIMEOUT_S * 10**9)
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three, three.client() as client:
        leader = await three.leader()
        follower = next(voter for name, voter in three.voters.items() if name != leader)
        summary = follower.driver.summary
        # The leader sends no further entries until the follower has acknowledged its first.
        committed = three.voters[leader].driver.summary().commit
        await until(lambda: summary().applied >= committed)
        with hanging_disks(follower):
            await client.submit(PutKey(b"k", b""), timeout=TIMEOUT_S)
            await until(lambda: summary().applied < summary().last_index)
            await client.submit(PutKey(b"k", b""), timeout=TIMEOUT_S)
            await until(lambda: summary().applied < summary().commit)
            assert endpoints._ready(follower)[0] == 200
            monkeypatch.setattr(endpoints, "HUNG_WRITE_NS", 1)
            assert endpoints._ready(follower)[0] == 503


@pytest.mark.slow
async def test_the_application_of_a_former_leader_whose_disk_hangs_renews_at_the_next(tmp_path):
    async with cluster(tmp_path, "a", "b", "c", timing=PATIENT) as three:
        leader = await three.leader()
        async with three.client(leader) as embedded:
            await embedded.submit(LeaseGrant(LEASE, 600 * 10**9), timeout=TIMEOUT_S)
            with hanging_disks(three.voters[leader]):
                await until(lambda: set(three.leaders()) - {leader}, TIMEOUT_S)
                assert (await embedded.renew(LEASE, timeout=TIMEOUT_S)).succeeded
                assert (await embedded.submit(PutKey(b"k", b""), timeout=TIMEOUT_S)).succeeded


@pytest.mark.parametrize("embedded", [False, True])
async def test_a_claim_that_waits_for_slow_disks_is_sent_once(tmp_path, monkeypatch, embedded):
    """If the client gave it up, each attempt would wait for later writes again."""
    async with cluster(tmp_path, "a") as one:
        voter = one.voters[await one.leader()]
        async with one.client("a" if embedded else None) as client:
            await client.submit(LeaseGrant(LEASE, 600 * 10**9), timeout=TIMEOUT_S)
            monkeypatch.setattr(client_module, "ATTEMPT_TIMEOUT_S", 0.05)
            with hanging_disks(voter) as (reached,):
                write = voter.driver.submit(PutKey(b"k", b""))
                await until(reached.is_set)
                claim = asyncio.create_task(client.read(Range(b"k"), lease=LEASE, timeout=TIMEOUT_S))
                await asyncio.sleep(0.3)
            await write
            assert (await claim).results[0].kvs
        assert voter.driver.status().metrics.reads == 1
