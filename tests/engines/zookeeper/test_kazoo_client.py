"""kazoo's threads neither block the event loop nor stay stopped."""

import asyncio
import errno
import socket
import threading
from contextlib import suppress

import pytest

from incumbent.engines.zookeeper import connect
from incumbent.engines.zookeeper.kazoo_client import new_client
from incumbent.engines.zookeeper.kazoo_connection import REQUESTS_MAX
from incumbent.engines.zookeeper.settings import parse
from incumbent.errors import EngineUnavailable, NotAllowed
from tests.engines.leadership_stories import until
from tests.engines.topologies.balancer import balancer
from tests.engines.zookeeper.service import service

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory):
    with service(tmp_path_factory.mktemp("zookeeper"), 1) as running:
        yield running


async def read_again(engine):
    async with asyncio.timeout(20):
        while True:
            with suppress(EngineUnavailable, NotAllowed):
                return await engine.roster("g")
            await asyncio.sleep(0.05)


async def test_requests_during_an_outage_do_not_block_and_are_answered_afterwards(zookeeper):
    """The event loop sends them before it has heard of the outage."""
    with socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        with balancer(down.getsockname()) as between:
            client = new_client(parse(f"zookeeper://{between.host}"), None, 60)
            client.start_async()
            try:
                await until(lambda: client.client_state == "CONNECTING")
                requests = (client.exists_async("/") for _ in range(REQUESTS_MAX))
                sending = asyncio.create_task(asyncio.to_thread(list, requests))
                _, blocked = await asyncio.wait([sending], timeout=10)
                between.server = zookeeper.server.clients["m0"]
                assert all(result.get(timeout=30) for result in await sending)
                assert not blocked
            finally:
                client.stop()
                client.close()


@pytest.mark.parametrize(
    ("owner", "name", "error"),
    [
        (socket, "socketpair", OSError(errno.EMFILE, "Too many open files")),
        (threading.Thread, "start", RuntimeError("can't start new thread")),
    ],
    ids=["descriptors", "threads"],
)
async def test_idle_engine_reports_a_shortage_and_connects_after_it(
    zookeeper, monkeypatch, close_later, owner, name, error
):
    def fail(*_):
        raise error

    monkeypatch.setattr("incumbent.engines.idle.IDLE_S", 0.05)
    engine = close_later(await connect(zookeeper.url("shortage", "?timeout=30")))
    await until(lambda: engine.idle._is_idle)
    with monkeypatch.context() as shortage:
        shortage.setattr(owner, name, fail)
        shortage.setattr(engine.store, "call_timeout_s", 0.1)
        with pytest.raises(EngineUnavailable, match=error.args[-1]):
            await engine.roster("g")
    assert not (await read_again(engine)).members


async def test_engine_reports_a_rejected_login_and_connects_once_it_is_accepted(
    zookeeper, tmp_path, close_later
):
    with (
        service(tmp_path, 1, "DigestAuthenticationProvider.enabled=false") as rejecting,
        balancer(zookeeper.server.clients["m0"]) as between,
    ):
        engine = close_later(await connect(f"zookeeper://app:secret@{between.host}/login"))
        client = engine.store.kazoo._client
        between.server = rejecting.server.clients["m0"]
        between.disconnect()
        await until(lambda: client.client_state == "CLOSED")
        for _ in range(5):  # a request that races with the rejection only sees a closed connection
            with pytest.raises((EngineUnavailable, NotAllowed)) as raised:
                await engine.roster("g")
            if "connection to ZooKeeper was lost" not in str(raised.value):
                break
        raised.match("rejected the credentials")
        between.server = zookeeper.server.clients["m0"]
        assert not (await read_again(engine)).members
