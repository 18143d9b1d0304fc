"""Servers that say nothing, and connections that lead nowhere: each costs a share of the time, and no takeover."""

import asyncio
import secrets
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from incumbent.engines.zookeeper import connect, kazoo_connection, session_requests
from incumbent.engines.zookeeper.ender import make_ender
from incumbent.engines.zookeeper.engine import ZooKeeperEngine
from incumbent.engines.zookeeper.store import exists
from incumbent.errors import EngineUnavailable
from tests.closing import CloseLater
from tests.engines.topologies.balancer import balancer
from tests.engines.zookeeper.service import ZooKeeperService, service

pytestmark = pytest.mark.slow

TTL_S = 30.0


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ZooKeeperService]:
    with service(tmp_path_factory.mktemp("zookeeper"), 1) as running:
        yield running


@contextmanager
def silent() -> Iterator[str]:
    """An address that takes no connection and refuses none, as a host that is off: its queue is full."""
    with ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        for _ in range(4):
            one = stack.enter_context(socket.socket())
            one.setblocking(False)
            one.connect_ex(server.getsockname())
        yield "{}:{}".format(*server.getsockname())


@pytest.mark.timing
async def test_silent_servers_cost_a_share_of_the_time(
    zookeeper: ZooKeeperService, close_later: CloseLater
) -> None:
    """P18: two of three, whichever is asked first; and the one that answered is asked first from then on."""
    with silent() as one, silent() as other:
        url = zookeeper.url("silent").replace("//", f"//{one},{other},")
        began_s = time.monotonic()
        engine = close_later(await connect(url))
        session = await engine.open_session(TTL_S, secrets.token_hex(16))
        assert time.monotonic() - began_s < 2 * 4 / 3 + 2 * 1.25 + 1.0
        began_s = time.monotonic()
        await engine.renew(session)
        await engine.join(session, "e", "r", b"")
        ender = make_ender()
        await ender.prepare(session.ref)  # as long as two servers are silent
        prepared_s = time.monotonic()
        assert prepared_s - began_s < 2.5
        assert await ender.end(session.ref)
        assert time.monotonic() - prepared_s < 0.5
        await engine.close()


async def test_after_a_timeout_the_next_read_uses_a_new_connection(
    zookeeper: ZooKeeperService, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    """kazoo itself pings only an idle connection, so it never notices while requests keep coming."""
    monkeypatch.setattr(kazoo_connection, "SESSION_S", 600.0)
    with balancer(zookeeper.server.clients["m0"]) as between:
        engine = close_later(await connect(f"zookeeper://{between.host}/timeout?timeout=30"))
        assert isinstance(engine, ZooKeeperEngine)
        kazoo = engine.store.kazoo
        session = kazoo._client.client_id
        monkeypatch.setattr(kazoo, "_silence_s", 0.1, raising=False)
        between.forget()
        with pytest.raises(EngineUnavailable):
            await engine.store.read(exists("/"), deadline_s=engine.store.now_s() + 0.2)
        assert not (await engine.roster("e")).members
        assert kazoo._client.client_id == session, "only one session keeps the order of requests"
        await engine.close()


@pytest.mark.timing
async def test_a_connection_that_a_balancer_forgot_delays_no_resignation(
    zookeeper: ZooKeeperService, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    """P41: a session with a long TTL may use its connection only after minutes."""
    monkeypatch.setattr(session_requests, "IDLE_S_MAX", 0.2)
    with balancer(zookeeper.server.clients["m0"]) as between:
        engine = close_later(await connect(f"zookeeper://{between.host}/forgotten"))
        session = await engine.open_session(600.0, secrets.token_hex(16))
        member = await engine.join(session, "e", "r", b"")
        await asyncio.sleep(0.3)
        between.forget()
        began_s = time.monotonic()
        await engine.leave(member)
        assert time.monotonic() - began_s < 1.0
        assert await engine.end_session(session.ref)
        await engine.close()
