"""A full buffer makes the sender wait, in both directions, and a client that stops reading pins a bounded amount."""

import asyncio
import socket
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from incumbent.consensus.api import ReplicaLimits
from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import KvResultCode, LeaseGrant, PutKey, Range, Result, Txn, prefix_end
from incumbent.node.api import RefusedReason
from incumbent.node.limits import Limits
from incumbent.voter.client import client as client_module
from incumbent.voter.client import voter_connection
from incumbent.voter.client.client import WINDOW_PARTS
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.serving.waiting_calls import REPEATS_MAX
from incumbent.voter.transport.changed_keys import ChangedKeys
from incumbent.voter.transport.connection import LIMITS
from incumbent.voter.transport.frames import AnswerDone, AnswerRefused, AnswerUnknown, Read, Renew, Submit
from tests.voter.cluster import CLUSTER, STEADY, Cluster, until

KIB = 1024
SCALED = replace(
    LIMITS,
    frame_bytes_max=256 * KIB,
    write_buffer_bytes_max=512 * KIB,
    waiting_responses_bytes_max=2048 * KIB,
    waiting_calls_bytes_max=512 * KIB,
)
SMALL_APPENDS = Limits(replica=ReplicaLimits(append_bytes_max=64 * KIB, in_flight_bytes_max=256 * KIB))
SIZES = pytest.mark.parametrize(
    "limits",
    [
        pytest.param(SCALED, id="scaled"),
        pytest.param(LIMITS, id="full", marks=[pytest.mark.slow, pytest.mark.long]),
    ],
)
ROUTES = pytest.mark.parametrize("relayed", [False, True], ids=["direct", "relayed"])
VALUES_PER_BUFFER = 16
BURST = 10 * VALUES_PER_BUFFER
WAIT_S = 50
LEASE = LeaseId(7)
BIG = Range(b"big")


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """A busy machine must not look like a dead voter."""
    monkeypatch.setattr(client_module, "ATTEMPT_TIMEOUT_S", WAIT_S)
    monkeypatch.setattr(voter_connection, "PING_INTERVAL_S", WAIT_S)


def value_for(limits):
    return bytes(limits.write_buffer_bytes_max // VALUES_PER_BUFFER)


@asynccontextmanager
async def running(path, names, limits=SCALED, *, relayed=False):
    """`a` leads. The client has a session, and has stored a large value. If `relayed`, it only reaches `b`."""
    voters = Cluster(path, *names, timing=STEADY, limits=SMALL_APPENDS if limits is SCALED else Limits())
    voters.network = replace(limits, unacknowledged_timeout_s=WAIT_S, pong_interval_s=WAIT_S, linger_max_s=5)
    try:
        await voters.start()
        assert await voters.leader() == "a"
        async with voters.client() as client:
            if relayed:
                reach = client._pool.reach
                client._pool.reach = lambda _: reach("b")
                client._pool.keep_standby = client._pool.redial = lambda _: None
            await client.submit(LeaseGrant(LEASE, 600 * 10**9), timeout=WAIT_S)
            await client.submit(PutKey(BIG.key, value_for(limits)), timeout=WAIT_S)
            yield voters, client
    finally:
        await voters.stop()


def far_end(voters, name, caller):
    """The voter's side of a connection. Small kernel buffers make the voter's own fill sooner."""
    near = caller._connection._transport
    (far,) = (
        each
        for each in voters.voters[name]._network._connections
        if each._transport.get_extra_info("peername") == near.get_extra_info("sockname")
    )
    for transport in (near, far._transport):
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, option, 128 * KIB)
    return far


async def fail_over(voters):
    await voters.kill("a")
    async with asyncio.timeout(WAIT_S):
        while not voters.leaders():
            await asyncio.sleep(0.05)
            await voters._campaign(voters.voters["c"].driver)


def count_done(tasks):
    return sum(task.done() for task in tasks)


@SIZES
@ROUTES
async def test_burst_of_writes_is_applied_once_through_a_pause_and_a_failover(tmp_path, limits, relayed):
    keys = [b"k%03d" % number for number in range(BURST)]
    large = PutKey(BIG.key, value_for(limits))
    async with running(tmp_path, "abc", limits, relayed=relayed) as (voters, client):
        sender = voters.voters["b"]._formation.calls.relay._client if relayed else client
        caller = sender._pool.get("a")
        far = far_end(voters, "a", caller)
        far._transport.pause_reading()
        writes = [
            asyncio.create_task(client.submit(Txn(then=(PutKey(key, b""), large)), timeout=WAIT_S))
            for key in keys
        ]
        await until(lambda: caller._waiting, WAIT_S)
        renewal = asyncio.create_task(client.renew(LEASE, timeout=WAIT_S))
        await asyncio.sleep(0.05)
        assert count_done([*writes, renewal]) == 0
        far._transport.resume_reading()
        assert (await renewal).code is KvResultCode.OK
        assert count_done(writes) < BURST // 2, "the renewal has overtaken the burst"
        await until(lambda: count_done(writes) >= BURST // 4, WAIT_S)
        assert client.count_lost_connections() == sender.count_lost_connections() == 0

        await fail_over(voters)
        outcomes = dict(zip(keys, await asyncio.gather(*writes, return_exceptions=True), strict=True))
        found = await client.read(Range(b"k", prefix_end(b"k")), timeout=WAIT_S)
    versions = {kv.key: kv.version for kv in found.results[0].kvs}
    acknowledged = {key for key, outcome in outcomes.items() if isinstance(outcome, Result)}
    unknown = {key for key, outcome in outcomes.items() if isinstance(outcome, OutcomeUnknown)}
    assert acknowledged | unknown == set(keys)
    assert acknowledged <= versions.keys()
    assert set(versions.values()) == {1}
    assert len(unknown) <= 2 * VALUES_PER_BUFFER // WINDOW_PARTS, "only those that were in flight"


@SIZES
@ROUTES
async def test_burst_of_reads_is_answered_through_a_pause_and_a_failover(tmp_path, limits, relayed):
    async with running(tmp_path, "abc", limits, relayed=relayed) as (voters, client):
        name = "b" if relayed else "a"
        caller = client._pool.get(name)
        far = far_end(voters, name, caller)
        caller._connection._transport.pause_reading()
        reads = [asyncio.create_task(client.read(BIG, timeout=WAIT_S)) for _ in range(BURST)]
        await until(lambda: (far.is_backlogged and not far.calls_in_flight) or not far.is_open, WAIT_S)
        renewal = asyncio.create_task(client.renew(LEASE, timeout=WAIT_S))
        await asyncio.sleep(0.01)
        caller._connection._transport.resume_reading()
        assert (await renewal).code is KvResultCode.OK
        assert count_done(reads) < BURST // 2, "the renewal has overtaken the burst"
        await until(lambda: count_done(reads) >= BURST // 4, WAIT_S)
        assert client.count_lost_connections() == 0

        await fail_over(voters)
        values = [result.results[0].kvs[0].value for result in await asyncio.gather(*reads)]
    assert values == [value_for(limits)] * BURST


async def test_relay_shares_its_window_among_clients(tmp_path):
    async with running(tmp_path, "abc", relayed=True) as (voters, _), dialled(voters, "b") as (caller, _):
        answers = []
        to_leader = voters.voters["b"]._formation.calls.relay._client._pool.get("a")
        far = far_end(voters, "a", to_leader)
        far._transport.pause_reading()
        for _ in range(4 * VALUES_PER_BUFFER):  # as many clients would, each within its own window
            answers.append(caller.ask(Submit(PutKey(BIG.key, value_for(SCALED))), relay=True))
            await asyncio.sleep(0)
            await until(lambda: not caller.buffered_bytes, WAIT_S)
        far._transport.resume_reading()
        assert {type(answer) for answer in await asyncio.gather(*answers)} == {AnswerDone}


async def test_cancelled_writes_leave_room_for_a_renewal(tmp_path):
    async with running(tmp_path, "a") as (voters, client):
        caller = client._pool.get("a")
        far = far_end(voters, "a", caller)
        far._transport.pause_reading()
        caller.retire = lambda: None  # on a busy machine, the pause would look like a lost connection
        large = PutKey(BIG.key, value_for(SCALED))
        for _ in range(BURST):
            write = asyncio.create_task(client.submit(large, timeout=WAIT_S))
            await asyncio.sleep(0)
            write.cancel()
            await asyncio.wait([write])
            assert write.cancelled(), "it was rejected instead of waiting"
        with pytest.raises(EngineUnavailable, match="has not read this client's earlier requests"):
            await client.submit(large, timeout=0.05)
        renewal = asyncio.create_task(client.renew(LEASE, timeout=WAIT_S))
        write = asyncio.create_task(client.submit(large, timeout=WAIT_S))
        await asyncio.sleep(0)
        assert len(caller._waiting) == 1, "only the renewal was sent"
        far._transport.resume_reading()
        assert [result.code for result in await asyncio.gather(renewal, write)] == [KvResultCode.OK] * 2


# --- a client that stops reading


@asynccontextmanager
async def dialled(voters, name="a"):
    """A connection without the limits of a client, and the voter's side of it."""
    caller = await VoterConnection.dial(CLUSTER, voters.addresses[name], LIMITS)
    try:
        yield caller, far_end(voters, name, caller)
    finally:
        caller.abort()


async def stall(caller, far, request, count=BURST):
    """Stop reading, and send the requests. Returns their futures once the voter has a lasting backlog."""
    caller._connection._transport.pause_reading()
    answers = [caller.ask(request) for _ in range(count)]
    written = None
    while written != far.buffered_bytes:  # until the kernel takes no more
        await until(lambda: far.is_backlogged and not far.calls_in_flight, 10)
        written = far.buffered_bytes
        await asyncio.sleep(0.05)
    return answers


async def until_received(voters, caller):
    """A renewal never waits, so the voter counts it as soon as it has read everything before it."""
    metrics = voters.voters["a"].driver.status().metrics
    before = metrics.renewals
    renewal = caller.ask(Renew(LEASE))
    await until(lambda: metrics.renewals > before)
    return renewal


async def version_of(client, key):
    found = (await client.read(Range(key), timeout=WAIT_S)).results[0].kvs
    return found[0].version if found else 0


async def test_client_that_stops_reading_pins_a_bounded_amount_and_learns_each_outcome(tmp_path):
    async with running(tmp_path, "a") as (voters, client), dialled(voters) as (caller, far):
        applied = await stall(caller, far, Submit(Txn(then=(PutKey(b"first", b""), BIG))))
        late = [caller.ask(Submit(PutKey(b"late", value_for(SCALED)))) for _ in range(BURST)]
        await until_received(voters, caller)
        assert far.buffered_bytes <= SCALED.write_buffer_bytes_max
        assert far._waiting_bytes <= SCALED.waiting_responses_bytes_max
        assert voters.voters["a"]._formation.calls._waiting[far]._bytes <= SCALED.waiting_calls_bytes_max
        assert await version_of(client, b"late") == 0

        caller._connection._transport.resume_reading()
        assert {type(answer) for answer in await asyncio.gather(*applied)} == {AnswerDone, AnswerUnknown}
        outcomes = Counter(getattr(answer, "reason", type(answer)) for answer in await asyncio.gather(*late))
        assert outcomes.keys() == {AnswerDone, RefusedReason.OVERLOADED}
        assert await version_of(client, b"late") == outcomes[AnswerDone]
        assert await version_of(client, b"first") == BURST


async def test_discarded_reads_are_not_repeated_again_and_again(tmp_path):
    async with running(tmp_path, "a") as (voters, _), dialled(voters) as (caller, far):
        reads = await stall(caller, far, Read(BIG))
        caller._connection._transport.resume_reading()
        most = 0
        async with asyncio.timeout(WAIT_S):
            while count_done(reads) < BURST:
                most = max(most, far.calls_in_flight)
                await asyncio.sleep(0)
        assert {type(answer.result()) for answer in reads} == {AnswerDone}
        assert most <= REPEATS_MAX


async def test_waiting_calls_end_with_their_connection(tmp_path):
    async with running(tmp_path, "a") as (voters, client):
        async with dialled(voters) as (caller, far):
            await stall(caller, far, Read(BIG))
            caller.ask(Submit(PutKey(b"late", b"")))
            await until_received(voters, caller)
        await far.closed.wait()
        assert not voters.voters["a"]._formation.calls._waiting
        assert await version_of(client, b"late") == 0


async def test_stopping_voter_does_not_report_an_applied_command_as_rejected(tmp_path):
    count = 56  # their responses exceed the kernel's buffers, and all fit the backlog
    async with running(tmp_path, "a") as (voters, _), dialled(voters) as (caller, far):
        applied = await stall(caller, far, Submit(Txn(then=(PutKey(b"k", b""), BIG))), count)
        waiting = caller.ask(Submit(PutKey(b"late", b"")))
        await until_received(voters, caller)
        await until(lambda: not far.calls_in_flight)
        far.bye()
        caller._connection._transport.resume_reading()
        assert [type(answer) for answer in await asyncio.gather(*applied)] == [AnswerDone] * count
        assert isinstance(await waiting, AnswerRefused)


async def test_watch_waits_for_a_slow_client_and_misses_no_change(tmp_path):
    async with running(tmp_path, "a") as (voters, client), dialled(voters) as (caller, far):
        changed = ChangedKeys()
        revision = Revision(voters.voters["a"].driver.status().node.revision)
        watch = caller.watch(b"w", prefix_end(b"w"), revision, changed)
        woken = asyncio.ensure_future(anext(watch))
        await until(lambda: voters.voters["a"].driver.status().watches)
        reads = await stall(caller, far, Read(BIG))
        before = far._waiting_bytes
        for number in range(3):
            await client.submit(PutKey(b"w%d" % number, b""), timeout=WAIT_S)
        assert far._waiting_bytes <= before

        caller._connection._transport.resume_reading()
        await asyncio.wait_for(woken, 10)
        assert changed.take() is None, "any key may have changed"
        await asyncio.gather(*reads)
        await client.submit(PutKey(b"w9", b""), timeout=WAIT_S)
        await asyncio.wait_for(anext(watch), 10)
        assert changed.take() == (b"w9",)
        await watch.aclose()
