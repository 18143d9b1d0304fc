"""A deposed etcd leader can revoke the leases that it knows (etcd issue 15247). Sessions move to new leases to survive that."""

import asyncio
import signal
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from incumbent.engines.api import Member, Session
from incumbent.engines.etcd import leases
from incumbent.engines.etcd.ender import make_ender
from incumbent.engines.etcd.engine import EtcdEngine
from incumbent.engines.etcd.layout import lease_of
from incumbent.engines.etcd.leases import MOVE_KEYS_MAX, MOVES_MAX
from incumbent.errors import EngineUnavailable, OutcomeUnknown, SessionGone
from tests.closing import CloseLater
from tests.engines.etcd.engines import PATIENCE_S, enable_logins, engine_on, first, joined, name, text
from tests.engines.etcd.process import Candidates
from tests.engines.etcd.service import EtcdService, serving
from tests.engines.etcd.test_logins import CHEAP, RIGHTS, add_user
from tests.servers.etcd import VERSIONS, etcd
from tests.servers.stalls import stalled_disk

pytestmark = pytest.mark.slow

STATUS = "/v3/maintenance/status"


@pytest.fixture(scope="module", params=VERSIONS)
def service(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdService]:
    """With etcd's usual election timeout, so that a busy machine causes no election."""
    directory = tmp_path_factory.mktemp("etcd")
    with serving(directory, 3, "--election-timeout", "1000", version=request.param) as running:
        yield running


@pytest.fixture
async def engine(service: EtcdService) -> AsyncIterator[EtcdEngine]:
    async with engine_on(service.url(path="/t")) as opened:
        yield opened


def elect_another(service: EtcdService) -> None:
    server = service.server
    leader = server.wait()
    heir = next(member for member in server.clients if member != leader)
    heir_id = server.ask(heir, STATUS)["header"]["member_id"]
    end = time.monotonic() + PATIENCE_S
    while server.wait() == leader:
        assert time.monotonic() < end
        with suppress(OSError):  # Raft abandons a transfer that takes longer than an election timeout
            server.ask(leader, "/v3/maintenance/transfer-leadership", targetID=heir_id)


async def lease_under(engine: EtcdEngine, member: Member) -> int:
    key = engine._layout.member_key(member.group, member.id)
    told = await engine._gateway.read("/v3/kv/range", {"key": text(key)}, timeout_s=PATIENCE_S)
    return int(told["kvs"][0]["lease"])


async def revoke(engine: EtcdEngine, lease: int) -> None:
    """What the deposed leader does."""
    assert await engine._store.revoke(lease, timeout=PATIENCE_S)


async def settled(engine: EtcdEngine) -> None:
    await asyncio.gather(*engine._leases._tasks)


async def moved(service: EtcdService, engine: EtcdEngine) -> tuple[Session, Member]:
    session, member = await joined(engine, name(), b"value")
    elect_another(service)
    await engine.renew(session)
    await settled(engine)
    assert await lease_under(engine, member) != lease_of(member.id)
    return session, member


@pytest.mark.parametrize("version", VERSIONS)
def test_a_leader_outlasts_a_stalled_disk_of_etcds_leader(version: str, tmp_path: Path) -> None:
    """P58: the stall is longer than the TTL, so the deposed leader considers every lease expired."""
    ttl_s = 8.0
    with etcd(tmp_path, 3, version=version) as server:
        url, deposed = EtcdService(server).url, server.wait()
        deposed_id = server.ask(deposed, STATUS)["header"]["member_id"]
        candidates = Candidates(tmp_path, ttl_s)
        try:
            for turn, candidate in enumerate("ab"):
                candidates.start(candidate, url(turn))
            candidates.until(lambda *_: True)
            with stalled_disk(server.processes[deposed].pid):
                with suppress(OSError):  # a write, which makes it sync its log
                    server.ask(deposed, "/v3/kv/put", key=text(b"k"))
                time.sleep(ttl_s)
                other = next(member for member in server.clients if member != deposed)
                assert server.ask(other, STATUS).get("leader") != deposed_id
                holder = candidates.until_acting_anew()
            time.sleep(2)
            assert candidates.until_acting_anew() == holder
            candidates.judged()
        finally:
            candidates.close()


async def test_sessions_outlast_a_pause_of_etcds_leader(tmp_path: Path) -> None:
    """P58: etcd revokes 16 leases at a time. On new versions the first 16 requests time out, and the rest succeed."""
    ttl_s, count, early, survivors = 5.0, 48, [], set()

    async def keep(engine: EtcdEngine, number: int) -> None:
        confirmed_s = time.monotonic()
        session = await engine.open_session(ttl_s, f"session {number}")
        survivors.add(number)
        while True:
            await asyncio.sleep(0.5)
            sent_s = time.monotonic()
            try:
                await engine.renew(session)
                confirmed_s = sent_s
            except EngineUnavailable:
                pass
            except SessionGone:
                survivors.remove(number)
                if time.monotonic() < confirmed_s + ttl_s:
                    early.append(number)
                return

    with serving(tmp_path, 3) as service:
        deposed = service.server.wait()
        others = (
            f"{host}:{port}" for each, (host, port) in service.server.clients.items() if each != deposed
        )
        async with engine_on(f"etcd://{','.join(others)}") as engine, asyncio.TaskGroup() as tasks:
            keeping = [tasks.create_task(keep(engine, number)) for number in range(count)]
            await asyncio.sleep(1)
            service.server.signal(deposed, signal.SIGSTOP)
            await asyncio.sleep(ttl_s + 1)
            service.server.signal(deposed, signal.SIGCONT)
            await asyncio.sleep(8)  # etcd's timeout is 5 s and two election timeouts
            for task in keeping:
                task.cancel()
    assert not early
    assert survivors


async def test_members_keep_their_places_and_values(
    service: EtcdService, engine: EtcdEngine, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "incumbent")
    session, member = await joined(engine, name(), b"value")
    many = [await engine.join(session, name(), "r", b"") for _ in range(MOVES_MAX * MOVE_KEYS_MAX + 1)]
    claimed = await first(engine, member)
    for _ in range(2):
        known = await lease_under(engine, member)
        elect_another(service)
        await engine.renew(session)
        await revoke(engine, known)
        assert await first(engine, member) == claimed
        assert [entry.value for entry in (await engine.roster(member.group)).members] == [b"value"]
        for each in many:
            await first(engine, each)
    current = await lease_under(engine, member)
    await engine.renew(session)
    assert await lease_under(engine, member) == current
    assert sum(f"keys of session {member.id} to lease" in line for line in caplog.messages) == 2


async def test_a_session_moves_only_after_an_election(service: EtcdService, engine: EtcdEngine) -> None:
    session, member = await joined(engine, name())
    await engine.renew(session)
    assert await lease_under(engine, member) == lease_of(member.id)
    elect_another(service)
    async with engine_on(service.url(path="/t")) as other:  # which doesn't know when the lease was granted
        await other.renew(session)
    assert await lease_under(engine, member) != lease_of(member.id)


async def test_a_move_outlasts_the_renewal_that_began_it(
    service: EtcdService, engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An attempt to renew has a third of the TTL, which may not be enough for thousands of locks."""
    session, member = await joined(engine, name())
    reached, go_on, attached = asyncio.Event(), asyncio.Event(), engine._store.attached

    async def slowly(*arguments, **options):
        reached.set()
        await go_on.wait()
        return await attached(*arguments, **options)

    monkeypatch.setattr(engine._store, "attached", slowly)
    elect_another(service)
    renewing = asyncio.create_task(engine.renew(session))
    await reached.wait()
    renewing.cancel()
    await asyncio.wait([renewing])
    go_on.set()
    await settled(engine)
    assert await lease_under(engine, member) != lease_of(member.id)


async def test_no_later_request_puts_a_member_under_the_old_lease(
    service: EtcdService, engine: EtcdEngine
) -> None:
    session, member = await moved(service, engine)
    old, group = lease_of(member.id), name()
    late = engine._groups.join(old, group, b"", engine._history.revision, old)
    assert not (await engine._store.submit(late, timeout=PATIENCE_S)).succeeded
    async with engine_on(service.url(path="/t")) as other:  # which has not seen the move
        await other.update(member, b"new")
        members = [
            member,
            await other.join(session, group, "r", b""),
            await engine.join(session, name(), "r", b""),
        ]
        await revoke(engine, old)
        for each in members:
            await first(engine, each)
        await other.renew(session)
        assert await lease_under(engine, member) == engine._leases.current(old)


async def test_joins_and_leaves_during_a_move_are_not_lost(service: EtcdService, engine: EtcdEngine) -> None:
    session, member = await joined(engine, name())
    kept, moving = [], True

    async def churn() -> None:
        while moving:
            kept.append(await engine.join(session, name(), "r", b""))
            passing = await engine.join(session, name(), "r", b"")
            await engine.leave(passing)
            assert not (await engine.roster(passing.group)).members

    elect_another(service)
    async with asyncio.TaskGroup() as tasks:
        for _ in range(8):
            tasks.create_task(churn())
        await asyncio.sleep(0.1)
        await engine.renew(session)
        moving = False
    await revoke(engine, lease_of(member.id))
    assert len(kept) >= 8
    for each in kept:
        await first(engine, each)


@pytest.mark.parametrize("then", ["renew", "lose", "end", "die"])
async def test_an_interrupted_move(
    service: EtcdService, engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch, then: str
) -> None:
    """The session's key has moved, and its member has not."""
    session, member = await moved(service, engine)
    old = await lease_under(engine, member)
    elect_another(service)

    async def lost(*_: object, **__: object) -> None:
        raise OutcomeUnknown("no response")

    with monkeypatch.context() as patch:
        patch.setattr(engine._store, "attached", lost)
        with pytest.raises(EngineUnavailable, match="still moving"):
            await engine.renew(session)
    assert await lease_under(engine, member) == old
    if then == "renew":
        await engine.renew(session)
        await revoke(engine, old)
        await first(engine, member)
    elif then == "lose":
        await revoke(engine, old)
        with pytest.raises(SessionGone):
            await engine.renew(session)
    elif then == "die":
        ender = make_ender()
        try:
            assert await ender.end(session.ref)
        finally:
            await ender.close()
        assert not (await engine.roster(member.group)).members
    else:
        assert await engine.end_session(session.ref)
        assert not (await engine.roster(member.group)).members


@pytest.mark.parametrize("by", ["itself", "another client", "the guardian"])
@pytest.mark.parametrize("revoked", [False, True])
async def test_a_moved_session_can_be_ended(
    service: EtcdService, engine: EtcdEngine, by: str, close_later: CloseLater, *, revoked: bool
) -> None:
    session, member = await moved(service, engine)
    both = lease_of(member.id), await lease_under(engine, member)
    if revoked:
        await revoke(engine, both[0])
    ender = close_later(make_ender())
    async with engine_on(service.url(path="/t")) as other:
        end = {"itself": engine.end_session, "another client": other.end_session, "the guardian": ender.end}[
            by
        ]
        assert await end(session.ref)
        assert not await end(session.ref)
    await ender.close()
    assert not (await engine.roster(member.group)).members
    assert [await engine._store.revoke(lease, timeout=PATIENCE_S) for lease in both] == [False, False]
    with pytest.raises(SessionGone):
        await engine.renew(session)
    assert both[0] not in engine._leases._leases


async def test_a_moved_member_can_be_removed(service: EtcdService, engine: EtcdEngine) -> None:
    _, member = await moved(service, engine)
    await revoke(engine, lease_of(member.id))
    async with engine_on(service.url(path="/t")) as other:
        assert await other.remove(member.group, member.id, member.revision)
    assert not (await engine.roster(member.group)).members


async def test_a_delayed_join_stays_void_after_a_move(service: EtcdService, engine: EtcdEngine) -> None:
    _, member = await moved(service, engine)
    old, current = lease_of(member.id), await lease_under(engine, member)
    late = engine._groups.join(old, member.group, b"", member.revision - 1, current)
    await engine.leave(member)
    await revoke(engine, old)
    assert not (await engine._store.submit(late, timeout=PATIENCE_S)).succeeded


@pytest.mark.parametrize("version", VERSIONS)
async def test_the_least_permissions_are_enough_to_move(version: str, tmp_path: Path) -> None:
    with serving(tmp_path, 1, *CHEAP, version=version) as service:
        add_user(service, "least", RIGHTS)
        enable_logins(service, "hush")
        async with engine_on(service.url(path="/t?timeout=30").replace("//", "//least:hush@")) as engine:
            session, member = await joined(engine, "e")
            service.server.kill("m0")
            service.server.start("m0")
            await engine.renew(session)  # waits for the restart
            await revoke(engine, lease_of(member.id))
            await first(engine, member)
            assert await engine.end_session(session.ref)
            assert not (await engine.roster("e")).members


async def test_a_deposed_leaders_list_of_keys_ends_no_move(
    service: EtcdService, engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    session, member = await joined(engine, name())
    before, read = engine._history.term, engine._gateway.read
    elect_another(service)

    async def stale(path, *arguments, **options):
        told = await read(path, *arguments, **options)
        if path.endswith("timetolive"):
            told.update(keys=[], header={**told["header"], "raft_term": str(before)})
        return told

    with monkeypatch.context() as patch:
        patch.setattr(engine._gateway, "read", stale)
        with pytest.raises(EngineUnavailable, match="out of date"):
            await engine.renew(session)
    await engine.renew(session)
    assert await lease_under(engine, member) != lease_of(member.id)


async def test_forgotten_sessions_are_looked_up(
    service: EtcdService, engine: EtcdEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leases, "SESSIONS_MAX", 2)
    session, member = await moved(service, engine)
    current = await lease_under(engine, member)
    for _ in range(3):
        await joined(engine, name())
    assert len(engine._leases._leases) == 2
    await engine.renew(session)
    assert engine._leases.current(lease_of(member.id)) == current
