"""Servers whose bounds change under a session: one that would shorten it, and one that takes no further connection."""

import asyncio
import contextlib
import secrets
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.api import Engine
from incumbent.engines.zookeeper import connect
from incumbent.errors import EngineUnavailable, InvalidInput, SessionGone
from tests.closing import CloseLater
from tests.engines.leading import until_reached
from tests.engines.topologies.balancer import balancer
from tests.engines.zookeeper.service import PATIENT, service
from tests.servers.zookeeper import ZooKeeper

pytestmark = pytest.mark.slow

TTL_S = 30.0
SHORT_S = 0.5


async def stands(engine: Engine) -> bool:
    """The server also limits the reader's own session, which can expire and must then be replaced."""
    return bool((await until_reached(lambda: engine.roster("e"))).members)


async def test_no_server_shortens_a_session(tmp_path: Path, close_later: CloseLater) -> None:
    """P10: the holder counts on all of its TTL. A server cuts what attaches to its own bound, and the leader would count by that."""
    with service(tmp_path, 1) as running:
        engine = close_later(await connect(running.url("e")))
        other = close_later(await connect(running.url("e")))
        session = await engine.open_session(TTL_S, secrets.token_hex(16))
        await engine.join(session, "e", "r", b"")
        running.server.options["maxSessionTimeout"] = str(int(SHORT_S * 1000))
        await asyncio.to_thread(running.server.restart)
        with pytest.raises(EngineUnavailable, match=" 500 ms.* 30000 ms"):
            await engine.renew(session)
        await asyncio.sleep(3 * SHORT_S)
        assert await stands(other), "the session has the time that its holder counts on"
        with pytest.raises(InvalidInput, match="grants 500 ms"):
            await until_reached(lambda: engine.open_session(TTL_S, secrets.token_hex(16)))
        await until_reached(lambda: engine.end_session(session.ref))
        await engine.close()
        await other.close()


async def test_a_holder_gives_up_a_session_that_was_shortened(
    tmp_path: Path, close_later: CloseLater
) -> None:
    """P10: behind one address for several servers, what one of them grants says nothing of the next."""
    server = ZooKeeper(tmp_path, 3, *PATIENT)
    try:
        for name in ("m0", "m1"):
            server.start(name)
        server.options["maxSessionTimeout"] = str(int(SHORT_S * 1000))
        server.start("m2")
        await asyncio.to_thread(server.wait)
        with balancer(server.clients["m0"]) as between:
            engine = close_later(await connect(f"zookeeper://{between.host}/e"))
            session = await engine.open_session(TTL_S, secrets.token_hex(16))
            await engine.renew(session)
            between.server = server.clients["m2"]
            with pytest.raises(SessionGone, match="shortened the session from 30000 to 500 ms"):
                await engine.renew(session)
            await engine.close()
        found = await registry.examine(f"zookeeper://{server.hosts}/e")
        assert "bounds-differ" in {finding.code for finding in found.findings}
    finally:
        server.close()


@contextlib.contextmanager
def all_places_taken(address: tuple[str, int]) -> Iterator[None]:
    """By other programs of this host. One by one: a server that counts late takes too many."""
    with contextlib.ExitStack() as taken:
        while True:
            one = taken.enter_context(socket.create_connection(address))
            one.settimeout(0.2)
            with contextlib.suppress(TimeoutError):
                with contextlib.suppress(ConnectionError):
                    one.recv(1)
                break  # closed by the server
        yield


async def test_a_session_is_renewed_at_the_limit_of_connections(
    tmp_path: Path, close_later: CloseLater
) -> None:
    """P18: a renewal takes the place of the one before it when there is no other."""
    with service(tmp_path, 1, "maxClientCnxns=6") as running:
        engine = close_later(await connect(running.url("e")))
        session = await engine.open_session(TTL_S, secrets.token_hex(16))
        with all_places_taken(running.server.clients["m0"]):
            for _ in range(3):
                await engine.renew(session)
        await engine.end_session(session.ref)
        await engine.close()
