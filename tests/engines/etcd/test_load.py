"""Many names, calls and watches on a real etcd."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, aclosing
from typing import Any

import pytest

from incumbent.engines.api import CellWrite, Waiting
from incumbent.engines.etcd import gateway, listing, shared_watch, watches
from incumbent.engines.etcd.engine import EtcdEngine
from incumbent.engines.etcd.gateway import CALLS_MAX, CONNECTIONS_MAX
from incumbent.engines.etcd.layout import lease_of
from incumbent.engines.etcd.marks import MARKS_PER_CALL
from incumbent.errors import WatchLost
from tests.engines.etcd.engines import engine_on, joined, name, text
from tests.engines.etcd.service import EtcdService, serving
from tests.servers.etcd import VERSIONS

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=VERSIONS)
def service(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdService]:
    with serving(tmp_path_factory.mktemp("etcd"), version=request.param) as running:
        yield running


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gateway, "ATTEMPT_S", 30.0)
    monkeypatch.setattr(gateway, "ATTEMPT_S_MAX", 30.0)
    monkeypatch.setattr(watches, "PULSE_TIMEOUT_S", 30.0)


@pytest.fixture
async def engine(service: EtcdService) -> AsyncIterator[EtcdEngine]:
    async with engine_on(service.url(path=f"/{name()}?timeout=30")) as opened:
        yield opened


async def stored_keys(engine: EtcdEngine) -> list[bytes]:
    keys, _ = await engine._store.keys(engine._layout.everything, 0, timeout=30)
    return keys


async def listed(engine: EtcdEngine) -> dict[str, tuple[str, ...]]:
    return {group.name: group.cells async for page in engine.list_groups() for group in page}


async def test_a_live_session_stores_few_marks(engine: EtcdEngine) -> None:
    session = await engine.open_session(600, name())

    async def cycle() -> None:
        member, _ = await engine.stand(session, name(), "r", b"")
        await engine.leave(member)

    for _ in range(3 * MARKS_PER_CALL):
        await cycle()
    assert len(await stored_keys(engine)) <= MARKS_PER_CALL + 2
    await asyncio.gather(*(cycle() for _ in range(2 * CALLS_MAX)))
    await cycle()
    assert len(await stored_keys(engine)) <= MARKS_PER_CALL + 2
    await engine.end_session(session.ref)
    assert await stored_keys(engine) == []
    assert engine._marks._counts == {}


async def test_a_delayed_join_stays_void_after_its_mark_was_replaced(engine: EtcdEngine) -> None:
    """P2: no process would claim for that member."""
    session, member = await joined(engine, "g")
    lease = lease_of(member.id)
    assert lease is not None
    late = engine._groups.join(lease, "g", b"", member.revision - 1, lease)
    await engine.leave(member)
    for _ in range(MARKS_PER_CALL):
        await engine.leave(await engine.join(session, name(), "r", b""))
    assert engine._layout.left_key(lease, "g") not in await stored_keys(engine)
    assert not (await engine._store.submit(late, timeout=30)).succeeded
    assert (await engine.join(session, "g", "r", b"")).revision > member.revision


async def test_the_marks_of_another_process_are_never_replaced(engine: EtcdEngine) -> None:
    """It may run an earlier release, whose joins check only the mark of their own group."""
    async with engine_on(f"etcd://{engine._gateway.settings}{engine._layout.root}") as operator:
        session = await engine.open_session(600, name())
        for _ in range(2 * MARKS_PER_CALL):
            member = await engine.join(session, name(), "r", b"")
            assert await operator.remove(member.group, member.id, member.revision)
    assert len(await stored_keys(engine)) == 2 * MARKS_PER_CALL + 1


async def test_a_renewal_passes_calls_that_wait(engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch) -> None:
    session = await engine.open_session(600, name())
    client = engine._gateway._clients[engine._gateway.endpoint]
    request, respond, held = client.request, asyncio.Event(), asyncio.Semaphore(0)

    async def slow_for_the_burst(*asked: Any, timeout: float) -> Any:
        if text(engine._layout.cell_key("burst", "c")).encode() in asked[-1]:
            held.release()
            await respond.wait()
        return await request(*asked, timeout=timeout)

    monkeypatch.setattr(client, "request", slow_for_the_burst)
    burst = asyncio.gather(*(engine.read_cell("burst", "c") for _ in range(2 * CONNECTIONS_MAX)))
    for _ in range(CALLS_MAX):
        await held.acquire()
    await engine.renew(session)
    assert held.locked()
    respond.set()
    assert {cell.version for cell in await burst} == {0}


async def test_further_watches_share_a_stream(engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "OWN_STREAMS_MAX", 0)
    monkeypatch.setattr(shared_watch, "RECENT_MAX", 3)
    _, leader = await joined(engine, "queue")
    _, second = await joined(engine, "queue")
    waiting = await engine.claim(second)
    assert isinstance(waiting, Waiting)
    cursor = (await engine.roster("queue")).cursor
    async with AsyncExitStack() as stack:

        def wake(group: str, after: object) -> asyncio.Future[None]:
            watch = engine.watch(group, after)
            stack.push_async_callback(watch.aclose)  # type: ignore[attr-defined]
            return asyncio.ensure_future(anext(watch))

        turn, quiet = wake("queue", waiting.cursor), wake("quiet", cursor)
        of_member, of_cell = wake("member", cursor), wake("cell", cursor)
        await engine.update(leader, b"still first")
        await joined(engine, "member")
        await engine.write_cells("cell", [CellWrite("c", b"", None)], None)
        await asyncio.gather(of_member, of_cell)
        await wake("member", cursor)  # starts after the change was delivered
        assert not turn.done()
        await engine.leave(leader)
        await turn
        assert b"member" not in b"".join(engine._watches._shared._recent)  # type: ignore[union-attr]
        await wake("member", cursor)  # and after it was forgotten
        assert not quiet.done()
        assert engine._watches._stream_count == 1
        await engine.close()
        with pytest.raises(WatchLost, match="closed"):
            await quiet


async def test_a_watch_that_is_still_connecting_ends_with_the_engine(engine: EtcdEngine) -> None:
    """P38: nothing else would ever end it."""
    async with aclosing(engine.watch("g", (await engine.roster("g")).cursor)) as watch:  # type: ignore[type-var]
        wake = asyncio.ensure_future(anext(watch))
        await asyncio.sleep(0)
        await engine.close()
        with pytest.raises(WatchLost):
            await asyncio.wait_for(wake, 30)


async def test_a_listing_joins_pages_and_skips_other_keys(
    engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "KEYS_PER_PAGE", 2)
    for key in (b"settings", b"users/17", b"nested/app/494e0123456789ab", b"\xfe/494e0123456789ab"):
        put = {"key": text(engine._layout.root.encode() + key)}
        await engine._gateway.ask("/v3/kv/put", put, timeout_s=30)
    for group in ("a", "b"):
        await engine.write_cells(group, [CellWrite(cell, b"", None) for cell in "xyz"], None)
    for group in ("b", "c", "c", "c"):
        await joined(engine, group)
    assert await listed(engine) == {"a": ("x", "y", "z"), "b": ("x", "y", "z"), "c": ()}


async def test_plain_names_are_listed_and_pruned_above_other_groups(service: EtcdService) -> None:
    async with engine_on(service.url(path=f"/{name()}?names=plain&timeout=30")) as engine:
        await joined(engine, "jobs/eu")
        await engine.write_cells("jobs", [CellWrite("c", b"", None)], None)
        assert await listed(engine) == {"jobs": ("c",), "jobs/eu": ()}
        assert await engine.prune_group("jobs", {"c": 1})
        assert await listed(engine) == {"jobs/eu": ()}


async def test_a_join_during_a_prune_keeps_the_cells(
    engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    await engine.write_cells("g", [CellWrite("c", b"", None)], None)
    read = engine._store.read

    async def read_then_join(*asked: Any, timeout: float) -> Any:
        found = await read(*asked, timeout=timeout)
        monkeypatch.setattr(engine._store, "read", read)
        await joined(engine, "g")
        return found

    monkeypatch.setattr(engine._store, "read", read_then_join)
    assert not await engine.prune_group("g", {"c": 1})
    assert (await engine.read_cell("g", "c")).version == 1
