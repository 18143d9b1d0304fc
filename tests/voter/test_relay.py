"""A follower relays requests: with the client's permissions, once, within bounds, and without hiding a lost response."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from incumbent.engines.cluster.layout import groups_range, member_key
from incumbent.errors import OutcomeUnknown
from incumbent.ids import Index, LeaseId
from incumbent.kv.api import LeaseGrant, PutKey, Range, ReportDigest
from incumbent.net.dialing import NEXT_ADDRESS_S
from incumbent.net.tls import Tls, voter_name
from incumbent.node.api import RefusedReason
from incumbent.voter.client import client as client_module
from incumbent.voter.client import voter_connection
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.serving import calls, relay
from incumbent.voter.transport.access import AccessRule, AccessRules
from incumbent.voter.transport.connection import LIMITS
from incumbent.voter.transport.frames import (
    AnswerDone,
    AnswerUnknown,
    OriginalClient,
    Read,
    Renew,
    Submit,
    encoded_bytes,
)
from tests.net.certificates import Authority
from tests.voter.cluster import CLUSTER, STEADY, Cluster, until
from tests.voter.firewall import firewall

SECRET = "a secret of enough characters"
STRANGER = "the secret of another client"
FOR_STRANGER = AccessRule("public", frozenset({"stranger"}), STRANGER)
RULES = (AccessRule("orders", frozenset({"app"}), SECRET), FOR_STRANGER)
ORDERS = PutKey(member_key("orders", "m"), b"")
PUBLIC = PutKey(member_key("public", "m"), b"")
LISTING = Read(Range(*groups_range("")), keys_only=True)
LEASE = LeaseId(7)
GRANT = LeaseGrant(LEASE, 600 * 10**9)


class Voters(Cluster):
    """`a` leads. Only the voters in `restricted` have the rules."""

    restricted = ""

    def config(self, name):
        return replace(super().config(name), allow=RULES if name in self.restricted else (), insecure=True)

    def server(self, name):
        return self.voters[name]._formation.calls

    async def all_follow(self, name):
        """`leader` returns while a follower may not know one yet, and can't relay."""
        leader = self.voters[name].me
        await until(lambda: all(voter.driver.leadership.leader == leader for voter in self.voters.values()))

    def hold_back(self):
        """The leader's calls from now on, which it has not started."""
        held = []
        self.voters["a"].driver.call = lambda *call: held.append(call)
        self.voters["a"].driver.renew_alone = lambda _: None
        return held

    def release(self, held):
        driver = self.voters["a"].driver
        del driver.call
        for call in held:
            driver.call(*call)


@asynccontextmanager
async def running(path, restricted="", authority=None):
    tls = authority and (lambda node: authority.issue(voter_name(node, CLUSTER)))
    voters = Voters(path, "a", "b", "c", timing=STEADY, tls=tls)
    voters.restricted = restricted
    try:
        await voters.start()
        assert await voters.leader() == "a"
        await voters.all_follow("a")
        yield voters
    finally:
        await voters.stop()


@pytest.fixture
def dial(close_later):
    async def dial(voters, name="b", **options):
        return close_later(await VoterConnection.dial(CLUSTER, voters.addresses[name], LIMITS, **options))

    return dial


@asynccontextmanager
async def behind_firewall(voters):
    async with firewall(voters.addresses) as wall:
        client = ClusterClient(wall.addresses, CLUSTER, first="a")
        client._pool.on_hello = client._pool.locate = lambda *_: (
            None
        )  # the voters' own addresses bypass the firewall
        try:
            await client.submit(GRANT, timeout=20)
            yield wall, client
        finally:
            await client.close()


def keys(answer):
    return [kv.key for kv in answer.result.results[0].kvs]


@pytest.mark.parametrize("restricted", ["a", "b"], ids=["rules-on-leader", "rules-on-follower"])
@pytest.mark.parametrize("credential", ["certificate", "secret"])
async def test_a_relayed_request_has_the_permissions_of_its_client(
    tmp_path, dial, monkeypatch, restricted, credential
):
    monkeypatch.setattr(calls, "KEYS_READ_MAX", 1)  # so the first page has only a hidden key
    authority = Authority(tmp_path / "ca") if credential == "certificate" else None
    async with running(tmp_path, restricted, authority) as voters:
        if authority:
            app = await dial(voters, tls=Tls(authority.issue("app")))
            stranger = await dial(voters, tls=Tls(authority.issue("stranger")))
        else:
            app = await dial(voters, secrets=[SECRET])
            stranger = await dial(voters, secrets=[STRANGER])
        assert isinstance(await app.ask(Submit(ORDERS), relay=True), AnswerDone)
        assert isinstance(await stranger.ask(Submit(PUBLIC), relay=True), AnswerDone)
        for request in (Submit(ORDERS), Read(Range(ORDERS.key))):
            assert (await stranger.ask(request, relay=True)).reason is RefusedReason.NOT_ALLOWED
        assert keys(await app.ask(LISTING, relay=True)) == [ORDERS.key]
        assert keys(await stranger.ask(LISTING, relay=True)) == [PUBLIC.key]


async def test_a_listing_continues_after_a_short_page_that_the_follower_hides(tmp_path, dial, monkeypatch):
    monkeypatch.setattr(calls, "KEYS_READ_MAX", 2)
    async with running(tmp_path, "b") as voters, voters.client("a") as own:
        for command in (PutKey(member_key("audit", "m"), b""), ORDERS, PUBLIC):
            await own.submit(command, timeout=20)
        voters.server("a")._access = AccessRules(
            CLUSTER, [AccessRule("orders", secret=STRANGER), FOR_STRANGER]
        )
        stranger = await dial(voters, secrets=[STRANGER])
        assert keys(await stranger.ask(LISTING, relay=True)) == [PUBLIC.key]


async def test_a_client_cannot_borrow_a_certificate(tmp_path, dial):
    authority = Authority(tmp_path / "ca")
    async with running(tmp_path, "abc", authority) as voters:
        stranger = await dial(voters, "a", tls=Tls(authority.issue("stranger")))
        answer = await stranger.ask(Submit(ORDERS), origin=OriginalClient(("app",), ()))
        assert answer.reason is RefusedReason.NOT_ALLOWED


async def test_digests_and_relayed_requests_are_never_relayed(tmp_path, dial):
    async with running(tmp_path) as voters:
        caller = await dial(voters)
        digest = Submit(ReportDigest(voters.voters["b"].me, Index(1), b"digest"))
        for answer in (
            await caller.ask(digest, relay=True),
            await caller.ask(Submit(PUBLIC), relay=True, origin=OriginalClient((), ())),
            await caller.ask(Submit(PUBLIC)),
        ):
            assert answer.reason is RefusedReason.NOT_LEADER
            assert answer.address == voters.addresses["a"]


@pytest.mark.parametrize("cause", ["connection", "election", "timeout", "stop"])
async def test_a_command_whose_response_is_lost_is_unknown_and_sent_once(tmp_path, dial, monkeypatch, cause):
    async with running(tmp_path) as voters:
        caller = await dial(voters)
        await caller.ask(Submit(GRANT), relay=True)
        if cause == "timeout":
            monkeypatch.setattr(relay, "RELAY_TIMEOUT_S", 0.05)
        held = voters.hold_back()
        answer = caller.ask(Submit(PUBLIC), relay=True)
        await until(lambda: held)
        if cause == "connection":
            voters.server("b").relay._client._pool.get("a").abort()
        elif cause == "election":
            await voters.voters["a"].driver.transfer(voters.voters["c"].me)
        elif cause == "stop":
            await voters.stop("b")
        assert await asyncio.wait_for(answer, 10) == AnswerUnknown()
        assert len(held) == 1


async def test_a_follower_that_cannot_connect_to_the_leader_rejects_the_command(tmp_path, dial, caplog):
    async with running(tmp_path) as voters:
        voters.voters["a"]._network._stop_listening()
        caller = await dial(voters)
        for _ in range(2):
            assert (await caller.ask(Submit(PUBLIC), relay=True)).reason is RefusedReason.NOT_LEADER
        assert caplog.text.count("node=b cannot relay requests to the leader") == 1


async def test_a_follower_stops_connecting_to_a_leader_that_is_replaced(tmp_path, dial):
    async with running(tmp_path) as voters:
        hanging = asyncio.get_running_loop().create_future()
        voters.server("b").relay._client._pool.dial = lambda _: hanging
        answer = (await dial(voters)).ask(Submit(PUBLIC), relay=True)
        await until(lambda: voters.voters["b"].driver.status().metrics.relayed == 1)
        await voters.voters["a"].driver.transfer(voters.voters["c"].me)
        assert (await asyncio.wait_for(answer, 10)).reason is RefusedReason.NOT_LEADER


async def test_relayed_reads_take_turns_and_cannot_break_the_connection_for_commands(
    tmp_path, dial, monkeypatch
):
    monkeypatch.setattr(relay, "READS_AT_ONCE_MAX", 1)
    async with running(tmp_path) as voters:
        caller = await dial(voters)
        held = voters.hold_back()
        first, second = (caller.ask(Read(Range(b"k")), relay=True) for _ in range(2))
        command = caller.ask(Submit(PUBLIC), relay=True)
        await until(lambda: len(held) == 2)
        assert {type(request) for request, _ in held} == {Read, Submit}
        voters.server("b").relay._reader._pool.get("a").abort()
        assert await first == AnswerUnknown()
        voters.release(held)
        assert isinstance(await command, AnswerDone)
        assert isinstance(await second, AnswerDone)


async def test_a_full_relay_rejects_commands_but_takes_renewals_unchanged(tmp_path, dial, monkeypatch):
    monkeypatch.setattr(relay, "RELAYED_MAX", 1)
    monkeypatch.setattr(relay, "RELAYED_RENEWALS_MAX", 2)
    monkeypatch.setattr(client_module, "ATTEMPT_TIMEOUT_S", 60)
    async with running(tmp_path) as voters:
        caller = await dial(voters)
        await caller.ask(Submit(GRANT), relay=True)
        held = voters.hold_back()
        requests = [Submit(PUBLIC), Submit(ORDERS), Renew(LEASE, 123), Renew(LEASE)]
        answers = [caller.ask(request, relay=True) for request in requests]
        assert {(await answer).reason for answer in answers[1::2]} == {RefusedReason.OVERLOADED}
        await until(lambda: len(held) == 2)
        assert [request for request, _ in held] == requests[::2]
        voters.release(held)
        assert all(answer.result.succeeded for answer in await asyncio.gather(*answers[::2]))
        assert isinstance(await caller.ask(Submit(PUBLIC), relay=True), AnswerDone)
        for name in "ab":  # newcomers cannot displace either connection of the session
            assert len(voters.voters[name]._network._members) == 1


async def test_a_request_that_outgrows_its_frame_leaves_the_shared_connection_open(tmp_path, dial):
    async with running(tmp_path) as voters:
        caller = await dial(voters, secrets=["s" * 1000])
        large = Submit(PutKey(b"k", bytes(LIMITS.frame_bytes_max - 500)))
        assert encoded_bytes(large) < LIMITS.frame_bytes_max
        assert (await caller.ask(large, relay=True)).reason is RefusedReason.TOO_LARGE


@pytest.mark.slow
async def test_a_slow_commit_is_not_mistaken_for_a_lost_link(tmp_path, monkeypatch):
    monkeypatch.setattr(voter_connection, "PING_INTERVAL_S", 0.3)
    async with running(tmp_path) as voters, behind_firewall(voters) as (wall, client):
        wall.reject("a")
        await until(lambda: not client._pool.get("a"))
        held = voters.hold_back()
        command = asyncio.create_task(client.submit(PUBLIC, timeout=60))
        await asyncio.sleep(1.5)
        voters.release(held)
        assert (await command).succeeded
        assert len(held) == 1


@pytest.mark.slow
async def test_a_client_leaves_a_silent_leader_and_returns_after_the_repair(tmp_path, monkeypatch):
    monkeypatch.setattr(voter_connection, "PING_INTERVAL_S", 0.3)
    async with running(tmp_path) as voters, behind_firewall(voters) as (wall, client):
        wall.drop("a", "b")
        with pytest.raises(OutcomeUnknown):
            await asyncio.wait_for(client.submit(PUBLIC, timeout=600), 20)
        await client.submit(PUBLIC, timeout=20)
        assert client._pool.relay == "c"
        wall.repair()
        async with asyncio.timeout(20):
            while client._pool.relay is not None:
                await client.renew(LEASE, timeout=20)
                await asyncio.sleep(0.02)


@pytest.mark.slow
@pytest.mark.parametrize("has_link", [True, False], ids=["after a failed dial", "without a link to it"])
async def test_a_request_for_the_new_leader_is_not_relayed_by_the_one_that_hangs(tmp_path, has_link):
    async with running(tmp_path) as voters, behind_firewall(voters) as (wall, client):
        wall.reject("b")
        await client._pool.dial("c")
        assert (await client._pool.reach("b"))[0] != "b"
        await asyncio.sleep(NEXT_ADDRESS_S)  # requests no longer wait for that voter
        if has_link:
            wall.repair()
        wall.drop("a")
        client._random.choice = lambda choices: choices[0]
        await voters.voters["a"].driver.transfer(voters.voters["b"].me)
        await voters.all_follow("b")
        await until(lambda: client._hint == "b")
        assert (await client.submit(PUBLIC, timeout=20)).succeeded
        assert client._pool.relay == (None if has_link else "c")
