"""The local engine with many names, calls and watches."""

import asyncio
import sqlite3
import threading
from contextlib import AsyncExitStack, aclosing, closing

import pytest

from incumbent.engines.api import CellWrite
from incumbent.engines.local.directory import DATABASE
from incumbent.engines.local.engine import FEW_WATCHES, QUEUED_MAX, LocalEngine
from incumbent.engines.local.store import LocalStore
from incumbent.engines.local.wakeups import WakeupSocket
from tests.releases import workloads
from tests.releases.processes import worker
from tests.releases.trees import PREVIOUS, released_env


@pytest.fixture
async def engine(tmp_path, monkeypatch):
    monkeypatch.setattr("incumbent.engines.local.engine.LOOK_EVERY_S", 3600.0)
    monkeypatch.setattr("incumbent.engines.local.store.RECENT_GROUPS_MAX", 8)
    opened = await LocalEngine.open(tmp_path / "engine")
    yield opened
    await opened.close()


def query(tmp_path, sql):
    with closing(sqlite3.connect(tmp_path / "engine" / DATABASE)) as connection:
        return connection.execute(sql).fetchone()[0]


async def use_names(engine, session, count):
    for number in range(count):
        await engine.leave(await engine.join(session, f"order-{number}", "r", b""))


async def test_released_names_leave_a_bounded_number_of_rows(engine, tmp_path):
    await use_names(engine, await engine.open_session(600, "s"), 24)
    assert query(tmp_path, "SELECT count(*) FROM changed") < 8


async def test_watches_wake_for_a_change_whose_row_was_deleted(engine):
    session, cursor = await engine.open_session(600, "s"), (await engine.roster("order-0")).cursor
    async with aclosing(engine.watch_groups()) as groups, aclosing(engine.watch("order-0", cursor)) as one:
        assert await anext(groups) is None
        await use_names(engine, session, 10)
        assert await anext(groups) is None
        await anext(one)


async def test_listing_omits_expired_members_and_writes_nothing(engine, tmp_path):
    await engine.join(await engine.open_session(600, "s"), "g", "r", b"")
    await engine._call(lambda store: store._connection.execute("UPDATE session SET ends_ns = 0").close())
    assert [page async for page in engine.list_groups()] == []
    assert query(tmp_path, "SELECT count(*) FROM member") == 1
    assert await engine.prune_group("g", {})


@pytest.mark.slow
async def test_a_burst_completes_and_a_renewal_overtakes_it(engine, monkeypatch):
    session = await engine.open_session(600, "s")
    done, gate = [], threading.Event()
    monkeypatch.setattr(LocalStore, "read_cell", lambda *_: (gate.wait(), done.append("read")))
    monkeypatch.setattr(LocalStore, "renew", lambda *_: done.append("renew"))
    calls = asyncio.gather(*(engine.read_cell("g", "c") for _ in range(2000)), engine.renew(session))
    await asyncio.sleep(0)
    gate.set()
    await calls
    assert (len(done), done.index("renew")) == (2001, QUEUED_MAX)


@pytest.mark.linux
async def test_many_watches_share_one_query_and_one_descriptor(engine, monkeypatch):
    session, count = await engine.open_session(600, "s"), FEW_WATCHES + 2
    for number in range(count):
        await engine.join(session, f"g{number}", "r", b"")
    cursor, looks = (await engine.roster("g0")).cursor, []
    engine._found_until = cursor
    peek, drain = LocalStore.peek, WakeupSocket.drain
    monkeypatch.setattr(LocalStore, "peek", lambda store, group: (peek(store, group), looks.append(group))[0])
    # As if the datagrams that name the groups had been dropped.
    monkeypatch.setattr(WakeupSocket, "drain", lambda socket: drain(socket) and {})
    async with AsyncExitStack() as stack:
        watches = [
            await stack.enter_async_context(aclosing(engine.watch(f"g{n}", cursor))) for n in range(count)
        ]
        waits = [asyncio.ensure_future(anext(watch)) for watch in watches]
        while len(looks) < count:
            await engine.roster("g0")
        await engine.roster("g0")
        assert len(engine._watchers._pidfds) <= 1
        for number, wait in enumerate(waits[:2]):
            await engine.write_cells(f"g{number}", [CellWrite("c", b"", None)], None)
            await wait
        assert len(looks) == count
        await engine.end_session(session.ref)
        await asyncio.gather(*waits)
    assert (engine._watchers.count, engine._watchers._pidfds) == (0, {})


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(240)
async def test_tokens_rise_across_releases_and_pruning(engine, tmp_path):
    url, tokens = f"local://{tmp_path / 'engine'}", []
    async with worker(released_env(PREVIOUS)) as old:
        for _ in range(2):
            tokens.append(await old(workloads.lead_once, url, "old"))
            ((group,),) = [page async for page in engine.list_groups()]
            cells = {name: (await engine.read_cell(group.name, name)).version for name in group.cells}
            assert await engine.prune_group(group.name, cells)
            assert [page async for page in engine.list_groups()] == []
            tokens.append(await workloads.lead_once(url, "new"))
    assert tokens == sorted(set(tokens))
