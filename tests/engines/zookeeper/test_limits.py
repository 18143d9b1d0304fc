"""The engine stays below the sizes that ZooKeeper can read, so that the servers survive the end of any session."""

import asyncio
import secrets
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

import incumbent
from incumbent.engines.api import CellWrite, Claimed
from incumbent.engines.zookeeper import limits, listing, pins
from incumbent.engines.zookeeper.cell_steps import ZooKeeperCellStep
from incumbent.engines.zookeeper.engine import ZooKeeperEngine
from incumbent.engines.zookeeper.session_requests import SessionRequests
from incumbent.engines.zookeeper.store import children
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded, VersionConflict
from incumbent.recipes import Lock
from tests.engines.zookeeper.service import ZooKeeperService, service
from tests.engines.zookeeper.test_engine import engine_at, kazoo_of

pytestmark = pytest.mark.slow

TTL_S = 600.0
HOLDER = "tests.engines.zookeeper.holder"
TRANSACTION_BYTES_MAX = 2 * 0xFFFFF
"""The default of jute.maxbuffer, plus that of jute.maxbuffer.extrasize."""


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ZooKeeperService]:
    with service(tmp_path_factory.mktemp("zookeeper"), 1) as running:
        yield running


@pytest.fixture
async def engine(zookeeper: ZooKeeperService) -> AsyncIterator[ZooKeeperEngine]:
    async with engine_at(zookeeper.url(secrets.token_hex(6), "?timeout=30")) as opened:
        yield opened


@pytest.fixture
def room_for_two(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SESSION_BYTES_MAX", 200)


@pytest.mark.long
async def test_the_nodes_of_a_session_fit_into_one_transaction(engine: ZooKeeperEngine) -> None:
    """Each slash takes three bytes once it is escaped."""
    session = await engine.open_session(TTL_S, "a")
    groups = [f"lock/{number}".ljust(1024, "/") for number in range(700)]
    joins = (engine.join(session, group, "r", b"") for group in groups)
    results: list[Any] = await asyncio.gather(*joins, return_exceptions=True)
    rejected = [result for result in results if isinstance(result, Exception)]
    members = [result for result in results if not isinstance(result, Exception)]
    assert rejected
    assert all(isinstance(error, Overloaded) and "jute.maxbuffer" in str(error) for error in rejected)
    size = sum(4 + len(engine.store.paths.member(member.group, member.id)) for member in members)
    assert 0.9 * TRANSACTION_BYTES_MAX < size < 0.95 * TRANSACTION_BYTES_MAX
    assert sum([len(page) async for page in engine.list_groups()]) == len(members), "a response above 1 MiB"
    assert await engine.end_session(session.ref)


@pytest.mark.usefixtures("room_for_two")
async def test_a_full_session_keeps_working_and_gets_room_by_leaving(engine: ZooKeeperEngine) -> None:
    session = await engine.open_session(TTL_S, "a")
    first, second = [await engine.join(session, f"lock/{name}", "r", b"") for name in "ab"]
    with pytest.raises(Overloaded, match="shorter names"):
        await engine.join(session, "lock/c", "r", b"")
    assert not (await engine.roster("lock/c")).members
    await engine.renew(session)
    assert await engine.join(session, "lock/b", "r", b"") == second
    await engine.leave(first)
    assert isinstance((await engine.stand(session, "lock/c", "r", b""))[1], Claimed)


@pytest.mark.usefixtures("room_for_two")
@pytest.mark.parametrize("error", [OutcomeUnknown, EngineUnavailable])
async def test_a_failed_join_counts_only_if_it_may_have_been_done(
    engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    async def fail(*_: Any) -> None:
        raise error("no response")

    session = await engine.open_session(TTL_S, "a")
    with monkeypatch.context() as patch:
        patch.setattr(SessionRequests, "do", fail)
        patch.setattr(engine.store, "call_timeout_s", 0.0)
        for name in "ab":
            with pytest.raises(error):
                await engine.join(session, f"lock/{name}", "r", b"")
    if error is OutcomeUnknown:
        with pytest.raises(Overloaded):
            await engine.join(session, "lock/c", "r", b"")
        await engine.leave(await engine.join(session, "lock/a", "r", b""))
    await engine.join(session, "lock/c", "r", b"")


@pytest.mark.usefixtures("room_for_two")
async def test_the_caller_of_a_lock_gets_the_error(zookeeper: ZooKeeperService) -> None:
    """Also for a name that it has held before. A retry would wait for the caller's own locks."""
    async with asyncio.timeout(20), incumbent.connect(zookeeper.url("caller"), guardian=False) as cluster:
        async with Lock(cluster, "used").hold():
            pass
        async with Lock(cluster, "a").hold() as first, Lock(cluster, "b").hold():
            for name in ("new", "used"):
                with pytest.raises(Overloaded, match="shorter names"):
                    async with Lock(cluster, name).hold():
                        pass
            assert first.is_valid
        async with Lock(cluster, "new").hold():
            pass


async def test_a_prune_that_does_not_fit_into_a_request_is_rejected(
    engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "REQUEST_BYTES_MAX", 1000)
    name = "c" * 1000
    (cell,) = await engine.write_cells("g", [CellWrite(name, b"", None)], None)
    with pytest.raises(Overloaded, match="deleteall"):
        await engine.prune_group("g", {name: cell.version})
    assert await engine.read_cell("g", name) == cell


async def test_the_largest_write_fits_into_a_request(zookeeper: ZooKeeperService) -> None:
    """The longest paths, and a pin and a large former value for each cell."""
    group, names = "/" * 1024, [str(number).ljust(1024, "/") for number in range(16)]
    async with engine_at(zookeeper.url("r" * 511, "?timeout=30")) as engine:
        cells = await engine.write_cells(group, [CellWrite(name, bytes(40_000), 0) for name in names], None)
        for size in (40_000, 32 * 1024):
            writes = [CellWrite(name, bytes(size), cells[0].version) for name in names]
            cells = await engine.write_cells(group, writes, None)


async def test_pins_are_limited_and_their_room_is_reused(
    zookeeper: ZooKeeperService, engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pins, "PINS_BYTES_MAX", 100)
    put_apart, counts = ZooKeeperCellStep._put_apart, []

    async def count_pins(*asked: Any) -> bool:
        counts.append(sum(len(client.get_children(engine.store.paths.cell("g", name))) for name in "ab"))
        return await put_apart(*asked)

    async def write(version: int) -> int:
        return (await engine.write_cells("g", [CellWrite(n, b"", version) for n in "ab"], None))[0].version

    first = await write(0)
    monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", count_pins)
    with kazoo_of(zookeeper) as client:
        second = await write(first)
        with pytest.raises(VersionConflict):
            await write(first)
        await engine.read_cell("g", "a")  # the server responds to this after the clean-up
        await write(second)
    assert counts == [1, 1]


@pytest.mark.long
@pytest.mark.peak
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("count", "length", "fit"), [(100_000, 0, 20_000), (10_000, 1024, 600)])
async def test_the_servers_survive_a_process_that_is_killed_at_the_limit(
    tmp_path: Path, count: int, length: int, fit: int
) -> None:
    """One of its sessions holds every lock that fits, and the other waits for them."""
    with service(tmp_path, 3) as running:
        url, server = running.url("incumbent"), running.server
        holder = await asyncio.create_subprocess_exec(
            sys.executable, "-m", HOLDER, url, str(count), str(length), stdout=asyncio.subprocess.PIPE
        )
        try:
            assert holder.stdout is not None
            held, awaited = map(int, (await holder.stdout.readline()).split())
        finally:
            holder.kill()
            await holder.wait()
        print(f"{held} held, {awaited} awaited")
        assert fit <= min(held, awaited) <= max(held, awaited) < count
        await take_a_lock(url, "order-0".ljust(length - len("lock/"), "/"))
        assert all(map(server.serves, server.clients))
        server.close()
        with server.running():  # every server reads its log again
            await take_a_lock(url, "after")
        assert not any("Unreasonable length" in log.read_text() for log in tmp_path.glob("*.log"))


async def take_a_lock(url: str, name: str) -> None:
    async with (
        asyncio.timeout(90),
        incumbent.connect(f"{url}?timeout=30", guardian=False) as cluster,
        Lock(cluster, name).hold(),
    ):
        pass


async def test_a_new_value_wakes_the_watchers_of_a_lock_and_leaves_no_node(engine: ZooKeeperEngine) -> None:
    """Every lock that is held for a while records since when."""
    member = await engine.join(await engine.open_session(TTL_S, "a"), "lock/a", "r", b"")
    cursor = (await engine.roster("lock/a")).cursor
    await engine.update(member, b"since")
    async with asyncio.timeout(20), aclosing(engine.watch("lock/a", cursor)) as changes:
        await anext(changes)
    assert [entry.value for entry in (await engine.roster("lock/a")).members] == [b"since"]
    (listed,) = await engine.store.fresh(children(engine.store.paths.groups))
    assert listed[0] == []
