"""How watches of an etcd wake, and how they end."""

import asyncio
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, suppress
from pathlib import Path

import pytest

from incumbent.engines.api import CellWrite, Waiting
from incumbent.engines.etcd import members, watches
from incumbent.engines.etcd.engine import EtcdEngine
from incumbent.errors import (
    EngineUnavailable,
    WatchLost,
)
from tests.engines.etcd.engines import (
    PATIENCE_S,
    engine_on,
    first,
    joined,
    name,
)
from tests.engines.etcd.service import EtcdService, serving
from tests.servers.etcd import VERSIONS

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=VERSIONS)
def service(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdService]:
    with serving(tmp_path_factory.mktemp("etcd"), version=request.param) as running:
        yield running


@pytest.fixture
async def engine(service: EtcdService) -> AsyncIterator[EtcdEngine]:
    async with engine_on(service.url(path="/t")) as opened:
        yield opened


async def test_a_watch_from_before_a_compaction_is_lost(service: EtcdService, engine: EtcdEngine) -> None:
    """P36: read again, and watch from there."""
    group = name()
    roster = await engine.roster(group)
    for _ in range(3):
        await engine.write_cells(group, [CellWrite("c", b"", None)], None)
    now = (await engine.roster(group)).cursor
    service.server.ask("m0", "/v3/kv/compaction", revision=str(now))
    with pytest.raises(WatchLost, match="compacted"):
        async with asyncio.timeout(PATIENCE_S):
            await anext(engine.watch(group, roster.cursor))
    await joined(engine, group)
    async with asyncio.timeout(PATIENCE_S):
        await anext(engine.watch(group, now))


async def test_a_wake_up_that_a_compaction_swallows_is_made_good(
    service: EtcdService, engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some versions lose a deletion from a watch that begins at a compaction: the claim says by when to ask again."""
    monkeypatch.setattr(members, "LOOK_AGAIN_S", 0.2)
    group = name()
    _, leader = await joined(engine, group)
    _, member = await joined(engine, group)
    answer = await engine.claim(member)
    assert isinstance(answer, Waiting)
    await engine.leave(leader)
    revision = (await engine.roster(group)).cursor
    service.server.ask("m0", "/v3/kv/compaction", revision=str(revision), physical=True)
    with suppress(TimeoutError):
        async with asyncio.timeout(answer.retry_after), aclosing(engine.watch(group, answer.cursor)) as watch:  # type: ignore[type-var]
            await anext(watch)
    await first(engine, member)


async def test_a_watch_without_a_quorum_ends_in_time(tmp_path: Path) -> None:
    """P38: two of three members are gone; the one that is watched answers, and has nothing to say."""
    with serving(tmp_path, 3) as service:
        (watched, address), *others = service.server.clients.items()
        async with engine_on(f"etcd://{address[0]}:{address[1]}?timeout=1") as engine:
            roster = await engine.roster("g")
            watch = asyncio.ensure_future(anext(engine.watch("g", roster.cursor)))
            await asyncio.sleep(0.2)
            for other, _ in others:
                service.server.kill(other)
            with pytest.raises(WatchLost):
                async with asyncio.timeout(watches.PULSE_S + watches.PULSE_TIMEOUT_S + 2.0):
                    await watch
            with pytest.raises(EngineUnavailable):
                await engine.roster("g")
        assert watched in service.server.processes


async def test_a_watch_of_a_member_that_is_stopped_ends_in_time(tmp_path: Path) -> None:
    """P38: its sockets stay open, and nothing ever comes."""
    with serving(tmp_path) as service:
        async with engine_on(service.url(path="/?timeout=1")) as engine:
            roster = await engine.roster("g")
            watch = asyncio.ensure_future(anext(engine.watch("g", roster.cursor)))
            await asyncio.sleep(0.2)
            service.server.signal("m0", signal.SIGSTOP)
            with pytest.raises(WatchLost, match="unavailable"):
                async with asyncio.timeout(watches.PULSE_S + watches.PULSE_TIMEOUT_S + 2.0):
                    await watch
            with pytest.raises(WatchLost):
                await anext(engine.watch("g", roster.cursor))
            service.server.signal("m0", signal.SIGCONT)
            assert await engine.roster("g") == roster


async def test_watches_have_a_bound(engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "STREAMS_MAX", 2)
    cursor = (await engine.roster("g")).cursor
    opened = [asyncio.ensure_future(anext(engine.watch("g", cursor))) for _ in range(2)]
    await asyncio.sleep(0.1)
    with pytest.raises(WatchLost, match="limit"):
        await anext(engine.watch("g", cursor))
    for watch in opened:
        watch.cancel()
    await asyncio.gather(*opened, return_exceptions=True)
    await joined(engine, "g")
    await anext(engine.watch("g", cursor))
