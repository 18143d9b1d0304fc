"""kazoo's session moves between the servers of an ensemble, while the former server is still working for it."""

import asyncio
from contextlib import ExitStack, suppress

import pytest

from incumbent.engines.zookeeper import connect, kazoo_connection
from incumbent.engines.zookeeper.session_connection import attach
from incumbent.engines.zookeeper.store import commit, exists
from incumbent.errors import OutcomeUnknown, WatchLost
from tests.engines.topologies.balancer import balancer
from tests.engines.zookeeper.service import service
from tests.engines.zookeeper.test_lost_answers import retried
from tests.servers import family

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory):
    """With five servers, two can accept a session without being able to commit."""
    with service(tmp_path_factory.mktemp("zookeeper"), 5, "syncLimit=600") as running:
        yield running.server


@pytest.fixture(autouse=True)
def long_session(monkeypatch):
    monkeypatch.setattr(kazoo_connection, "SESSION_S", 600.0)


async def test_engine_reconnects_after_another_server_attaches_its_session_late(ensemble, close_later):
    """The server then skips its response to a write, and may still respond to the reads behind it."""
    leader = ensemble.wait()
    ours, other, *_ = (address for name, address in ensemble.clients.items() if name != leader)
    store = close_later(await connect("zookeeper://{}:{}/late?timeout=30".format(*ours))).store
    session = store.kazoo._client.client_id
    for _ in range(20):
        (await attach(store.settings, other, 600_000, *session)).close()
        with pytest.raises(OutcomeUnknown):
            await store.write(commit(("create", "/late/node")), exists("/"), exists("/"))
        assert await asyncio.wait_for(retried(lambda: store.fresh(exists("/late/node"))), 20) == [None]
        assert store.kazoo._client.client_id == session


async def test_write_after_reconnecting_does_not_get_the_result_of_a_lost_write(ensemble, close_later):
    """Each is the first request of its connection, and both wait for a quorum."""
    leader = ensemble.wait()
    follower, *others = (name for name in ensemble.clients if name != leader)

    async def write_through(server, path):
        watcher = store.kazoo.watcher()
        between.server = ensemble.clients[server]
        between.disconnect()
        with pytest.raises(WatchLost):
            await watcher.changed()
        writing = asyncio.create_task(store.write(lambda client: client.create_async(path)))
        while not writing.done():
            await asyncio.sleep(0.01)
            with suppress(TimeoutError):
                if "Outstanding: 0" not in ensemble.ask(server):
                    break
        await asyncio.sleep(0.1)  # for the leader to propose it
        return writing

    with balancer(ensemble.clients[leader]) as between:
        store = close_later(await connect(f"zookeeper://{between.host}/numbers?timeout=30")).store
        with ExitStack() as paused:
            for name in others:
                paused.callback(family.go_on, ensemble.processes[name].pid)
                family.pause(ensemble.processes[name].pid)
            lost = await write_through(leader, "/numbers/first")
            second = await write_through(follower, "/numbers/second")
        with pytest.raises(OutcomeUnknown):
            await lost
        assert await second == ["/numbers/second"]
