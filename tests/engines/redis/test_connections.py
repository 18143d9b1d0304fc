"""How the Redis engine verifies the servers that it is sent to, and when it replaces a connection."""

import asyncio
import socket
from pathlib import Path

import pytest
import trustme

from incumbent.engines.redis import sentinels
from incumbent.engines.redis.connection import RedisConnection
from incumbent.engines.redis.pool import RedisPool
from incumbent.engines.redis.scripts import HELLO
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import EngineUnavailable, NotAllowed
from tests.engines.leading import lead, opened
from tests.net.ports import free_addresses
from tests.servers.redis import DEBIAN, redis
from tests.servers.sentinels import sentinel_url, start_sentinel

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("certified", "hosts", "reported", "is_accepted"),
    [
        ("redis.test", "redis.test?", "127.0.0.1", True),
        ("127.0.0.1", "redis.test?", "127.0.0.1", True),
        ("s2.test", "s1.test,s2.test?master_name=jobs&", "127.0.0.1", True),
        ("other.test", "redis.test?", "127.0.0.1", False),
        ("redis.test", "redis.test?", "localhost", False),
    ],
)
async def test_a_reported_ip_address_may_have_the_certificate_of_a_host_in_the_url(
    certified: str, hosts: str, reported: str, tmp_path: Path, *, is_accepted: bool
) -> None:
    """`reported` comes from a redirection or a Sentinel. The hosts in the URL are never contacted here."""
    authority, ca, pem = trustme.CA(), str(tmp_path / "ca"), str(tmp_path / "pem")
    authority.cert_pem.write_to_path(ca)
    authority.issue_cert(certified).private_key_and_cert_chain_pem.write_to_path(pem)
    ((_, port),) = free_addresses("tls").values()
    options = (
        "--tls-port",
        str(port),
        "--tls-cert-file",
        pem,
        "--tls-key-file",
        pem,
        "--tls-auth-clients",
        "no",
    )
    with redis(tmp_path, *options, persistent=False, version=DEBIAN):
        link = RedisConnection(RedisSettings.parse(f"rediss://{hosts}timeout=30&tls_ca={ca}"), reported, port)
        if is_accepted:
            await link.open()
            link.close()
        else:
            with pytest.raises(EngineUnavailable, match="certificate verify failed"):
                await link.open()


async def test_a_connection_that_was_logged_out_is_replaced(tmp_path: Path) -> None:
    """RESET stands in for a server that keeps a connection open after its token has expired."""
    file = tmp_path / "password"
    file.write_text("one")
    with redis(tmp_path, persistent=False) as server:
        server.ask("ACL", "SETUSER", "default", ">one")
        async with opened(f"{server.url()}?timeout=30&password_file={file}") as engine:
            session, _ = await lead(engine)
            await engine.renew(session)
            (link,) = engine._renewals._idle
            await link.ask("ACL", "SETUSER", "default", "resetpass", ">two")
            await link.ask("RESET")
            file.write_text("two")
            with pytest.raises(NotAllowed):
                await engine.renew(session)
            await engine.renew(session)


async def test_a_renewal_that_gave_up_on_a_silent_node_starts_again_from_the_url(tmp_path: Path) -> None:
    """In a Redis Cluster, only another node can report the silent one's successor."""
    with redis(tmp_path, persistent=False) as server, socket.create_server(("127.0.0.1", 0)) as silent:
        async with opened(f"{server.url()}?timeout=30") as engine:
            session, _ = await lead(engine)
            engine._renewals._moved_to = silent.getsockname()  # as after a redirection
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(engine.renew(session), 0.05)
            await asyncio.wait_for(engine.renew(session), 10)


@pytest.mark.parametrize("call", ["connect", "follow"])
async def test_a_forgotten_connection_to_a_sentinel_is_replaced(
    call: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sentinels, "REUSED_TIMEOUT_S", 3600.0 if call == "connect" else 0.05)
    with redis(tmp_path, persistent=False) as server:
        start_sentinel(server, "s")
        finder = sentinels.Sentinels(RedisSettings.parse(sentinel_url(server, "s")))
        try:
            await finder._find_primary()
            (forgotten,) = finder._pools[server.addresses["s"]]
            forgotten._wire._transport.pause_reading()
            async with asyncio.timeout(10):
                if call == "connect":
                    (await finder.connect()).close()
                else:
                    await finder._find_primary()
            assert not forgotten.is_open
        finally:
            await finder.close()


async def test_closing_a_further_pool_leaves_the_shared_sentinels_open(tmp_path: Path) -> None:
    with redis(tmp_path, persistent=False) as server:
        start_sentinel(server, "s")
        async with opened(sentinel_url(server, "s")) as engine:
            further = RedisPool(engine._settings, 1, engine._calls.servers)
            await further.run(HELLO)
            await further.close()
            session, _ = await lead(engine)
            engine._disconnect()
            await engine.renew(session)
