"""Many names, calls and watches on a real ZooKeeper, and listing next to other users."""

import asyncio
import secrets
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import ACL, Id, Permissions, make_digest_acl, make_digest_acl_credential

import incumbent
from incumbent.engines.api import CellWrite, Claimed, Session
from incumbent.engines.zookeeper import connect, idle_groups, kazoo_connection, session_requests, wire
from incumbent.engines.zookeeper.cell_steps import ZooKeeperCellStep
from incumbent.engines.zookeeper.engine import ZooKeeperEngine
from incumbent.engines.zookeeper.session_connection import SessionConnection
from incumbent.engines.zookeeper.store import CALLS_MAX, ZooKeeperStore
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, OutcomeUnknown, VersionConflict
from tests.engines.zookeeper.service import PATIENT, ZooKeeperService
from tests.engines.zookeeper.test_engine import engine_at, kazoo_of
from tests.servers.zookeeper import JVM, ZooKeeper

pytestmark = pytest.mark.slow

TTL_S = 600.0
OPTIONS = "?timeout=30"


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ZooKeeperService]:
    jvm = (*JVM, "-Dznode.container.checkIntervalMs=100")
    with ZooKeeper(tmp_path_factory.mktemp("zookeeper"), 1, *PATIENT, jvm=jvm).running() as server:
        yield ZooKeeperService(server)


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_requests, "HOST_TIMEOUT_MAX_S", 30.0)
    monkeypatch.setattr(kazoo_connection, "SESSION_S", 60.0)


@pytest.fixture
def path() -> str:
    return secrets.token_hex(6)


@pytest.fixture
async def engine(zookeeper: ZooKeeperService, path: str) -> AsyncIterator[ZooKeeperEngine]:
    async with engine_at(zookeeper.url(path, OPTIONS)) as opened:
        yield opened


@pytest.fixture
def client(zookeeper: ZooKeeperService) -> Iterator[KazooClient]:
    with kazoo_of(zookeeper) as started:
        yield started


async def cycle(engine: ZooKeeperEngine, session: Session, group: str) -> int:
    member, answer = await engine.stand(session, group, "r", b"")
    assert isinstance(answer, Claimed)
    await engine.leave(member)
    return answer.token


async def listed(engine: ZooKeeperEngine) -> dict[str, tuple[str, ...]]:
    return {group.name: group.cells async for page in engine.list_groups() for group in page}


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.02)


async def test_the_server_removes_the_node_of_a_lock_but_not_of_an_election(
    engine: ZooKeeperEngine, client: KazooClient, path: str
) -> None:
    session, dying = await engine.open_session(TTL_S, "a"), await engine.open_session(TTL_S, "b")
    await cycle(engine, session, "election")
    tokens = []
    for _ in range(2):
        tokens.append(await cycle(engine, session, "lock/released"))
        await engine.join(dying, "lock/abandoned", "r", b"")
        await until(lambda: not client.exists(f"/{path}/lock%2Freleased"))
    assert tokens[0] < tokens[1]
    await engine.end_session(dying.ref)
    await until(lambda: set(client.get_children(f"/{path}")) == {".incumbent", "election"})
    assert client.get_children(f"/{path}/.incumbent/groups") == []


async def test_a_session_deletes_the_nodes_that_it_no_longer_uses(
    engine: ZooKeeperEngine, client: KazooClient, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """These nodes are persistent, like those of earlier releases, so the server doesn't remove them."""
    monkeypatch.setattr(idle_groups, "IDLE_MAX", 2)
    session, other = await engine.open_session(TTL_S, "a"), await engine.open_session(TTL_S, "b")
    for number in range(8):
        client.create(f"/{path}/lock%2F{number}")
        await cycle(engine, session, f"lock/{number}")
        if number == 0:
            await engine.join(other, "lock/0", "r", b"")
    assert set(await listed(engine)) == {"lock/0", "lock/6", "lock/7"}


async def test_a_renewal_passes_calls_that_wait(
    engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(session_requests, "BATCH_MAX", 4)
    session = await engine.open_session(TTL_S, "a")
    ask, first_sent, batches = SessionConnection.ask, asyncio.Event(), list[int]()
    loop, renewing = asyncio.get_running_loop(), threading.Event()

    def recorded(connection: SessionConnection, *requests: wire.Request) -> Awaitable[Any]:
        batches.append(requests[0].kind)
        if requests[0].kind != wire.EXISTS:  # part of attaching
            loop.call_soon_threadsafe(first_sent.set)  # a long session has its own thread
            assert renewing.wait(30)
        return ask(connection, *requests)

    monkeypatch.setattr(SessionConnection, "ask", recorded)
    burst = asyncio.gather(*(cycle(engine, session, f"lock/{number}") for number in range(16)))
    await first_sent.wait()
    before = len(batches)
    loop.call_soon(renewing.set)
    await engine.renew(session)
    await burst
    assert batches[before : before + 2] == [wire.EXISTS, wire.SET_DATA]


async def test_more_calls_than_kazoo_takes_at_once_complete(
    engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kazoo_connection, "REQUESTS_MAX", 2 * CALLS_MAX)
    cells = await asyncio.gather(*(engine.read_cell("g", "c") for _ in range(4 * CALLS_MAX)))
    assert {cell.version for cell in cells} == {0}


async def test_watches_that_never_fire_do_not_accumulate(
    zookeeper: ZooKeeperService, engine: ZooKeeperEngine, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kazoo_connection, "STALE_WATCHES_MAX", 4)
    session = await engine.open_session(TTL_S, "a")
    for group in (f"lock/{number}" for number in range(12)):
        cursor = (await engine.roster(group)).cursor
        member = await engine.join(session, group, "r", b"")
        async with aclosing(engine.watch(group, cursor)) as watch:  # type: ignore[type-var]
            await anext(watch)
        assert isinstance(await engine.claim(member), Claimed)
    assert len(engine.store.kazoo._callbacks) <= 4
    await until(lambda: zookeeper.server.ask("m0", "wchp").count(f"/{path}/") <= 4)


async def test_nodes_of_other_applications_are_not_listed(
    engine: ZooKeeperEngine, client: KazooClient, path: str
) -> None:
    client.create(f"/{path}/settings", b"text")
    client.create(f"/{path}/empty")
    client.create(f"/{path}/services/web", makepath=True)
    client.create(f"/{path}/hidden", acl=[make_digest_acl("other", "secret", all=True)])
    client.create(f"/{path}/.incumbent/groups/hidden", acl=[make_digest_acl("other", "secret", all=True)])
    with client.Lock(f"/{path}/theirs"):
        assert await listed(engine) == {"theirs": ()}
    for name in ("settings", "services"):
        assert not await engine.prune_group(name, {})
        assert client.exists(f"/{path}/{name}")


@pytest.mark.parametrize("was_joined", [False, True])
async def test_a_join_during_a_prune_keeps_the_cells(
    engine: ZooKeeperEngine,
    client: KazooClient,
    path: str,
    monkeypatch: pytest.MonkeyPatch,
    *,
    was_joined: bool,
) -> None:
    session = await engine.open_session(TTL_S, "a")
    if was_joined:
        await cycle(engine, session, "g")
    (cell,) = await engine.write_cells("g", [CellWrite("large", bytes(100_000), None)], None)
    write = ZooKeeperStore.write

    async def join_then_write(*asked: Any, **options: Any) -> Any:
        monkeypatch.setattr(ZooKeeperStore, "write", write)
        await engine.join(session, "g", "r", b"")
        return await write(*asked, **options)

    monkeypatch.setattr(ZooKeeperStore, "write", join_then_write)
    assert not await engine.prune_group("g", {"large": cell.version})
    assert await engine.read_cell("g", "large") == cell
    await engine.end_session(session.ref)
    assert await engine.prune_group("g", {"large": cell.version})
    assert client.get_children(f"/{path}") == [".incumbent"]
    assert client.get_children(f"/{path}/.incumbent/groups") == []


@pytest.mark.parametrize("call", ["prune", "remove", "leave"])
async def test_a_lost_response_before_an_outage_is_an_unknown_outcome(
    engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    member = await engine.join(await engine.open_session(TTL_S, "a"), "g", "r", b"")
    (cell,) = await engine.write_cells("unused", [CellWrite("c", b"", None)], None)
    calls: dict[str, Callable[[], Awaitable[object]]] = {
        "prune": lambda: engine.prune_group("unused", {"c": cell.version}),
        "remove": lambda: engine.remove("g", member.id, member.revision),
        "leave": lambda: engine.leave(member),
    }
    owner, method = (session_requests.SessionRequests, "do") if call == "leave" else (ZooKeeperStore, "write")
    send = getattr(owner, method)

    async def unavailable(*_: Any, **__: Any) -> None:
        raise EngineUnavailable("no server")

    async def send_and_lose_the_response(*asked: Any, **options: Any) -> None:
        await send(*asked, **options)
        patch.setattr(ZooKeeperStore, "fresh", unavailable)
        raise OutcomeUnknown("no response")

    with monkeypatch.context() as patch:
        patch.setattr(owner, method, send_and_lose_the_response)
        with pytest.raises(OutcomeUnknown):
            await calls[call]()
    assert ("unused" in await listed(engine)) == (call != "prune")
    assert bool((await engine.roster("g")).members) == (call == "prune")


async def test_a_large_write_survives_a_concurrent_prune(
    engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    (old,) = await engine.write_cells("g", [CellWrite("c", b"old", None)], None)
    put_apart = ZooKeeperCellStep._put_apart

    async def prune_first(*asked: Any) -> bool:
        monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", put_apart)
        assert await engine.prune_group("g", {"c": old.version})
        return await put_apart(*asked)

    monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", prune_first)
    (new,) = await engine.write_cells("g", [CellWrite("c", bytes(100_000), None)], None)
    assert await engine.read_cell("g", "c") == new


@pytest.mark.parametrize("value", [b"late", bytes(100_000)], ids=["small", "large"])
async def test_a_conditional_write_fails_if_the_cell_was_pruned_and_rewritten_since_its_read(
    engine: ZooKeeperEngine, monkeypatch: pytest.MonkeyPatch, value: bytes
) -> None:
    """The new node's own counter equals the old one's."""
    (old,) = await engine.write_cells("g", [CellWrite("c", b"old", 0)], None)
    put_apart = ZooKeeperCellStep._put_apart

    async def replace_first(*asked: Any) -> bool:
        monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", put_apart)
        assert await engine.prune_group("g", {"c": old.version})
        await engine.write_cells("g", [CellWrite("c", b"new", 0)], None)
        return await put_apart(*asked)

    monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", replace_first)
    with pytest.raises(VersionConflict):
        await engine.write_cells("g", [CellWrite("c", value, old.version)], None)
    assert (await engine.read_cell("g", "c")).value == b"new"


async def test_conditional_writes_leave_no_nodes_behind(
    engine: ZooKeeperEngine, client: KazooClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cancel(*_: Any) -> bool:
        raise asyncio.CancelledError

    (first,) = await engine.write_cells("g", [CellWrite("c", b"1", 0)], None)
    (second,) = await engine.write_cells("g", [CellWrite("c", b"2", first.version)], None)
    with pytest.raises(VersionConflict):
        await engine.write_cells("g", [CellWrite("c", b"3", first.version)], None)
    monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", cancel)
    with pytest.raises(asyncio.CancelledError):
        await engine.write_cells("g", [CellWrite("c", b"4", second.version)], None)
    assert await engine.read_cell("g", "c") == second  # the server handles this after the clean-up
    cell = engine.store.paths.cell("g", "c")
    client.sync(cell)
    assert client.get_children(cell) == []


async def test_the_right_to_create_is_enough_for_locks_and_listing(
    zookeeper: ZooKeeperService, client: KazooClient, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(idle_groups, "IDLE_MAX", 1)
    app = Id("digest", make_digest_acl_credential("app", "secret"))
    client.create(f"/{path}", acl=[ACL(Permissions.CREATE, app)])
    async with engine_at(zookeeper.url(path, OPTIONS).replace("//", "//app:secret@")) as engine:
        session = await engine.open_session(TTL_S, "a")
        for number in range(3):
            await cycle(engine, session, f"lock/{number}")
        (cell,) = await engine.write_cells("g", [CellWrite("c", b"", None)], None)
        assert await listed(engine) == {"g": ("c",)}
        with pytest.raises(NotAllowed, match="delete"):
            await engine.prune_group("g", {"c": cell.version})


@pytest.mark.long
async def test_a_leader_keeps_its_term_while_the_password_is_changed(
    zookeeper: ZooKeeperService, client: KazooClient, path: str, tmp_path: Path
) -> None:
    """The three steps of the manual. Each lasts for longer than the TTL."""
    ttl_s, file = 3.0, tmp_path / "password"

    def allow(node: str, *passwords: str) -> None:
        for child in client.get_children(node):
            allow(f"{node}/{child}", *passwords)
        client.set_acls(node, [make_digest_acl("app", password, all=True) for password in passwords])

    file.write_text("first\n")
    client.add_auth("digest", "app:first")
    url = zookeeper.url(path, f"?password_file={file}").replace("//", "//app@")
    async with (
        incumbent.connect(url, ttl=ttl_s, guardian=False) as cluster,
        cluster.election("e").campaign() as term,
    ):
        for step in (
            lambda: allow(f"/{path}", "first", "second"),
            lambda: file.write_text("second\n"),
            lambda: allow(f"/{path}", "second"),
            lambda: None,
        ):
            await asyncio.sleep(1.2 * ttl_s)
            assert term.is_valid
            await asyncio.to_thread(step)


async def test_a_changed_password_file_is_used_at_once(
    zookeeper: ZooKeeperService, client: KazooClient, path: str, tmp_path: Path
) -> None:
    def allow(node: str, password: str) -> None:
        for child in client.get_children(node):
            allow(f"{node}/{child}", password)
        client.set_acls(node, [make_digest_acl("app", password, all=True)])

    file = tmp_path / "password"
    url = zookeeper.url(path, f"{OPTIONS}&password_file={file}").replace("//", "//app@")
    with pytest.raises(InvalidInput, match="password_file"):
        await connect(url)
    file.write_text("first\n")
    client.add_auth("digest", "app:first")
    async with engine_at(url) as engine:
        session = await engine.open_session(TTL_S, "a")
        member = await engine.join(session, "g", "r", b"")
        allow(f"/{path}", "second")
        for call in (engine.renew(session), engine.roster("g")):
            with pytest.raises(NotAllowed):
                await call
        file.write_text("second\n")
        assert isinstance(await engine.claim(member), Claimed)
        await engine.renew(session)
        assert len((await engine.roster("g")).members) == 1
        assert await engine.end_session(session.ref)
