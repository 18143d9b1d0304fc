"""A client's secret goes to voters alone."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest

from incumbent.cli import main
from incumbent.engines.cluster.doctor import examine
from incumbent.engines.cluster.remote import open_remote
from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput
from incumbent.ids import LeaseId
from incumbent.kv.api import LeaseGrant, Range
from incumbent.net.address import Address
from incumbent.net.framing import LENGTH_BYTES
from incumbent.net.tls import dial as real_dial
from incumbent.voter.client.operator import Operator, OperatorConnection
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.transport.access import AccessRule
from incumbent.voter.transport.connection import LIMITS
from incumbent.voter.transport.frames import Submit
from incumbent.voter.voter import VoterConfig
from tests.voter.cluster import CLUSTER, Cluster

SECRET = "a secret of enough characters"
FAST = replace(LIMITS, connect_timeout_s=0.3)
CLIENT_HELLO = ["hello", [1, 3], "client", CLUSTER, "", "", [], None, [], [], [], [SECRET], 1]
VOTER_HELLO = [
    "hello", [1, 3], "peer", CLUSTER, "a", "aaaaaaaaaaaa", ["a"], ["a.aaaaaaaaaaaa"], [], ["a.aaaaaaaaaaaa"],
    [["a", ["127.0.0.1", 7001]]], [], 1,
]  # fmt: skip
CALL = ["call", 1, ["submit", ["put", b"group\0orders\0m\0x", b"v", 0]]]


def frame(content: list[Any]) -> bytes:
    body = msgspec.msgpack.encode(content)
    return len(body).to_bytes(LENGTH_BYTES, "big") + body


async def read(reader: asyncio.StreamReader) -> list[Any]:
    length = int.from_bytes(await reader.readexactly(LENGTH_BYTES), "big")
    found: list[Any] = msgspec.msgpack.decode(await reader.readexactly(length))
    return found


@asynccontextmanager
async def listener(*says: list[Any]) -> AsyncIterator[tuple[Address, list[list[Any]]]]:
    """Says this to whoever dials, and keeps what it hears."""
    heard: list[list[Any]] = []
    serving: set[asyncio.Task[None]] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"".join(map(frame, says)))
        with suppress(OSError, EOFError):
            while True:
                heard.append(await read(reader))
        writer.transport.abort()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        serving.add(asyncio.create_task(serve(reader, writer)))

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname(), heard
    finally:
        server.close()
        await asyncio.gather(*serving)


@pytest.mark.slow
@pytest.mark.parametrize(
    "says",
    [[], [[*VOTER_HELLO[:3], "other", *VOTER_HELLO[4:]]], [CLIENT_HELLO]],
    ids=["nothing", "another cluster", "a client"],
)
async def test_only_a_voter_of_the_cluster_is_shown_a_secret(says: list[list[Any]]) -> None:
    async with listener(*says) as (address, heard):
        with pytest.raises(IncumbentError):
            await VoterConnection.dial(CLUSTER, address, FAST, secrets=(SECRET,))
        async with asyncio.timeout(5):
            with pytest.raises(IncumbentError):
                async with OperatorConnection.dial(CLUSTER, address, secrets=(SECRET,)):
                    pass
    assert heard
    assert SECRET not in str(heard)


async def test_a_voter_is_shown_it_in_a_second_hello_before_any_call() -> None:
    async with listener(VOTER_HELLO) as (address, heard):
        caller = await VoterConnection.dial(CLUSTER, address, LIMITS, secrets=(SECRET,))
        caller.ask(Submit(LeaseGrant(LeaseId(1), 1)))
        async with asyncio.timeout(5):
            while len(heard) < 3:
                await asyncio.sleep(0.01)
        caller.abort()
    first, second, call = heard
    assert (first[0], first[2], first[11]) == ("hello", "client", [])
    assert (second[0], second[2], second[11]) == ("hello", "client", [SECRET])
    assert call[0] == "call"


class Restricted(Cluster):
    def config(self, name: str) -> VoterConfig:
        return replace(super().config(name), allow=(AccessRule("orders", secret=SECRET),), insecure=True)


async def test_a_secret_in_the_first_hello_also_admits_a_client(tmp_path: Path) -> None:
    one = Restricted(tmp_path, "a")
    await one.start()
    try:
        await one.leader()
        for secrets, outcome in (([SECRET], "done"), ([], "refused")):
            reader, writer = await asyncio.open_connection(*one.addresses["a"])
            writer.write(frame([*CLIENT_HELLO[:11], secrets, 1]) + frame(CALL))
            while (answer := await read(reader))[0] == "hello":
                pass
            writer.transport.abort()
            assert answer[:2] == ["answer", 1]
            assert answer[2][0] == outcome
    finally:
        await one.stop()


ELSEWHERE = ("voter.invalid", 7001)


@pytest.fixture
def dialled(monkeypatch: pytest.MonkeyPatch) -> list[Address]:
    """The attempts to connect to ELSEWHERE, which fail without using the network."""
    attempts: list[Address] = []

    async def dial(make: Any, address: Address, tls: Any) -> Any:
        if address[0] == "127.0.0.1":
            return await real_dial(make, address, tls)
        attempts.append(address)
        raise ConnectionRefusedError("not dialled")

    monkeypatch.setattr("incumbent.voter.transport.greeting.dial", dial)
    return attempts


async def test_no_connection_carries_a_secret_to_another_host_without_tls(dialled: list[Address]) -> None:
    """Also to a voter whose address the client only learns later."""
    with pytest.raises(InvalidInput, match=r"voter\.invalid without TLS") as raised:
        await VoterConnection.dial(CLUSTER, ELSEWHERE, LIMITS, secrets=(SECRET,))
    assert SECRET not in str(raised.value)
    with pytest.raises(InvalidInput, match="insecure=1"):
        await Operator(CLUSTER, [], math.inf, secrets=(SECRET,)).inspect(ELSEWHERE)
    with pytest.raises(InvalidInput, match="insecure=1"):
        await open_remote([ELSEWHERE], CLUSTER, None, (SECRET,))
    assert dialled == []


async def test_a_client_without_a_secret_dials_any_host(dialled: list[Address]) -> None:
    with pytest.raises(EngineUnavailable):
        await VoterConnection.dial(CLUSTER, ELSEWHERE, LIMITS)
    assert dialled == [ELSEWHERE]


async def test_a_cluster_with_a_voter_on_another_host_needs_insecure(dialled: list[Address]) -> None:
    async with listener([*VOTER_HELLO[:10], [["a", ELSEWHERE]], [], 1]) as (address, heard):
        with pytest.raises(InvalidInput, match="insecure=1"):
            await open_remote([address], CLUSTER, None, (SECRET,))
        assert dialled == []
        engine = await open_remote([address], CLUSTER, None, (SECRET,), insecure=True)
        try:
            with pytest.raises(EngineUnavailable):
                await engine._link.read(Range(b"key"), timeout=0.05)
        finally:
            await engine.close()
    assert ELSEWHERE in dialled
    assert SECRET not in str(heard)


@pytest.mark.parametrize(
    "verb", [["status", "--endpoints", "voter.invalid:7001"], ["init", "a=voter.invalid:7001"]]
)
def test_an_operator_needs_insecure(
    verb: list[str], dialled: list[Address], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "secret").write_text(SECRET)
    command = ["cluster", *verb, "--secret-file", str(tmp_path / "secret")]
    assert main(command) == 2
    assert "--insecure" in capsys.readouterr().err
    assert dialled == []
    assert main([*command, "--insecure"]) == 2
    assert dialled == [ELSEWHERE]


async def test_doctor_needs_insecure(dialled: list[Address], tmp_path: Path) -> None:
    (tmp_path / "secret").write_text(SECRET)
    url = f"cluster://voter.invalid:7001?secret_file={tmp_path}/secret"
    with pytest.raises(InvalidInput, match="insecure=1"):
        await examine(url)
    assert dialled == []
    with pytest.raises(EngineUnavailable):
        await examine(f"{url}&insecure=1")
    assert dialled == [ELSEWHERE]
