"""On etcd, ZooKeeper and the built-in cluster, a waiter's mark is a key or node of its own, and a release wakes one waiter."""

import asyncio
import secrets
from contextlib import AsyncExitStack, aclosing
from unittest.mock import AsyncMock, patch

import pytest

from incumbent.engines import registry
from incumbent.engines.api import Claimed, SucceedingEngine
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.engines.cluster.layout import group_range, member_key
from incumbent.engines.etcd import wire as etcd_wire
from incumbent.engines.etcd.engine import EtcdEngine
from incumbent.engines.zookeeper import wire
from incumbent.engines.zookeeper.session_requests import SessionRequests
from incumbent.errors import MemberGone, OutcomeUnknown
from incumbent.kv.api import DeleteRange, Range, Txn
from incumbent.net.http import HttpConnection
from tests.engines.etcd import engines as on_etcd
from tests.engines.etcd.service import serving
from tests.engines.etcd.test_logins import CHEAP, RIGHTS, add_user
from tests.engines.etcd.test_moves import elect_another
from tests.engines.memory_client import Fault, MemoryCluster
from tests.engines.zookeeper.service import service
from tests.engines.zookeeper.test_restored import back_up, go_back

ENGINES = ["cluster", *(pytest.param(name, marks=pytest.mark.slow) for name in ("etcd", "zookeeper"))]


def only(engine):
    return pytest.mark.parametrize("server", [engine], indirect=True)


class Clients:
    """They all use the group `g`, below a path of their own. Without a URL, the cluster is in memory."""

    def __init__(self, url, stack):
        self.url, self._stack, self.memory = url, stack, MemoryCluster()

    async def connect(self):
        engine = await registry.connect(self.url) if self.url else self.memory.engine()
        self._stack.push_async_callback(engine.close)
        return engine

    async def stand(self, engine, session=None):
        session = session or await engine.open_session(600.0, secrets.token_hex(16))
        return session, *await engine.stand(session, "g", secrets.token_hex(16), b"v")

    async def first_with_mark(self, engine):
        (_, holder, _), (session, waiter, _) = await self.stand(engine), await self.stand(engine)
        await engine.leave(holder)
        assert await is_skippable(engine)
        return session, waiter


@pytest.fixture(scope="module", params=ENGINES)
def server(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("server")
    if request.param == "cluster":
        yield lambda: None
    elif request.param == "etcd":
        with serving(directory) as running:
            yield lambda: running.url(path=f"/{secrets.token_hex(4)}")
    else:
        with service(directory, 1, "maxClientCnxns=0") as running:
            yield lambda: running.url(secrets.token_hex(4))


@pytest.fixture
async def stack():
    async with AsyncExitStack() as made:
        yield made


@pytest.fixture
def clients(server, stack):
    return Clients(server(), stack)


async def is_skippable(engine):
    return (await engine.roster("g")).members[0].is_skippable


async def skip(engine, member):
    return await engine.skip("g", member.id, member.revision)


async def stored_marks(engine, sessions):
    if isinstance(engine, ClusterEngine):
        return sum(
            b"\0l\0w" in kv.key for kv in (await engine._read(Range(*group_range("g")))).results[0].kvs
        )
    if isinstance(engine, EtcdEngine):
        return len((await engine._read(Txn(then=(Range(*engine._layout.cells("g")),)))).results[0].kvs)
    (names,) = await engine.store.fresh(lambda client: client.get_children_async(engine.store.paths.sessions))
    return len(names) - sessions


def count_requests(engine, session):
    """Return a function that gives the round trips since this call, without those that only keep a watch alive."""
    if isinstance(engine, ClusterEngine):
        senders = [(engine._link, "submit"), (engine._link, "read")]
    elif isinstance(engine, EtcdEngine):
        senders = [(engine._store, "submit"), (engine._store, "read")]
    else:
        senders = [
            (engine._sessions.requests_of(engine._reference(session.ref)), "do"),
            (engine.store.kazoo, "ask"),
        ]
    mocks = [AsyncMock(wraps=getattr(*sender)) for sender in senders]
    for sender, mock in zip(senders, mocks, strict=True):
        setattr(*sender, mock)
    return lambda: tuple(mock.call_count for mock in mocks)


@pytest.mark.parametrize("length", [8, 32])
async def test_a_turn_needs_the_same_requests_in_a_queue_of_any_length(clients, length, monkeypatch):
    for module in ("transactions.waiters", "zookeeper.watches"):
        monkeypatch.setattr(f"incumbent.engines.{module}.SECOND_S", 600)

    async def take_turn(engine, member, cursor):
        async with aclosing(engine.watch("g", cursor)) as watch:
            await anext(watch)
        claim = engine.succeed if isinstance(engine, SucceedingEngine) else engine.claim
        assert isinstance(await claim(member), Claimed)
        await engine.leave(member)

    engine, turns, counts = await clients.connect(), [], []
    front = [(await clients.stand(engine))[1] for _ in range(2)]
    for _ in range(length - 2):
        waiter = await clients.connect()
        session = await waiter.open_session(600.0, secrets.token_hex(16))
        counts.append(count_requests(waiter, session))
        _, member, answer = await clients.stand(waiter, session)
        turns.append(asyncio.create_task(take_turn(waiter, member, answer.cursor)))
    for member in front:
        await engine.leave(member)
    await asyncio.wait_for(asyncio.gather(*turns), 60)
    # Writes and reads. On ZooKeeper: round trips of the session, and the one that sets the watches.
    expected = {ClusterEngine: (4, 0), EtcdEngine: (3, 0)}.get(type(engine), (5, 1))
    assert {count() for count in counts} == {expected}
    assert await stored_marks(engine, length) == 0


async def test_one_watch_wakes_a_member_when_it_is_second_and_when_it_is_first(clients):
    engine = await clients.connect()
    (_, holder, _), (_, front, _), (_, _, answer) = [await clients.stand(engine) for _ in range(3)]
    async with asyncio.timeout(60), aclosing(engine.watch("g", answer.cursor)) as wakes:
        for member in (holder, front):
            await engine.leave(member)
            await anext(wakes)


async def test_a_holder_that_never_waited_sends_nothing_for_marks(clients):
    engine = await clients.connect()
    session, member, _ = await clients.stand(engine)
    await engine.leave(member)
    count = count_requests(engine, session)
    _, member, _ = await clients.stand(engine, session)
    await engine.claim(member)
    await engine.leave(member)
    assert count() == ((2, 1) if isinstance(engine, ClusterEngine | EtcdEngine) else (3, 0))


async def test_a_waiter_keeps_its_mark_through_claims_and_updates(clients):
    engine = await clients.connect()
    (_, holder, _), (_, front, _), (_, waiter, answer) = [await clients.stand(engine) for _ in range(3)]
    await engine.leave(front)
    async with aclosing(engine.watch("g", answer.cursor)) as watch:
        await anext(watch)
    if isinstance(engine, SucceedingEngine):
        assert await engine.succeed(waiter) is None
    assert (await engine.claim(waiter)).behind == holder.id
    await engine.update(waiter, b"new")
    await engine.leave(holder)
    assert await skip(engine, waiter)
    assert await stored_marks(engine, 3) == 0


@pytest.mark.parametrize("way", ["claim", "stand", "succeed"])
async def test_a_claim_through_another_engine_removes_the_mark(clients, way):
    engine, other = await clients.connect(), await clients.connect()
    session, waiter = await clients.first_with_mark(engine)
    await other.renew(session)
    if way == "stand":
        _, _, answer = await clients.stand(other, session)
    else:
        answer = await getattr(other, way, other.claim)(waiter)
    assert isinstance(answer, Claimed)
    assert not await skip(engine, waiter)


async def test_a_member_that_exists_gets_no_mark_from_a_later_stand(clients):
    engine = await clients.connect()
    _, holder, _ = await clients.stand(engine)
    session = await engine.open_session(600.0, secrets.token_hex(16))
    member = await engine.join(session, "g", "r", b"")
    _, again, answer = await clients.stand(engine, session)
    assert (again, answer.behind) == (member, holder.id)
    await engine.leave(holder)
    assert not await skip(engine, member)


@pytest.mark.parametrize("way", ["leave", "remove"])
async def test_a_waiter_that_goes_leaves_no_mark(clients, way):
    engine, operator = await clients.connect(), await clients.connect()
    _, waiter = await clients.first_with_mark(engine)
    assert await stored_marks(engine, 2) == 1
    await (engine.leave(waiter) if way == "leave" else operator.remove("g", waiter.id, waiter.revision))
    assert await stored_marks(engine, 2) == 0


@only("cluster")
async def test_a_member_whose_predecessor_left_during_its_join_is_not_skipped(clients):
    engine, other = await clients.connect(), await clients.connect()
    _, holder, _ = await clients.stand(other)
    session, submit = await engine.open_session(600.0, "waiter"), engine._link.submit

    async def submit_and_leave(command, *, timeout):
        result = await submit(command, timeout=timeout)
        await other.leave(holder)
        return result

    engine._link.submit = submit_and_leave
    _, member, answer = await clients.stand(engine, session)
    assert isinstance(answer, Claimed)
    assert not await skip(other, member)


@only("cluster")
async def test_a_mark_that_was_left_behind_applies_to_no_later_member(clients):
    engine = await clients.connect()
    session, waiter = await clients.first_with_mark(engine)
    await engine._apply(DeleteRange(member_key("g", waiter.id)))  # as an earlier release removes it
    _, member, answer = await clients.stand(engine, session)
    assert isinstance(answer, Claimed)
    assert not await skip(engine, member)


@only("cluster")
async def test_a_late_copy_of_a_join_does_not_mark_a_holder(clients):
    engine = await clients.connect()
    _, holder, _ = await clients.stand(engine)
    session = await engine.open_session(600.0, "waiter")
    engine._link.submitted.clear()
    _, waiter, _ = await clients.stand(engine, session)
    copies = list(engine._link.submitted)
    await engine.leave(holder)
    await engine.claim(waiter)
    for copy in copies:
        await engine._link.submit(copy, timeout=5.0)
    assert not await skip(engine, waiter)


@only("cluster")
async def test_a_skip_whose_response_was_lost_has_an_unknown_outcome(clients):
    engine = await clients.connect()
    _, waiter = await clients.first_with_mark(engine)
    engine._link.faults.append(Fault.ANSWER_LOST)
    with pytest.raises(OutcomeUnknown):
        await skip(engine, waiter)


@pytest.mark.slow
@only("zookeeper")
async def test_a_late_request_for_a_mark_does_not_mark_a_holder(clients, monkeypatch):
    engine, sent, create = await clients.connect(), [], wire.create_beside
    monkeypatch.setattr(wire, "create_beside", lambda *a, **k: sent.append(create(*a, **k)) or sent[-1])
    _, waiter = await clients.first_with_mark(engine)
    await engine.claim(waiter)
    await engine._members._requests_of(waiter).do(*sent)
    assert not await skip(engine, waiter)


@pytest.mark.slow
@only("zookeeper")
async def test_a_skip_between_the_list_and_the_removal_of_the_mark_fails_the_claim(clients, monkeypatch):
    engine, do = await clients.connect(), SessionRequests.do
    _, waiter = await clients.first_with_mark(engine)

    async def skip_first(self, *requests, **options):
        if requests[0].kind == wire.DELETE:
            assert await skip(engine, waiter)
        return await do(self, *requests, **options)

    monkeypatch.setattr(SessionRequests, "do", skip_first)
    with pytest.raises(MemberGone):
        await engine.claim(waiter)


@pytest.mark.slow
@pytest.mark.parametrize("server", ["etcd", "zookeeper"], indirect=True)
async def test_a_large_session_stores_no_further_marks(clients, monkeypatch):
    monkeypatch.setattr("incumbent.engines.etcd.budget.MARKED_MEMBERS_MAX", 0)
    monkeypatch.setattr("incumbent.engines.zookeeper.limits.MARKED_BYTES_MAX", 0)
    engine = await clients.connect()
    for _ in range(2):
        await clients.stand(engine)
    assert await stored_marks(engine, 2) == 0


@pytest.mark.slow
@only("etcd")
async def test_with_plain_names_a_member_is_unmarked_although_a_nested_group_is_older(clients):
    clients.url += "?names=plain"
    engine = await clients.connect()
    await on_etcd.joined(engine, "g/nested")
    _, waiter = await clients.first_with_mark(engine)
    assert isinstance(await engine.claim(waiter), Claimed)
    assert not await skip(engine, waiter)


@pytest.mark.slow
@only("etcd")
async def test_on_etcd_a_waiter_does_not_depend_on_watches_that_have_to_catch_up(clients, monkeypatch):
    """Here they never do. The second member is also woken if anything has changed before its watch began."""
    watch = etcd_wire.watch
    monkeypatch.setattr(etcd_wire, "watch", lambda ranges, _, **more: watch(ranges, 1 << 40, **more))
    engine = await clients.connect()
    (_, holder, _), (_, _, answer) = await clients.stand(engine), await clients.stand(engine)
    await engine.update(holder, b"new")
    async with (
        asyncio.timeout(8),
        aclosing(engine.watch("g", answer.cursor)) as wakes,
    ):  # before a replacement
        await anext(wakes)
        await engine.leave(holder)
        await anext(wakes)


@pytest.mark.slow
@only("etcd")
async def test_on_etcd_every_watch_of_a_stream_starts_although_its_request_arrives_late(clients, monkeypatch):
    """Go's HTTP server discards what the gateway hasn't read when the first response is ready."""
    send = HttpConnection.send

    async def send_slowly(connection, method, host, target, headers, body):
        if target != "/v3/watch":
            return await send(connection, method, host, target, headers, body)
        with patch.object(connection._writer, "write") as write:
            await send(connection, method, host, target, headers, body)
        request = write.call_args.args[0]
        for start in range(0, len(request), 10):
            connection._writer.write(request[start : start + 10])
            await asyncio.sleep(0.01)
        return None

    monkeypatch.setattr(HttpConnection, "send", send_slowly)
    engine = await clients.connect()
    await clients.stand(engine)
    _, waiter, answer = await clients.stand(engine)
    await engine.leave(waiter)  # its own key is in the second request
    async with asyncio.timeout(8), aclosing(engine.watch("g", answer.cursor)) as wakes:
        await anext(wakes)


@pytest.mark.slow
async def test_on_etcd_the_documented_permissions_cover_marks(tmp_path, stack):
    with serving(tmp_path, 1, *CHEAP) as running:
        add_user(running, "least", [(kind, prefix.replace("/e/", "/g/")) for kind, prefix in RIGHTS])
        on_etcd.enable_logins(running, "hush")
        clients = Clients(running.url(path="/t").replace("etcd://", "etcd://least:hush@"), stack)
        engine = await clients.connect()
        assert await skip(engine, (await clients.first_with_mark(engine))[1])


@pytest.mark.slow
async def test_on_etcd_a_mark_moves_to_a_new_lease_with_its_member(tmp_path, stack):
    with serving(tmp_path, 3, "--election-timeout", "1000") as running:
        clients = Clients(running.url(), stack)
        engine = await clients.connect()
        session, waiter = await clients.first_with_mark(engine)
        await asyncio.to_thread(elect_another, running)
        await engine.renew(session)
        assert engine._leases.current(int(waiter.id, 16)) != int(waiter.id, 16)
        assert await skip(await clients.connect(), waiter)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["etcd", pytest.param("zookeeper", marks=pytest.mark.long)])
async def test_a_mark_that_a_restore_brought_back_does_not_count(kind, tmp_path, stack):
    with (serving if kind == "etcd" else service)(tmp_path, 1) as running:
        clients, backup = (
            Clients(running.url(path="/t" if kind == "etcd" else "t"), stack),
            tmp_path / "backup",
        )
        engine = await clients.connect()
        _, waiter = await clients.first_with_mark(engine)
        on_etcd.save(running, backup) if kind == "etcd" else await back_up(running, backup)
        assert isinstance(await engine.claim(waiter), Claimed)
        for _ in range(20):  # history that the backup lacks
            await clients.stand(engine)
        if kind == "etcd":
            await asyncio.to_thread(on_etcd.replace, running, tmp_path, backup)
        else:
            await go_back(running, backup)
        assert not await skip(engine, waiter)
        assert not await skip(engine, waiter)
        await registry.bump(clients.url)
        newcomer = await clients.connect()
        assert await is_skippable(newcomer)
        assert not await skip(newcomer, waiter)
