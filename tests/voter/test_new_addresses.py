"""Running clients find voters that were added, or replaced at another address."""

import asyncio
import sys
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from incumbent.engines.cluster.ender import ClusterEnder
from incumbent.engines.cluster.remote import open_remote
from incumbent.errors import IdentityMismatch
from incumbent.ids import NodeId
from incumbent.kv.api import Range
from incumbent.net.tls import Tls, voter_name
from incumbent.node.api import RefusedReason
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.operator import Operator
from incumbent.voter.transport.frames import AnswerRefused, Hello, SpeakerKind
from incumbent.voter.voter import Voter
from tests.net.certificates import Authority
from tests.net.ports import free_addresses
from tests.releases.trees import PREVIOUS, released_env
from tests.voter.cluster import CLUSTER, STEADY, cluster, until
from tests.voter.test_calls import DONE, NOT_LEADER, answer, asking, scripted

TIMEOUT_S = 5.0
READ = Range(b"k")
READER = """
import asyncio, sys, incumbent

async def main():
    async with incumbent.connect(sys.argv[1]) as cluster:
        while await asyncio.to_thread(sys.stdin.readline):
            print(len((await cluster.engine.roster("jobs")).members), flush=True)

asyncio.run(main())
"""


@asynccontextmanager
async def joined(nodes, name, tls=None):
    """Start a voter with an empty disk at a new address. It replaces the member with that name, or is added."""
    address = free_addresses(name)[name]
    config = replace(nodes.config(name), data_dir=nodes.path / f"new-{name}", peers={}, listen=address)
    started, stop = asyncio.Future(), asyncio.Event()

    async def serve():
        async with Voter.open(config) as voter:
            started.set_result(voter)
            await stop.wait()

    serving = asyncio.create_task(serve())
    try:
        await until((config.data_dir / "identity.json").exists)
        deadline = asyncio.get_running_loop().time() + 20
        await Operator(CLUSTER, [nodes.addresses["a"]], deadline, tls=tls).replace(name, address)
        yield await started
    finally:
        stop.set()
        if not started.done():
            serving.cancel()
        await asyncio.wait([serving])


async def make_leader(nodes, voter):
    await nodes.voters["a"].driver.transfer(voter.me)
    await until(lambda: voter.driver.leadership.serving)


def send_clients_one_hello(nodes, monkeypatch):
    """So that a client only learns an address from a redirect."""
    for voter in nodes.voters.values():
        for connection in voter._network._connections:
            if connection.hello is not None and connection.hello.kind is SpeakerKind.CLIENT:

                def send(frame, send=connection.send):
                    return isinstance(frame, Hello) or send(frame)

                monkeypatch.setattr(connection, "send", send)


async def connect_to_all(client):
    await client.read(READ, timeout=TIMEOUT_S)
    for name in list(client.addresses):
        await client._pool.dial(name)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["remote", "embedded"])
async def test_a_client_reaches_a_leader_that_was_replaced_at_a_new_address(tmp_path, monkeypatch, kind):
    async with (
        cluster(tmp_path, "a", "b", "c", timing=STEADY) as three,
        three.client("b" if kind == "embedded" else None) as client,
    ):
        await connect_to_all(client)
        send_clients_one_hello(three, monkeypatch)
        await three.kill("c")
        async with joined(three, "c") as new:
            await make_leader(three, new)
            await client.read(READ, timeout=TIMEOUT_S)
            assert client.addresses["c"] == new.status().listen


async def test_a_client_leaves_a_connection_to_another_node_at_the_leaders_former_address():
    async with scripted(c=answer(DONE)) as (new, _):
        hint = AnswerRefused(RefusedReason.NOT_LEADER, NodeId("c.0"), new["c"])
        async with scripted(a=answer(hint), c=answer(NOT_LEADER)) as (old, _), asking(old) as client:
            await client._pool.dial("c")
            assert await client.read(READ, timeout=TIMEOUT_S) == DONE.result


@pytest.mark.slow
async def test_an_embedded_client_reaches_a_leader_that_was_added_to_its_lone_voter(tmp_path):
    async with cluster(tmp_path, "a") as one, one.client("a") as client, joined(one, "d") as new:
        await make_leader(one, new)
        await client.read(READ, timeout=TIMEOUT_S)
        assert client.addresses["d"] == new.status().listen


@pytest.mark.slow
async def test_a_client_knows_an_added_voter_before_it_leads(tmp_path):
    """Otherwise it would lose the cluster if the voters that it knows failed together."""
    async with cluster(tmp_path, "a") as one, one.client() as client:
        await client.read(READ, timeout=TIMEOUT_S)
        async with joined(one, "d") as new:
            await until(lambda: client.addresses.get("d") == new.status().listen)


@pytest.mark.slow
async def test_a_prepared_ender_ends_a_session_over_tls_after_the_leader_was_replaced(tmp_path, close_later):
    authority = Authority(tmp_path / "ca")
    files = authority.issue("app")
    async with cluster(
        tmp_path, "a", "b", "c", timing=STEADY, tls=lambda node: authority.issue(voter_name(node, CLUSTER))
    ) as three:
        engine = close_later(await open_remote([three.addresses["a"]], CLUSTER, files))
        session = await engine.open_session(60, "request")
        ender = close_later(ClusterEnder())
        await ender.prepare(session.ref)
        await connect_to_all(ender._client)
        await three.kill("c")
        async with joined(three, "c", Tls(files)) as new:
            await make_leader(three, new)
            assert await asyncio.wait_for(ender.end(session.ref), TIMEOUT_S)


@pytest.mark.slow
async def test_a_leader_at_a_new_address_is_rejected_with_the_certificate_of_a_client(tmp_path, close_later):
    authority = Authority(tmp_path / "ca")
    files = authority.issue("app")
    async with cluster(tmp_path, "a", tls=lambda _: authority.issue(voter_name("a", CLUSTER))) as one:
        voter = one.voters["a"]
        voter._network._tls = Tls(files)
        client = close_later(ClusterClient(free_addresses("a"), CLUSTER, tls=Tls(files)))
        client._pool.locate(voter.me, one.addresses["a"])
        with pytest.raises(IdentityMismatch, match="not for voter"):
            await client.read(READ, timeout=TIMEOUT_S)


@pytest.mark.long
async def test_a_client_of_the_previous_release_reaches_a_leader_that_was_replaced(tmp_path):
    environment, pipe = released_env(PREVIOUS), asyncio.subprocess.PIPE
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three:
        url = "cluster://{}:{}".format(*three.addresses["a"])
        reader = await asyncio.create_subprocess_exec(
            sys.executable, "-c", READER, url, env=environment, stdin=pipe, stdout=pipe
        )

        async def reads():
            reader.stdin.write(b"\n")
            return await asyncio.wait_for(reader.stdout.readline(), 30) == b"0\n"

        try:
            assert await reads()
            await three.kill("c")
            async with joined(three, "c") as new:
                await make_leader(three, new)
                assert await reads()
        finally:
            reader.stdin.close()
            await reader.wait()
