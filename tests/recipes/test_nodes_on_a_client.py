"""The data systems run on a `Client`, through a second connection on the application's event loop."""

import asyncio
from contextlib import AsyncExitStack, aclosing
from functools import partial

import pytest
import trustme

import incumbent
from incumbent.contrib.pytest import election_engine  # noqa: F401
from incumbent.engines import registry
from incumbent.errors import EngineUnavailable, InvalidInput, LeadershipLost, NotOwner, Unsupported
from incumbent.recipes import (
    CacheRing,
    PartitionLogs,
    Partitions,
    Ring,
    ShardedClient,
    ShardedStandby,
    Standby,
    StandbyClient,
)
from incumbent.recipes.blocking import LeaderValue
from incumbent.recipes.cache_ring.slots import SLOTS
from incumbent.recipes.partition_logs import PartitionClient
from tests.releases.processes import WAIT_S, background, free_address, until
from tests.releases.systems import Text
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]


class Appender:
    def __init__(self, led):
        self.led = led

    async def answer(self, request):
        await self.led.append([request])
        return request


async def first(items):
    async with aclosing(items), asyncio.timeout(WAIT_S):
        return await anext(items)


async def stay_in(block):
    async with block:
        await asyncio.Event().wait()


def ring(client, directory):
    node = Ring(client, "a", node="a")

    async def works():
        assert (await first(node.views())).owner(b"key") == "a"

    return node.serve, works


def cache(client, directory):
    node = CacheRing(client, "a", node="a")

    async def works():
        await until(lambda: node.epoch_of(0) is not None)
        assert (await first(node.views())).version

    return lambda: stay_in(node.join()), works


def partitions(client, directory):
    node = Partitions(client, "a", node="a", partitions=1, replicas=1, minimum=1)

    async def works():
        async with aclosing(node.changes()) as changes, asyncio.timeout(WAIT_S):
            while not (change := await anext(changes)).leads:
                pass
        node.check(0, change.epoch)
        assert "a" in (await first(node.tables())).nodes

    return lambda: stay_in(node.join()), works


def logs(client, directory):
    listen = free_address()
    node = PartitionLogs(
        client, "a", node="a", listen=listen, directory=directory, partitions=1, replicas=1, minimum=1
    )

    async def works():
        await until(lambda: not node.status().problem)
        async with PartitionClient("a", [listen]) as sender:
            assert await sender.ask(0, b"record") == b"record"

    return partial(node.serve, Appender), works


def standby(client, directory):
    listen = free_address()
    node = Standby(client, "a", node="a", listen=listen, directory=directory, machine=Text(), minimum=1)

    async def works():
        await until(lambda: not node.status().problem)
        async with StandbyClient("a", [listen]) as sender:
            (text,) = await sender.send(b"x")
        assert text.endswith(b"x")

    return node.serve, works


def sharded(client, directory):
    listen = free_address()
    node = ShardedStandby(
        client, "a", node="a", nodes=["a"], listen=listen, directory=directory, machine=Text, minimum=1
    )

    async def works():
        await until(lambda: not node.status().problem)
        async with ShardedClient("a", [listen]) as sender:
            (text,) = await sender.send("key", b"x")
        assert text.endswith(b"x")

    return node.serve, works


DURABLE = [cache, partitions, logs, standby, sharded]
every_system = pytest.mark.parametrize("system", [ring, *DURABLE])


@pytest.fixture
def client(tmp_path):
    client = incumbent.Client(tmp_path / "engine")
    yield client
    client.close()


@pytest.fixture
def engines(monkeypatch):
    """Counts the engines that are open. Set `error` to make connecting fail."""

    class Engines:
        open = 0
        failures = 0
        error = None

    async def connect(*arguments, **options):
        if Engines.error is not None:
            Engines.failures += 1
            raise Engines.error
        engine = await real(*arguments, **options)
        Engines.open += 1
        close = engine.close

        async def counted_close():
            await close()
            Engines.open -= 1

        monkeypatch.setattr(engine, "close", counted_close)
        return engine

    real = registry.connect
    monkeypatch.setattr(registry, "connect", connect)
    return Engines


async def run_until_it_works(serve, works):
    async with background(serve()):
        await works()


@every_system
def test_a_node_is_created_without_connecting_and_serves_again_on_any_loop(
    system, client, engines, tmp_path, caplog
):
    serve, works = system(client, tmp_path / "data")
    assert engines.open == 0

    async def main():
        for _ in range(2):
            await run_until_it_works(serve, works)
            assert engines.open == 1, "only the client's own"

    asyncio.run(main())
    asyncio.run(main())
    assert [record.message for record in caplog.records if record.levelname == "ERROR"] == []


def test_the_end_of_the_event_loop_gives_up_the_term(client):
    async def main(name):
        leads = asyncio.Event()

        async def work(term):
            leads.set()
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.05)

        tasks.append(asyncio.create_task(Ring(client, name, node="a").serve(work)))
        await leads.wait()

    tasks = []
    for name in map(str, range(20)):  # the loop cancels its tasks in any order
        asyncio.run(main(name))
        assert client.election(name).leader() is None


def test_views_that_are_still_open_end_quietly_with_the_event_loop(client, caplog):
    node = Ring(client, "a", node="a")
    views = node.views()

    async def main():
        async with background(node.serve()):
            await anext(views)

    asyncio.run(main())
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []


async def test_a_reader_on_another_event_loop_does_not_disturb_the_node(client, tmp_path):
    node = CacheRing(client, "a", node="a")
    async with AsyncExitStack() as other:
        other_client = await other.enter_async_context(incumbent.Client(tmp_path / "engine"))
        await other.enter_async_context(CacheRing(other_client, "a", node="b").join())
        async with node.join():
            assert (await asyncio.to_thread(asyncio.run, first(node.views()))).version
            await other.aclose()
            await until(lambda: all(node.epoch_of(slot) is not None for slot in range(SLOTS)))


async def test_all_nodes_of_an_event_loop_share_one_connection(client, engines):
    rings = [Ring(client, f"ring-{number}", node="a") for number in range(5)]
    async with AsyncExitStack() as others:
        async with background(rings[0].serve()):
            for each in rings[1:]:
                await others.enter_async_context(background(each.serve()))
            for each in rings:
                await first(each.views())
            assert engines.open == 2
        assert (await client.election("ring-1").leader_async()).candidate == "a", "it outlasts the first node"
    assert engines.open == 1


async def test_a_node_has_the_ttl_of_its_client(tmp_path):
    remaining = asyncio.Queue()

    async def work(term):
        remaining.put_nowait(term.remaining())

    async with (
        incumbent.Client(tmp_path, ttl=600) as client,
        background(Ring(client, "a", node="a").serve(work)),
    ):
        assert 300 < await remaining.get() <= 600


@pytest.mark.parametrize("has_connected", [False, True])
@pytest.mark.parametrize("system", [ring, standby])
async def test_a_node_waits_for_an_engine_that_is_down(system, has_connected, client, engines, tmp_path):
    if has_connected:
        await client.elections_async()
    engines.error = EngineUnavailable("refused")
    serve, works = system(client, tmp_path / "data")
    async with background(serve()):
        await until(lambda: engines.failures >= 2)
        engines.error = None
        await works()


async def test_a_permanent_error_of_the_second_connection_is_raised(client, engines):
    await client.elections_async()
    engines.error = InvalidInput("url", "is wrong", "correct it")
    with pytest.raises(InvalidInput, match="is wrong"):
        await Ring(client, "a", node="a").serve()


async def test_closing_the_client_ends_a_node_that_waits_to_connect(client, engines):
    await client.elections_async()
    engines.error = EngineUnavailable("refused")
    serving = asyncio.create_task(Ring(client, "a", node="a").serve())
    await until(lambda: engines.failures)
    await client.close_async()
    with pytest.raises(EngineUnavailable, match="closed"):
        await serving


@pytest.mark.parametrize("blocks", [False, True], ids=["close_async", "close"])
@pytest.mark.parametrize("system", [ring, logs, standby, sharded])
async def test_closing_the_client_ends_a_node(system, blocks, client, engines, tmp_path):
    serve, works = system(client, tmp_path / "data")
    serving = asyncio.create_task(serve())
    await works()
    if blocks:
        client.close()
    else:
        await client.close_async()
        assert engines.open == 0
    with pytest.raises((EngineUnavailable, LeadershipLost)):
        await asyncio.wait_for(serving, WAIT_S)
    assert engines.open == 0
    with pytest.raises(EngineUnavailable, match="closed"):
        await serve()


async def test_a_cache_node_serves_no_key_once_its_client_is_closed(client):
    node = CacheRing(client, "a", node="a")
    async with node.join():
        await until(lambda: node.epoch_of(0) is not None)
        await client.close_async()
        with pytest.raises(NotOwner):
            node.serve(b"key")


@pytest.mark.parametrize("system", DURABLE)
async def test_an_engine_that_can_lose_writes_is_rejected_at_the_start(system, tmp_path):
    with redis(tmp_path) as server:
        async with incumbent.Client(server.url().partition("?")[0], guardian=False) as client:
            serve, _ = system(client, tmp_path / "data")
            with pytest.raises(Unsupported, match="accept=advisory"):
                await serve()


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_node_runs_on_the_voter_that_its_client_embeds(has_tls, tmp_path):
    url = f"cluster://{tmp_path}/voter?cluster=app&node=a&peers=a@{free_address()}"
    if has_tls:
        authority = trustme.CA()
        authority.cert_pem.write_to_path(tmp_path / "ca")
        authority.issue_cert("a.app.incumbent").private_key_and_cert_chain_pem.write_to_path(tmp_path / "pem")
        url += f"&tls_ca={tmp_path}/ca&tls_certificate={tmp_path}/pem&tls_key={tmp_path}/pem"
    async with incumbent.Client(url, guardian=False) as client, client.lock("a") as term:
        await run_until_it_works(*standby(client, tmp_path / "data"))
        assert term.is_valid


@pytest.mark.linux
async def test_a_node_saves_its_session_beside_the_resume_file_of_its_client(tmp_path):
    async with incumbent.Client(tmp_path / "engine", resume=tmp_path / "resume") as client, client.lock("a"):
        serve, works = ring(client, tmp_path)
        async with background(serve()):
            await works()
            assert (tmp_path / "resume.data").read_bytes() != (tmp_path / "resume").read_bytes()


async def test_a_node_uses_the_engine_of_the_pytest_fixture(election_engine, client, tmp_path):  # noqa: F811
    election_engine.redirect(client)
    await run_until_it_works(*ring(client, tmp_path))
    assert not (tmp_path / "engine").exists()


async def test_the_coordinator_of_a_ring_sets_a_value_through_the_client(client):
    config = LeaderValue(client, "a", "config")

    async def publish(term):
        await asyncio.to_thread(config.set, term, "value")

    async with background(Ring(client, "a", node="a").serve(publish)):
        assert await until(partial(asyncio.to_thread, config.get)) == b"value"


async def test_an_engine_object_is_rejected(tmp_path):
    engine = await registry.connect(f"local://{tmp_path}")
    try:
        async with incumbent.blocking.connect(engine=engine) as cluster:
            with pytest.raises(InvalidInput, match="engine object"):
                await Ring(cluster, "a", node="a").serve()
    finally:
        await engine.close()


@every_system
def test_a_url_in_place_of_the_client_is_rejected(system, tmp_path):
    with pytest.raises(InvalidInput, match="^cluster: "):
        system("local:///tmp/engine", tmp_path)
