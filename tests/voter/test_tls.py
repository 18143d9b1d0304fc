"""Mutual TLS on real sockets: who gets in, who does not and what both sides are told, and certificates that are replaced."""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from incumbent.cli import main
from incumbent.engines.cluster import connect
from incumbent.errors import EngineUnavailable, IdentityMismatch, InvalidInput
from incumbent.kv.api import PutKey, Range
from incumbent.net.address import Address
from incumbent.net.tls import Tls, TlsFiles, dial, voter_name
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.operator import OperatorConnection
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.config import VoterConfig, check_config
from incumbent.voter.transport.connection import LIMITS, FrameConnection
from incumbent.voter.transport.formation import client_hello, peer_hello
from incumbent.voter.transport.frames import Frame, Refuse
from incumbent.voter.voter import Voter
from tests.closing import CloseLater
from tests.net.certificates import Authority
from tests.voter.cluster import CLUSTER, Cluster, cluster, until

TIMEOUT_S = 5.0


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "ca")


@asynccontextmanager
async def secured(path: Path, authority: Authority, *names: str) -> AsyncIterator[Cluster]:
    async with cluster(path, *names, tls=lambda node: authority.issue(voter_name(node, CLUSTER))) as made:
        yield made


async def works(address: Address, files: TlsFiles | None) -> None:
    client = ClusterClient({"a": address}, CLUSTER, tls=None if files is None else Tls(files))
    try:
        await client.submit(PutKey(b"k", b"v"), timeout=TIMEOUT_S)
    finally:
        await client.close()


async def refused(address: Address, files: TlsFiles | None) -> str:
    with pytest.raises(EngineUnavailable) as raised:
        await VoterConnection.dial(CLUSTER, address, LIMITS, tls=None if files is None else Tls(files))
    return str(raised.value)


@pytest.mark.slow
@pytest.mark.timing
async def test_three_voters_and_a_client_speak_tls_and_elect_again(
    tmp_path: Path, authority: Authority, close_later: CloseLater
) -> None:
    async with secured(tmp_path, authority, "a", "b", "c") as three:
        client = close_later(ClusterClient(three.addresses, CLUSTER, tls=Tls(authority.issue("app-1"))))
        await client.submit(PutKey(b"k", b"v"), timeout=TIMEOUT_S)
        leader = await three.leader()
        await three.kill(leader)
        assert (await client.read(Range(b"k"), timeout=TIMEOUT_S)).results[0].kvs[0].value == b"v"
        assert await three.leader() != leader
        await client.close()


@pytest.mark.slow
async def test_each_kind_of_wrong_certificate_is_refused_and_named(
    tmp_path: Path, authority: Authority
) -> None:
    stranger = Authority(tmp_path / "other")
    good = authority.issue("app-1")
    foreign = stranger.issue("app-1")
    async with secured(tmp_path, authority, "a") as one:
        address = one.addresses["a"]
        await works(address, good)
        plain = await refused(address, None)
        assert "may require TLS" in plain or "reset" in plain
        for wrong, words in (
            (authority.issue("app-1", expired=True), "may refuse this side's certificate"),
            (replace(foreign, ca=good.ca), "may refuse this side's certificate"),
            (replace(good, ca=foreign.ca), "check that tls_ca"),
        ):
            assert words in await refused(address, wrong)
        await works(address, good)
        assert one.voters["a"]._network.counts["refused_tls"] >= 3


@pytest.mark.slow
async def test_tls_to_a_port_without_is_told_so(tmp_path: Path, authority: Authority) -> None:
    async with cluster(tmp_path, "a") as one:
        assert "does not speak TLS" in await refused(one.addresses["a"], authority.issue("app-1"))
        await works(one.addresses["a"], None)


@pytest.mark.slow
@pytest.mark.timing
async def test_a_clients_certificate_cannot_speak_as_a_voter(tmp_path: Path, authority: Authority) -> None:
    async with secured(tmp_path, authority, "a", "b", "c") as three:
        leader = await three.leader()
        identity = three.voters["b"]._formation._identity
        hello = peer_hello(CLUSTER, "b", identity.disk, three.names, identity.membership)

        def introduce(connection: FrameConnection) -> None:
            connection.send(hello)

        for files, admitted in (
            (authority.issue("b"), False),
            (authority.issue(voter_name("b", "another")), False),
            (authority.issue(voter_name("a", CLUSTER)), False),
            (authority.issue(voter_name("b", CLUSTER)), True),  # so it is the certificate that decides
        ):
            heard: list[Frame] = []
            connection = FrameConnection(
                LIMITS,
                on_connected=introduce,
                on_frame=lambda _, frame: heard.append(frame),  # noqa: B023  - used before the next round
                on_closed=lambda _: None,
            )
            await dial(lambda: connection, three.addresses["a"], Tls(files))  # noqa: B023
            await until(lambda: heard)  # noqa: B023
            assert isinstance(heard[0], Refuse) is not admitted
            if isinstance(heard[0], Refuse):
                assert heard[0].field == "tls_certificate"
                assert voter_name("b", CLUSTER) in heard[0].problem
            connection.abort()
        assert await three.leader() == leader or leader == "b"


@pytest.mark.slow
async def test_a_client_finds_out_that_a_voter_is_not_who_it_says(
    tmp_path: Path, authority: Authority
) -> None:
    async with cluster(tmp_path, "a", tls=lambda _: authority.issue("app-2")) as one:
        with pytest.raises(IdentityMismatch, match="not for voter"):
            await VoterConnection.dial(CLUSTER, one.addresses["a"], LIMITS, tls=Tls(authority.issue("app-1")))
        with pytest.raises(IdentityMismatch, match="not for voter"):
            async with OperatorConnection.dial(CLUSTER, one.addresses["a"], Tls(authority.issue("app-1"))):
                pass


async def test_who_holds_a_clients_certificate_is_no_voter_whatever_it_says(authority: Authority) -> None:
    """It introduces itself as a client, whose names nobody compares with a voter's."""

    def answer() -> FrameConnection:
        hello = client_hello(CLUSTER, ())
        return FrameConnection(
            LIMITS,
            on_connected=lambda connection: connection.send(hello),
            on_frame=lambda *_: None,
            on_closed=lambda _: None,
        )

    ssl = Tls(authority.issue("app-2")).server()
    server = await asyncio.get_running_loop().create_server(answer, "127.0.0.1", 0, ssl=ssl)
    address = server.sockets[0].getsockname()
    tls = Tls(authority.issue("app-1"))
    with pytest.raises(IdentityMismatch, match="not a voter"):
        await VoterConnection.dial(CLUSTER, address, LIMITS, tls=tls)
    with pytest.raises(IdentityMismatch, match="not a voter"):
        async with OperatorConnection.dial(CLUSTER, address, tls):
            pass
    server.close()


@pytest.mark.slow
async def test_a_renewed_certificate_is_used_without_restart_and_a_bad_one_is_not(
    tmp_path: Path, authority: Authority, caplog: pytest.LogCaptureFixture, close_later: CloseLater
) -> None:
    files = authority.issue(voter_name("a", CLUSTER))
    client = authority.issue("app-1")
    async with cluster(tmp_path, "a", tls=lambda _: files) as one:
        voter = one.voters["a"]
        held = close_later(await VoterConnection.dial(CLUSTER, one.addresses["a"], LIMITS, tls=Tls(client)))
        before = await _serial(one.addresses["a"], client)
        authority.issue(voter_name("a", CLUSTER), into=files)
        await until(lambda: _look_again(voter))
        after = await _serial(one.addresses["a"], client)
        assert before != after
        assert held.is_open
        files.certificate.write_text("no certificate")
        os.utime(files.certificate, ns=(1, 1))
        assert not voter.reload_certificates()
        assert "the old certificate stays in use" in caplog.text
        assert await _serial(one.addresses["a"], client) == after
        await held.close()


def _look_again(voter: Voter) -> bool:
    tls = voter._formation.tls
    assert tls is not None
    known = tls.server()
    tls._contexts._looked_s = 0.0
    return tls.server() is not known


async def _serial(address: Address, files: TlsFiles) -> object:
    _, writer = await asyncio.open_connection(*address, ssl=Tls(files).client(), server_hostname="")
    serial = writer.get_extra_info("peercert")["serialNumber"]
    writer.close()
    with suppress(OSError):
        await writer.wait_closed()
    return serial


@pytest.mark.slow
async def test_silent_handshakes_are_bounded_and_others_are_served(
    tmp_path: Path, authority: Authority
) -> None:
    async with secured(tmp_path, authority, "a") as one:
        address = one.addresses["a"]
        silent = [await asyncio.open_connection(*address) for _ in range(LIMITS.handshakes_max + 20)]
        network = one.voters["a"]._network
        await until(lambda: network.counts["refused_handshakes"] >= 20)
        assert len(network._strangers) <= LIMITS.handshakes_max
        for _, writer in silent:
            writer.close()
        await until(lambda: not network._introducing)
        await works(address, authority.issue("app-1"))


@pytest.mark.slow
async def test_the_engine_and_its_guardians_reference_carry_the_files(
    tmp_path: Path, authority: Authority, close_later: CloseLater
) -> None:
    from incumbent.engines.cluster.ender import make_ender

    mine = authority.issue("app-1")
    async with secured(tmp_path, authority, "a") as one:
        host, port = one.addresses["a"]
        query = f"tls_certificate={mine.certificate}&tls_key={mine.key}&tls_ca={mine.ca}"
        engine = close_later(await connect(f"cluster://{host}:{port}?{query}"))
        session = await engine.open_session(5.0, "r-1")
        ender = close_later(make_ender())
        assert await ender.end(session.ref)
        await ender.close()
        await engine.close()


def test_settings_name_what_is_missing(tmp_path: Path, authority: Authority) -> None:
    with pytest.raises(InvalidInput) as raised:
        TlsFiles.of("certificate.pem", None, "ca.pem")
    assert raised.value.field == "tls_key"
    assert TlsFiles.of(None, None, None) is None
    good = authority.issue("a")
    for field, files in (
        ("tls_certificate", replace(good, certificate=tmp_path / "none.pem")),
        ("tls_certificate", replace(good, key=authority.issue("b").key)),
        ("tls_ca", replace(good, ca=tmp_path / "none.pem")),
    ):
        with pytest.raises(InvalidInput) as raised:
            Tls(files)
        assert raised.value.field == field


def test_beyond_loopback_tls_or_insecure_is_needed(tmp_path: Path, authority: Authority) -> None:
    config = VoterConfig(cluster=CLUSTER, node="a", data_dir=tmp_path, listen=("10.0.0.1", 7400))
    with pytest.raises(InvalidInput, match="tls_certificate"):
        check_config(config)
    check_config(replace(config, tls=authority.issue("x")))
    check_config(replace(config, insecure=True))


@pytest.mark.parametrize(("days", "says"), [(400, ""), (20, "expires in 19 days"), (0, "has expired")])
async def test_an_expiring_certificate_is_told_once_a_day(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, days: int, says: str
) -> None:
    monkeypatch.setattr("incumbent.net.tls.LOOK_INTERVAL_S", 0.0)
    assert main(["certificates", str(tmp_path), "--voter", "a", "--days", str(days or 1)]) == 0
    files = TlsFiles(tmp_path / "a.pem", tmp_path / "a.key", tmp_path / "ca.pem")
    tls = Tls(files)
    if not days:
        now_s = time.time()
        monkeypatch.setattr("incumbent.net.tls.time.time", lambda: now_s + 2 * 86_400)
    tls.server()
    tls.client()
    assert len(caplog.messages) == (1 if says else 0)
    assert says in caplog.text


def test_the_end_of_an_expired_certificate_is_known(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "ca")
    assert Tls(authority.issue("a", expired=True))._expiry._expires_s == 0.0
    assert (
        Tls(replace(authority.issue("a"), ca=Authority(tmp_path / "other").file))._expiry._expires_s is None
    )
