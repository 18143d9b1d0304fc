"""The engine, kazoo and the guardian's ender over TLS, with a client certificate that the server asks for."""

import asyncio
import gc
import secrets
import socket
import ssl
import struct
import warnings
from dataclasses import replace
from pathlib import Path

import pytest
import trustme
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from incumbent.engines import registry
from incumbent.engines.api import CellWrite, Claimed
from incumbent.engines.zookeeper import wire
from incumbent.engines.zookeeper.ender import make_ender
from incumbent.engines.zookeeper.kazoo_connection import KazooConnection
from incumbent.engines.zookeeper.settings import parse
from incumbent.engines.zookeeper.store import exists
from incumbent.errors import EngineUnavailable
from incumbent.net.tls import Tls
from tests.closing import CloseLater
from tests.engines.zookeeper.service import PATIENT
from tests.net.certificates import Authority
from tests.net.ports import free_addresses
from tests.servers.zookeeper import zookeeper

pytestmark = pytest.mark.slow

TTL_S = 30.0
HANDSHAKE_TIMEOUT_S = 30
"""On a busy machine, a JVM's first TLS handshake takes longer than the engine's default timeout."""


@pytest.fixture(autouse=True)
def patient_handshakes(monkeypatch):
    monkeypatch.setattr("incumbent.engines.zookeeper.kazoo_connection.SESSION_S", HANDSHAKE_TIMEOUT_S)


async def test_everything_works_over_tls(tmp_path: Path, close_later: CloseLater) -> None:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    mine = authority.issue_cert("client")
    mine.private_key_pem.write_to_path(str(tmp_path / "key.pem"))
    mine.cert_chain_pems[0].write_to_path(str(tmp_path / "certificate.pem"))
    keystore = tmp_path / "server.pem"
    keystore.write_bytes(_for_java(authority.issue_cert("127.0.0.1")))
    ((host, port),) = free_addresses("tls").values()
    options = (
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        f"secureClientPort={port}",
        f"secureClientPortAddress={host}",
        f"ssl.keyStore.location={keystore}",
        "ssl.keyStore.type=PEM",
        f"ssl.trustStore.location={tmp_path / 'ca.pem'}",
        "ssl.trustStore.type=PEM",
        "ssl.clientAuth=need",
    )
    files = f"tls_certificate={tmp_path / 'certificate.pem'}&tls_key={tmp_path / 'key.pem'}"
    url = f"zookeeper://app:geheim@{host}:{port}/tls?tls_ca={tmp_path / 'ca.pem'}"
    with zookeeper(tmp_path, 1, *PATIENT, *options):
        engine = close_later(await registry.connect(f"{url}&{files}&timeout={HANDSHAKE_TIMEOUT_S}"))
        session = await engine.open_session(TTL_S, secrets.token_hex(16))
        claimed = await engine.claim(await engine.join(session, "g", "r", b""))
        assert isinstance(claimed, Claimed)
        await engine.write_cells("g", [CellWrite("c", b"x" * 200_000, 0)], claimed)
        await engine.renew(session)
        ender = close_later(make_ender())
        await ender.prepare(session.ref)
        assert await ender.end(session.ref)
        await ender.close()
        assert not (await engine.roster("g")).members
        found = await registry.examine(f"{url}&{files}")
        assert {finding.code for finding in found.findings} == {"standalone"}
        await engine.close()
        with pytest.raises(EngineUnavailable):
            await registry.examine(url)  # without a certificate


async def kazoo_handshake(server, client, before=lambda: None):
    """Let kazoo connect to a TLS server that requires a certificate. Raises SSLError if either side refuses."""

    def accept():
        connection, _ = listener.accept()
        connection.settimeout(HANDSHAKE_TIMEOUT_S)
        with context.wrap_socket(connection, server_side=True) as secured:
            return secured.getpeercert()["subjectAltName"]

    context = Tls(server).server()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(HANDSHAKE_TIMEOUT_S)
        files = f"tls_ca={client.ca}&tls_certificate={client.certificate}&tls_key={client.key}"
        settings = parse(f"zookeeper://127.0.0.1:{listener.getsockname()[1]}?{files}")
        before()
        kazoo = KazooConnection(settings)
        try:
            return await asyncio.to_thread(accept)
        finally:
            listener.close()
            await kazoo.close()


async def test_kazoo_with_tls_ca_rejects_a_server_that_only_the_system_trusts(tmp_path, monkeypatch):
    ours, public = Authority(tmp_path / "ours"), Authority(tmp_path / "public")
    monkeypatch.setenv("SSL_CERT_FILE", str(public.file))
    with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
        await kazoo_handshake(replace(public.issue("127.0.0.1"), ca=ours.file), ours.issue("client"))


async def test_kazoo_rejects_a_certificate_for_another_host_and_closes_its_socket(tmp_path, caplog):
    caplog.set_level("CRITICAL", "kazoo")  # a captured record would keep the socket alive
    authority = Authority(tmp_path)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", ResourceWarning)
        with pytest.raises(ssl.SSLError, match="BAD_CERTIFICATE"):
            await kazoo_handshake(authority.issue("other"), authority.issue("client"))
        gc.collect()
    assert [str(each.message) for each in caught] == []


@pytest.mark.parametrize("expected", ["old", "new"])
async def test_kazoo_uses_a_renewed_certificate_unless_it_is_unusable(tmp_path, monkeypatch, expected):
    def renew():
        authority.issue("new", into=client)
        if expected == "old":
            client.key.write_text("")

    monkeypatch.setattr("incumbent.net.tls.LOOK_INTERVAL_S", 0)
    authority = Authority(tmp_path)
    client = authority.issue("old")
    assert await kazoo_handshake(authority.issue("127.0.0.1"), client, renew) == (("DNS", expected),)


async def test_error_for_an_untrusted_server_names_the_certificate(tmp_path, close_later):
    ours, other = Authority(tmp_path / "ours"), Authority(tmp_path / "other")
    context = Tls(other.issue("127.0.0.1")).server()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(HANDSHAKE_TIMEOUT_S)
        kazoo = close_later(
            KazooConnection(parse(f"zookeeper://127.0.0.1:{listener.getsockname()[1]}?tls_ca={ours.file}"))
        )
        with pytest.raises(ssl.SSLError):
            context.wrap_socket(listener.accept()[0], server_side=True)
        with listener.accept()[0], pytest.raises(EngineUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            await kazoo.ask(writes=False, timeout=0)


async def test_kazoo_reads_two_responses_from_one_tls_record(tmp_path, close_later):
    """A proxy that terminates TLS joins them."""

    def serve(connection):
        def read():
            return frames.read(int.from_bytes(frames.read(4)))

        with connection.makefile("rb") as frames:
            read()
            connection.sendall(wire.framed(struct.pack(">iiqi16s?", 0, 600_000, 1, 16, b"", 0)))
            missing = struct.pack(">qi", 1, wire.NO_NODE)
            connection.sendall(b"".join(wire.framed(read()[:4] + missing) for _ in range(2)))

    authority = Authority(tmp_path)
    context = Tls(authority.issue("127.0.0.1")).server()
    context.verify_mode = ssl.CERT_NONE
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(HANDSHAKE_TIMEOUT_S)
        url = f"zookeeper://127.0.0.1:{listener.getsockname()[1]}?tls_ca={authority.file}"
        kazoo = close_later(KazooConnection(parse(url)))
        with context.wrap_socket(listener.accept()[0], server_side=True) as connection:
            connection.settimeout(HANDSHAKE_TIMEOUT_S)
            (results, _), _ = await asyncio.gather(
                kazoo.ask(exists("/a"), exists("/b"), writes=False, timeout=10),
                asyncio.to_thread(serve, connection),
            )
    assert results == [None, None]


def _for_java(certificate: trustme.LeafCert) -> bytes:
    """Key and chain in one file, the key as PKCS#8."""
    key = load_pem_private_key(certificate.private_key_pem.bytes(), None)
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return pem + b"".join(blob.bytes() for blob in certificate.cert_chain_pems)
