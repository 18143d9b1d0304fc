"""Calls: bounded and pipelined on the answering side, honest about the unknown on the asking side."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from incumbent.consensus.api import Leadership, Role
from incumbent.errors import EngineUnavailable, IdentityMismatch, InvalidInput, OutcomeUnknown, Overloaded
from incumbent.ids import LeaseId, NodeId, Revision
from incumbent.kv.api import KvResultCode, LeaseGrant, PutKey, Range, Result, prefix_end
from incumbent.net.address import Address
from incumbent.node.api import RefusedReason
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.serving.calls import CallServer
from incumbent.voter.transport.connection import LIMITS, FrameConnection, NetworkLimits
from incumbent.voter.transport.formation import peer_hello
from incumbent.voter.transport.frames import (
    AnswerDone,
    AnswerRefused,
    AnswerUnknown,
    Call,
    CallAnswer,
    Frame,
    Hello,
    LeaderAnnounced,
    PeerMessage,
    Read,
    Refuse,
    RefuseCode,
    Renew,
    Submit,
)
from tests.closing import CloseLater
from tests.net.ports import free_addresses
from tests.voter.cluster import Cluster, cluster, until

DONE = AnswerDone(Result(KvResultCode.OK, Revision(7)))
NOT_LEADER = AnswerRefused(RefusedReason.NOT_LEADER)
OTHERS_DISK = "bbbbbbbbbbbb"
Script = Callable[[FrameConnection, Call], None]


class Scripted:
    """A voter's listener whose answers the test decides."""

    def __init__(self, script: Script) -> None:
        self.calls: list[Call] = []
        self._script = script
        self._connections = set[FrameConnection]()

    def accept(self) -> FrameConnection:
        return FrameConnection(
            LIMITS,
            on_connected=self._connections.add,
            on_frame=self._on_frame,
            on_closed=self._connections.discard,
        )

    def _on_frame(self, connection: FrameConnection, frame: Frame) -> None:
        match frame:
            case Hello() if frame.cluster != "app":
                connection.refuse(Refuse(RefuseCode.IDENTITY, "cluster", "another", "correct it"))
            case Hello():
                connection.opened(frame)
                connection.send(peer_hello("app", "x", OTHERS_DISK, frozenset({"x"}), None))
            case Call():
                self.calls.append(frame)
                self._script(connection, frame)
            case _:
                pass

    def abort(self) -> None:
        for connection in list(self._connections):
            connection.abort()


@asynccontextmanager
async def scripted(**scripts: Script) -> AsyncIterator[tuple[dict[str, Address], dict[str, Scripted]]]:
    addresses = free_addresses(*scripts)
    voters = {name: Scripted(script) for name, script in scripts.items()}
    loop = asyncio.get_running_loop()
    servers = [await loop.create_server(voters[name].accept, *addresses[name]) for name in scripts]
    try:
        yield addresses, voters
    finally:
        for server in servers:
            server.close()
        for voter in voters.values():
            voter.abort()
        await asyncio.sleep(0)


@asynccontextmanager
async def asking(addresses: dict[str, Address], name: str = "app") -> AsyncIterator[ClusterClient]:
    client = ClusterClient(addresses, name)
    try:
        yield client
    finally:
        await client.close()


def answer(outcome: AnswerDone | AnswerRefused | AnswerUnknown) -> Script:
    return lambda connection, call: _said(connection.send(CallAnswer(call.id, outcome)))


def _said(sent: bool) -> None:  # noqa: FBT001
    assert sent


def silence(_connection: FrameConnection, _call: Call) -> None:
    """Takes the call and never answers, like a stopped process."""


def death(connection: FrameConnection, _call: Call) -> None:
    connection.abort()


PUT = PutKey(b"k", b"v")
READ = Range(b"k")


async def test_a_hint_is_followed_at_once() -> None:
    async with scripted(
        a=answer(AnswerRefused(RefusedReason.NOT_LEADER, NodeId(f"b.{OTHERS_DISK}"))), b=answer(DONE)
    ) as (addresses, voters):
        async with asking(addresses) as client:
            for _ in range(5):
                assert (await client.submit(PUT, timeout=2)).revision == 7
        assert len(voters["a"].calls) <= 1
        assert len(voters["b"].calls) == 5


async def test_a_leader_outside_the_addresses_is_found_by_its_own() -> None:
    async with scripted(b=answer(DONE)) as (outside, _):
        hint = AnswerRefused(RefusedReason.NOT_LEADER, NodeId(f"b.{OTHERS_DISK}"), outside["b"])
        async with scripted(a=answer(hint)) as (addresses, _), asking(addresses) as client:
            assert (await client.submit(PUT, timeout=2)).revision == 7


async def test_only_refused_means_certainly_not_done() -> None:
    async with (
        scripted(a=answer(NOT_LEADER), b=answer(NOT_LEADER)) as (addresses, _),
        asking(addresses) as client,
    ):
        for _ in range(20):  # the time may run out while a refusal is on its way: unknown, and rightly so
            with pytest.raises((EngineUnavailable, OutcomeUnknown)) as caught:
                await client.submit(PUT, timeout=0.1)
            if isinstance(caught.value, EngineUnavailable):
                assert "not_leader" in str(caught.value)
                return
        pytest.fail("twenty times in a row no refusal came in time")


async def test_nobody_there_means_certainly_not_done() -> None:
    async with asking(free_addresses("a", "b")) as client:
        with pytest.raises(EngineUnavailable, match="reached"):
            await client.submit(PUT, timeout=0.1)


@pytest.mark.parametrize(
    "script", [death, silence, answer(AnswerUnknown())], ids=["death", "silence", "unknown"]
)
async def test_a_command_that_may_have_been_applied_is_unknown_and_not_sent_again(script: Script) -> None:
    """The caller decides, never the client."""
    async with scripted(a=script, b=script) as (addresses, voters), asking(addresses) as client:
        with pytest.raises(OutcomeUnknown):
            await client.submit(PUT, timeout=0.5)  # long enough to connect
        assert len(voters["a"].calls) + len(voters["b"].calls) == 1


class LocalFollower:
    """A voter in the client's process. The test decides which leader it knows."""

    me, ended = NodeId("local.0"), False

    def __init__(self, leader):
        self._changed = asyncio.Event()
        self.learn(leader)

    def learn(self, leader):
        self.leadership = Leadership(Role.FOLLOWER, 1, leader and NodeId(f"{leader}.0"), serving=False)
        self._changed.set()

    def summary(self):
        return self.leadership

    async def leadership_changed(self):
        self._changed.clear()
        await self._changed.wait()


@pytest.mark.parametrize("embedded", [True, False])
async def test_a_command_sent_before_its_leader_is_known_ends_when_that_leader_is_replaced(
    close_later, embedded
):
    local = LocalFollower(None) if embedded else None
    async with scripted(a=silence) as (addresses, voters):
        client = close_later(ClusterClient(addresses, "app", local))
        command = asyncio.create_task(client.submit(PUT, timeout=600))
        await until(lambda: voters["a"].calls)
        for term, leader in enumerate("ab", 1):
            assert not command.done()
            if embedded:
                local.learn(leader)
            else:
                client._on_led("b", LeaderAnnounced(term, NodeId(f"{leader}.0"), None))
            await asyncio.sleep(0.05)
        with pytest.raises(OutcomeUnknown):
            await asyncio.wait_for(command, 5)


@pytest.mark.parametrize("responds", [True, False])
async def test_a_command_sent_to_the_former_leader_during_an_election_waits_for_a_limited_time(
    close_later, monkeypatch, responds
):
    local, received = LocalFollower("a"), []
    async with scripted(a=lambda *call: received.append(call)) as (addresses, _):
        client = close_later(ClusterClient(addresses, "app", local))
        first = asyncio.create_task(client.submit(PUT, timeout=600))
        await until(lambda: received)
        answer(DONE)(*received.pop())
        await first

        local.learn(None)
        command = asyncio.create_task(client.submit(PUT, timeout=600))
        await until(lambda: received)
        monkeypatch.setattr("incumbent.voter.client.client.ATTEMPT_TIMEOUT_S", 60 if responds else 0.01)
        local.learn("b")
        await asyncio.sleep(0.05)
        if responds:
            answer(DONE)(*received.pop())
            assert await command == DONE.result
        else:
            with pytest.raises(OutcomeUnknown):
                await asyncio.wait_for(command, 5)


async def test_a_command_is_not_sent_to_a_leader_that_was_replaced_while_connecting(close_later):
    local = LocalFollower("a")
    async with scripted(a=silence, b=answer(DONE)) as (addresses, voters):
        client = close_later(ClusterClient(addresses, "app", local))
        command = asyncio.create_task(client.submit(PUT, timeout=5))
        await asyncio.sleep(0)
        assert list(client._pool._dials) == ["a"]
        local.learn("b")
        assert await command == DONE.result
        assert not voters["a"].calls


async def test_reads_and_renewals_are_asked_again_after_a_death() -> None:
    def dies_once(connection: FrameConnection, call: Call) -> None:
        if len(voters["a"].calls) % 2:
            connection.abort()
        else:
            answer(DONE)(connection, call)

    async with scripted(a=dies_once) as (addresses, voters), asking(addresses) as client:
        assert (await client.read(READ, timeout=2)).revision == 7
        assert (await client.renew(LeaseId(3), timeout=2)).revision == 7
        assert [call.request for call in voters["a"].calls] == [Read(READ)] * 2 + [Renew(LeaseId(3))] * 2


async def test_a_read_without_an_answer_is_not_done_and_a_renewal_unknown() -> None:
    async with scripted(a=silence) as (addresses, _), asking(addresses) as client:
        with pytest.raises(EngineUnavailable, match="did not answer"):
            await client.read(READ, timeout=0.5)  # long enough to connect
        with pytest.raises(OutcomeUnknown, match="did not answer"):
            await client.renew(LeaseId(3), timeout=0.5)


async def test_a_full_voter_is_reported_and_not_pressed() -> None:
    async with scripted(a=answer(AnswerRefused(RefusedReason.OVERLOADED))) as (addresses, voters):
        async with asking(addresses) as client:
            with pytest.raises(Overloaded):
                await client.submit(PUT, timeout=2)
        assert len(voters["a"].calls) == 1


async def test_renewals_overtake_waiting_calls_and_an_outage_fails_them_all(monkeypatch) -> None:
    def only_renewals(connection: FrameConnection, call: Call) -> None:
        (answer(DONE) if isinstance(call.request, Renew) else silence)(connection, call)

    monkeypatch.setattr("incumbent.voter.client.client.CALLS_MAX", 2)
    async with scripted(a=only_renewals) as (addresses, voters), asking(addresses) as client:
        await client.renew(LeaseId(3), timeout=60)
        sent = [asyncio.create_task(client.submit(PUT, timeout=60)) for _ in range(2)]
        waiting = [asyncio.create_task(client.submit(PUT, timeout=0.001)) for _ in range(5)]
        await asyncio.sleep(0)
        await client.renew(LeaseId(3), timeout=60)
        await asyncio.sleep(0.002)  # at least their timeout
        voters["a"].abort()
        errors = await asyncio.gather(*sent, *waiting, return_exceptions=True)
        assert list(map(type, errors)) == [OutcomeUnknown] * 2 + [EngineUnavailable] * 5
        assert sum(isinstance(call.request, Submit) for call in voters["a"].calls) == 2


def test_a_voter_that_is_full_of_calls_still_takes_renewals() -> None:
    server = CallServer({}, NetworkLimits(calls_in_flight_max=1))
    server.driver = Mock(ended=False, renew_alone=lambda _: None)
    connection = Mock(is_open=True, is_backlogged=False, holds_session=True, calls_in_flight=0, who=None)
    for number, request in enumerate((Submit(PUT), Read(READ), Renew(LeaseId(3)), Renew(LeaseId(4)))):
        server.on_frame(connection, Call(number, request))
    assert [call.args[0] for call in server.driver.call.mock_calls] == [Submit(PUT), Renew(LeaseId(3))]
    refused = [call.args[0] for call in connection.send_or_abort.call_args_list]
    assert refused == [CallAnswer(number, AnswerRefused(RefusedReason.OVERLOADED)) for number in (1, 3)]


async def test_an_expiring_lease_is_asked_about_again() -> None:
    def expiring_twice(connection: FrameConnection, call: Call) -> None:
        expiring = len(voters["a"].calls) <= 2
        answer(AnswerRefused(RefusedReason.LEASE_EXPIRING) if expiring else DONE)(connection, call)

    async with scripted(a=expiring_twice) as (addresses, voters), asking(addresses) as client:
        assert (await client.read(READ, lease=LeaseId(3), timeout=2)).revision == 7
        assert len(voters["a"].calls) == 3


async def test_what_does_not_fit_a_frame_is_refused_before_it_is_sent() -> None:
    async with scripted(a=answer(DONE)) as (addresses, voters), asking(addresses) as client:
        with pytest.raises(InvalidInput, match="is too large"):
            await client.submit(PutKey(b"k", b"v" * LIMITS.frame_bytes_max), timeout=2)
        assert voters["a"].calls == []


async def test_another_cluster_is_named() -> None:
    async with scripted(a=answer(DONE)) as (addresses, _), asking(addresses, "other") as client:
        with pytest.raises(IdentityMismatch, match="another; correct it"):
            await client.submit(PUT, timeout=2)


async def test_closing_ends_what_is_asked_as_unknown(close_later: CloseLater) -> None:
    async with scripted(a=silence) as (addresses, voters):
        client = close_later(ClusterClient(addresses, "app"))
        asked = asyncio.create_task(client.submit(PUT, timeout=5))
        while not voters["a"].calls:
            await asyncio.sleep(0.001)
        await client.close()
        with pytest.raises(OutcomeUnknown):
            await asked


# the answering side, on a real voter


@asynccontextmanager
async def calling(one: Cluster, limits: NetworkLimits = LIMITS) -> AsyncIterator[VoterConnection]:
    caller = await VoterConnection.dial("app", one.addresses["a"], limits)
    try:
        yield caller
    finally:
        await caller.close()


async def test_calls_are_pipelined_and_each_is_answered(tmp_path: Path) -> None:
    async with cluster(tmp_path, "a") as one:
        await one.leader()
        async with calling(one) as caller:
            asked = [caller.ask(Submit(PutKey(b"k%03d" % n, b"v"))) for n in range(200)]
            answers = await asyncio.gather(*asked)
            assert {type(a) for a in answers} == {AnswerDone}
            read = await caller.ask(Read(Range(b"k", prefix_end(b"k"))))
            assert isinstance(read, AnswerDone)
            assert len(read.result.results[0].kvs) == 200


async def test_calls_beyond_the_bound_are_refused_at_once(tmp_path: Path) -> None:
    async with cluster(tmp_path, "a") as one:
        await one.leader()
        async with calling(one) as caller:
            asked = [caller.ask(Submit(PutKey(b"k", b"v"))) for _ in range(LIMITS.calls_in_flight_max + 10)]
            answers = await asyncio.gather(*asked)
            refused = [a for a in answers if a == AnswerRefused(RefusedReason.OVERLOADED)]
            assert len(refused) >= 1
            assert len(refused) <= 10
            assert isinstance(await caller.ask(Submit(PutKey(b"k", b"v"))), AnswerDone)


async def test_a_renewal_over_the_wire(tmp_path: Path) -> None:
    async with cluster(tmp_path, "a") as one, one.client() as client:
        await client.submit(LeaseGrant(LeaseId(9), 10**9), timeout=2)
        assert (await client.renew(LeaseId(9), timeout=2)).code is KvResultCode.OK
        assert (await client.renew(LeaseId(8), timeout=2)).code is KvResultCode.LEASE_NOT_FOUND


async def test_an_answer_that_fits_no_frame_is_refused_for_a_read(tmp_path: Path) -> None:
    async with cluster(tmp_path, "a") as one, one.client() as client:
        for n in range(10):
            await client.submit(PutKey(b"k%d" % n, b"v" * (1 << 20)), timeout=5)
        with pytest.raises(InvalidInput, match="^query: "):
            await client.read(Range(b"k", prefix_end(b"k")), timeout=5)


async def test_a_client_that_speaks_of_other_things_is_refused(tmp_path: Path) -> None:
    async with cluster(tmp_path, "a") as one, calling(one) as caller:
        caller._connection.send(PeerMessage(b"x"))
        await caller._connection.closed.wait()
        assert isinstance(await caller.ask(Renew(LeaseId(1))), AnswerRefused)


async def test_a_client_that_was_idle_finds_new_voters_at_the_addresses_of_its_url():
    async with scripted(a=answer(DONE)) as (addresses, _), asking(free_addresses("replaced")) as client:
        client.disconnect([addresses["a"]])
        assert await client.read(Range(b"k"), timeout=5.0) == DONE.result


async def test_a_client_that_becomes_idle_closes_a_connection_on_which_something_has_just_arrived():
    async with scripted(a=answer(DONE)) as (addresses, _), asking(addresses) as client:
        await client.read(Range(b"k"), timeout=5.0)
        connection = client._pool.get("a")._connection
        client.disconnect([])
        await asyncio.wait_for(connection.closed.wait(), 5)
