"""Settings of a ZooKeeper under which it refuses what others allow: logins that are demanded, quotas, local sessions."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl

from incumbent.engines import registry
from incumbent.engines.api import CellWrite, Claimed, Engine, ListingEngine, Waiting
from incumbent.engines.zookeeper import connect
from incumbent.engines.zookeeper.cell_steps import ZooKeeperCellStep
from incumbent.engines.zookeeper.ender import make_ender
from incumbent.errors import NotAllowed, Overloaded, Unsupported, VersionConflict
from tests.closing import CloseLater
from tests.engines.zookeeper.service import ZooKeeperService, service

pytestmark = pytest.mark.slow

TTL_S = 30.0
LOGIN = "app:secret"


@pytest.fixture(scope="module")
def strict(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ZooKeeperService]:
    options = ("enforce.auth.enabled=true", "enforce.auth.schemes=digest", "enforceQuota=true")
    with service(tmp_path_factory.mktemp("strict"), 1, *options) as running:
        yield running


@asynccontextmanager
async def engine_at(strict: ZooKeeperService, path: str) -> AsyncIterator[Engine]:
    engine = await connect(strict.url(path).replace("//", f"//{LOGIN}@"))
    try:
        yield engine
    finally:
        await engine.close()


async def members_of(engine: Engine, group: str) -> int:
    return len((await engine.roster(group)).members)


async def test_a_session_ends_where_a_login_is_demanded(
    strict: ZooKeeperService, close_later: CloseLater
) -> None:
    """P39: at once, by its holder and by the guardian, and not after its TTL."""
    async with engine_at(strict, "ends") as engine:
        for by in ("engine", "ender"):
            session = await engine.open_session(TTL_S, secrets.token_hex(16))
            await engine.join(session, "e", "r", b"")
            ender = close_later(make_ender())
            async with asyncio.timeout(10):
                if by == "ender":
                    await ender.prepare(session.ref)
                end = engine.end_session if by == "engine" else ender.end
                assert await end(session.ref) is True
                assert await members_of(engine, "e") == 0
                assert await end(session.ref) is False
            await ender.close()


async def test_the_login_stays_out_of_zookeepers_nodes(strict: ZooKeeperService) -> None:
    client = KazooClient(strict.server.hosts, auth_data=[("digest", LOGIN)])
    client.start()
    try:
        async with engine_at(strict, "stored") as engine:
            session = await engine.open_session(TTL_S, secrets.token_hex(16))
            await engine.renew(session)
            (node,) = client.get_children("/stored/.incumbent/sessions")
            stored, _ = client.get(f"/stored/.incumbent/sessions/{node}")
            assert b"secret" in session.ref
            assert b"secret" not in stored
            await engine.end_session(session.ref)
    finally:
        client.stop()
        client.close()


async def test_a_login_that_is_missing_is_told(strict: ZooKeeperService) -> None:
    with pytest.raises(NotAllowed, match="enforce.auth.enabled"):
        await connect(strict.url("login"))


async def test_who_leads_can_go_when_a_quota_is_used_up(strict: ZooKeeperService) -> None:
    """P39: leaving, renewing and ending cost no space; whatever does is refused with the reason, and leaves nothing."""
    async with engine_at(strict, "quota") as engine:
        sessions = [await engine.open_session(TTL_S, secrets.token_hex(16)) for _ in range(3)]
        first, second = [await engine.join(session, "e", "r", b"value") for session in sessions[:2]]
        assert isinstance(await engine.claim(second), Waiting)
        (old,) = await engine.write_cells("e", [CellWrite("old", b"1", 0)], None)
        client = KazooClient(strict.server.hosts, auth_data=[("digest", LOGIN)])
        client.start()
        quota = "/zookeeper/quota/quota"
        client.create(
            f"{quota}/zookeeper_limits", b"count=1,bytes=1=;byteHardLimit=1;countHardLimit=1", makepath=True
        )
        client.create(f"{quota}/zookeeper_stats", b"count=9,bytes=999")
        client.stop()
        client.close()

        with pytest.raises(Overloaded, match="quota"):
            await engine.stand(sessions[2], "e", "r", b"")
        with pytest.raises(Overloaded, match="quota"):
            await engine.write_cells("e", [CellWrite("c", b"new", None)], None)
        with pytest.raises(Overloaded, match="quota"):
            await engine.open_session(TTL_S, secrets.token_hex(16))
        await engine.write_cells("e", [CellWrite("old", b"2", old.version)], None)  # it needs no more space
        assert await members_of(engine, "e") == 2
        for session in sessions:
            await engine.renew(session)
        await engine.leave(first)
        assert isinstance(await engine.claim(second), Claimed)
        assert await engine.end_session(sessions[1].ref)
        assert await members_of(engine, "e") == 0
        await engine.end_session(sessions[0].ref)
        await engine.end_session(sessions[2].ref)


@pytest.mark.parametrize("forbidden_by", ["quota", "acl"])
async def test_a_conditional_write_without_a_pin_notices_a_prune(
    strict: ZooKeeperService, monkeypatch: pytest.MonkeyPatch, forbidden_by: str
) -> None:
    """The cell is pruned and rewritten between the write's read and its transaction, so its counter is the same again."""
    root, put_apart = secrets.token_hex(6), ZooKeeperCellStep._put_apart
    cell, quota = f"/{root}/.incumbent/groups/g/c", f"/zookeeper/quota/{root}"

    async def replace_first(*asked: Any) -> bool:
        monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", put_apart)
        assert client.get_children(cell) == []
        client.delete(quota, recursive=True)
        assert isinstance(engine, ListingEngine)
        assert await engine.prune_group("g", {"c": old.version})
        await engine.write_cells("g", [CellWrite("c", b"new", 0)], None)
        return await put_apart(*asked)

    client = KazooClient(strict.server.hosts, auth_data=[("digest", LOGIN)])
    client.start()
    try:
        async with engine_at(strict, root) as engine:
            (old,) = await engine.write_cells("g", [CellWrite("c", b"old", 0)], None)
            if forbidden_by == "acl":
                client.set_acls(cell, [make_acl("auth", "", read=True, write=True)])
            else:
                limits = b"count=1,bytes=-1=;byteHardLimit=-1;countHardLimit=1"
                client.create(f"{quota}/zookeeper_limits", limits, makepath=True)
                client.create(f"{quota}/zookeeper_stats", b"count=9,bytes=999")
            monkeypatch.setattr(ZooKeeperCellStep, "_put_apart", replace_first)
            with pytest.raises(VersionConflict):
                await engine.write_cells("g", [CellWrite("c", b"late", old.version)], None)
            assert (await engine.read_cell("g", "c")).value == b"new"
    finally:
        client.stop()
        client.close()


async def test_local_sessions_are_refused_with_the_setting_that_mends_it(
    tmp_path: Path, close_later: CloseLater
) -> None:
    """P2: nobody can stand in one, so a campaign would wait for ever."""
    with service(tmp_path, 3, "localSessionsEnabled=true") as running:
        engine = close_later(await connect(running.url("local")))
        with pytest.raises(Unsupported, match="localSessionsUpgradingEnabled=true"):
            await engine.open_session(TTL_S, secrets.token_hex(16))
        await engine.close()
        found = await registry.examine(running.url("local"))
        assert "local-sessions" in {finding.code for finding in found.findings}


@pytest.mark.parametrize("may_delete", [False, True])
async def test_the_doctor_checks_the_permission_to_delete(
    strict: ZooKeeperService, *, may_delete: bool
) -> None:
    path = secrets.token_hex(6)
    client = KazooClient(strict.server.hosts, auth_data=[("digest", LOGIN)])
    client.start()
    try:
        client.create(f"/{path}", acl=[make_acl("auth", "", create=True, read=True, delete=may_delete)])
        found = await registry.examine(strict.url(path).replace("//", f"//{LOGIN}@"))
        assert client.get(f"/{path}")[1].cversion == 0
    finally:
        client.stop()
        client.close()
    reports = [finding.words for finding in found.findings if finding.code == "cannot-delete"]
    assert [f"/{path}" in words for words in reports] == ([] if may_delete else [True])
