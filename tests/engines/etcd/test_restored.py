"""An etcd that is not what it was: its incarnation was raised, a backup restored, a member lost its disk."""

import asyncio
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.engines.etcd.versions import version_of
from incumbent.errors import (
    IncarnationChanged,
    MemberGone,
    NotFirst,
    ProtocolViolation,
)
from incumbent.ids import split_token
from incumbent.kv.api import Range, Txn
from tests.engines.etcd.engines import (
    NUMBERS,
    engine_on,
    first,
    joined,
    name,
    replace,
    save,
    text,
)
from tests.engines.etcd.service import EtcdService, serving
from tests.servers.etcd import VERSION, VERSIONS

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=VERSIONS)
def service(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdService]:
    with serving(tmp_path_factory.mktemp("etcd"), version=request.param) as running:
        yield running


async def test_a_bump_ends_what_was_before(service: EtcdService) -> None:
    """P31: members and sessions of before lead no more; tokens after it are above all of before."""
    url = service.url(path=f"/bump-{next(NUMBERS)}")
    async with engine_on(url) as engine:
        session, member = await joined(engine, "g")
        claimed = await first(engine, member)
        assert split_token(claimed.token) == (0, member.revision)
        assert await registry.bump(url) == 1
        with pytest.raises(IncarnationChanged):
            await engine.claim(member)
        with pytest.raises(NotFirst):
            await engine.write_cells("g", [CellWrite("c", b"", None)], claimed)
        with pytest.raises(IncarnationChanged):
            await engine.renew(session)
        assert (await engine.roster("g")).token is None
        await engine.leave(member)
        session, member = await joined(engine, "g")
        await engine.renew(session)
        raised = await first(engine, member)
        assert await engine.stand(session, "g", "r", b"") == (member, raised)
        assert split_token(raised.token) == (1, member.revision)
        assert raised.token > claimed.token
        assert (await engine.roster("g")).token == raised.token
        assert await registry.bump(url) == 2
        with pytest.raises(IncarnationChanged):
            await engine.stand(session, "g", "r", b"")


async def test_who_stands_where_the_incarnation_is_unreadable_leaves_nothing(service: EtcdService) -> None:
    async with engine_on(service.url(path=f"/unreadable-{next(NUMBERS)}")) as engine:
        session = await engine.open_session(60.0, f"request {next(NUMBERS)} of many")
        put = {"key": text(engine._layout.incarnation_key), "value": text(b"junk")}
        await engine._gateway.ask("/v3/kv/put", put, timeout_s=5.0)
        with pytest.raises(ProtocolViolation, match="valid incarnation"):
            await engine.stand(session, "g", "r", b"")
        found = await engine._store.read(Txn(then=(Range(*engine._layout.members("g")),)), timeout=5.0)
        assert found.results[0].kvs == ()


@pytest.mark.parametrize("kind", ["empty", "backup", "another"])
async def test_who_was_connected_sees_a_restored_etcd_and_leads_nothing_until_a_bump(
    kind: str, tmp_path: Path
) -> None:
    """P31: it has no memory of its own, so whoever has some must use it. A newcomer gets a low token: that is the sink's."""
    with serving(tmp_path) as service:
        url = service.url()
        async with engine_on(url) as engine:
            session, _ = await joined(engine, "g")
            backup = save(service, tmp_path / "backup") if kind == "backup" else None
            for _ in range(5):
                await joined(engine, name())
            session, member = await joined(engine, "h")
            claimed = await first(engine, member)
            await asyncio.to_thread(replace, service, tmp_path, backup, kind)

            with pytest.raises(IncarnationChanged, match="restored or replaced"):
                await engine.renew(session)
            with pytest.raises(IncarnationChanged):  # also when an earlier request noticed the restore
                await engine.renew(session)
            with pytest.raises((IncarnationChanged, MemberGone)):
                await engine.claim(member)
            with pytest.raises(IncarnationChanged):
                await engine.write_cells("h", [CellWrite("c", b"", None)], claimed)
            if kind == "another":
                with pytest.raises(IncarnationChanged, match="replaced"):
                    await engine.renew(session)
                assert not await engine.end_session(session.ref)
            _, mine = await joined(engine, "other")
            with pytest.raises(IncarnationChanged, match="bump"):
                await engine.claim(mine)

            async with engine_on(url) as newcomer:
                _, theirs = await joined(newcomer, "h")
                assert (await first(newcomer, theirs)).token < claimed.token  # nothing here can know better
                await newcomer.leave(theirs)

            assert await registry.bump(url) == 1
            with pytest.raises(IncarnationChanged):
                await engine.claim(mine)  # it joined before
            await engine.leave(mine)
            session, member = await joined(engine, "h")
            await engine.renew(session)
            assert (await first(engine, member)).token > claimed.token


@pytest.mark.skipif(version_of(VERSION) < (3, 5, 10), reason=f"{VERSION} cannot raise revisions")
async def test_a_restore_with_raised_revisions_is_led_on(tmp_path: Path) -> None:
    """P31: tokens rise by themselves. What stood in the backup and has left since is over, and in nobody's way for long."""
    with serving(tmp_path) as service:
        async with engine_on(service.url()) as engine:
            session, member = await joined(engine, "g")
            backup = save(service, tmp_path / "backup")
            await engine.leave(member)
            _, member = await joined(engine, "g")
            claimed = await first(engine, member)
            await asyncio.to_thread(replace, service, tmp_path, backup, "raised")
            with pytest.raises(IncarnationChanged):
                await engine.renew(session)  # the backup knows it
            with pytest.raises(IncarnationChanged):
                await engine.claim(member)
            await engine.end_session(session.ref)
            _, member = await joined(engine, "g")
            assert (await first(engine, member)).token > claimed.token


async def test_a_member_that_lost_its_disk_is_replaced_under_a_leader(tmp_path: Path) -> None:
    """By the book: removed, added, started empty. No term ends by it."""
    with serving(tmp_path, 3, "--strict-reconfig-check=false") as service:
        server = service.server
        async with engine_on(service.url()) as engine:
            session, member = await joined(engine, "g")
            claimed = await first(engine, member)
            listed = server.ask("m0", "/v3/cluster/member/list")["members"]
            lost = next(each["ID"] for each in listed if each["name"] == "m2")
            server.kill("m2")
            await asyncio.to_thread(server.wait)
            shutil.rmtree(server._directory / "m2")
            server.ask("m0", "/v3/cluster/member/remove", ID=lost)
            host, port = server._peers["m2"]
            server.ask("m0", "/v3/cluster/member/add", peerURLs=[f"http://{host}:{port}"])
            server._options = (*server._options, "--initial-cluster-state", "existing")
            server.start("m2")
            await asyncio.to_thread(server.wait)
            for endpoint in engine._gateway.settings.endpoints:
                engine._gateway._at = engine._gateway.settings.endpoints.index(endpoint)
                await engine.renew(session)
                assert await first(engine, member) == claimed
