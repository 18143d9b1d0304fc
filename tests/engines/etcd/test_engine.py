"""What the etcd engine does beyond the suite, on a real etcd: etcdctl in the same queue, what lies deeper, sessions, and what it
refuses."""

import asyncio
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.api import Cell, CellWrite, Claimed, Waiting
from incumbent.engines.etcd.engine import STEP_BYTES_MAX, EtcdEngine
from incumbent.engines.etcd.gateway import ATTEMPT_S, CONNECTIONS_MAX
from incumbent.engines.etcd.layout import lease_for, member_id
from incumbent.engines.etcd.versions import may_read_stale
from incumbent.engines.examination import Severity
from incumbent.errors import (
    EngineUnavailable,
    InvalidInput,
    NotFirst,
    OutcomeUnknown,
    Overloaded,
)
from incumbent.ids import LeaseId
from incumbent.leadership.reports.leader import leader_of
from tests.engines.etcd.engines import (
    NUMBERS,
    PATIENCE_S,
    engine_on,
    first,
    joined,
    name,
    text,
    until_first,
)
from tests.engines.etcd.service import EtcdService, serving
from tests.servers.etcd import VERSIONS, program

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


# --- sharing an election ---------------------------------------------------------------------------------------------


@contextmanager
def etcdctl_elect(service: EtcdService, key: str, candidate: str) -> Iterator[subprocess.Popen[str]]:
    """A foreign candidate. It says its key and its name once it leads."""
    host, port = service.server.clients["m0"]
    process = subprocess.Popen(
        [str(program("etcdctl")), f"--endpoints=http://{host}:{port}", "elect", key, candidate],
        stdout=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        yield process
    finally:
        process.kill()
        process.wait()
        assert process.stdout
        process.stdout.close()


async def said(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    async with asyncio.timeout(PATIENCE_S):
        return (await asyncio.to_thread(process.stdout.readline)).strip()


async def test_etcdctl_in_front_of_ours(service: EtcdService, engine: EtcdEngine) -> None:
    """One queue, one token: theirs leads with its key's create revision, ours waits, is woken, and leads after it."""
    group = name()
    with etcdctl_elect(service, f"/t/{group}", "theirs") as process:
        their_key = await said(process)
        assert await said(process) == "theirs"
        _, member = await joined(engine, group, b"ours")
        answer = await engine.claim(member)
        assert isinstance(answer, Waiting)
        assert f"/t/{group}/{answer.behind}" == their_key
        roster = await engine.roster(group)
        assert [(e.value, e.ours) for e in roster.members] == [(b"theirs", False), (b"ours", True)]
        leader = leader_of(roster)
        assert leader is not None
        assert (leader.candidate, leader.token) == ("theirs", roster.members[0].order)
        process.send_signal(signal.SIGTERM)  # it resigns
        claimed = await until_first(engine, member)
    assert claimed.token == member.revision > leader.token


async def test_ours_in_front_of_etcdctl(service: EtcdService, engine: EtcdEngine) -> None:
    """It waits for ours, and leads with a higher create revision once ours has left; its entry can be evicted."""
    group = name()
    _, member = await joined(engine, group, b"ours")
    claimed = await first(engine, member)
    with etcdctl_elect(service, f"/t/{group}", "theirs") as process:
        async with asyncio.timeout(PATIENCE_S):
            while len((roster := await engine.roster(group)).members) < 2:
                await asyncio.sleep(0.02)
        assert (await first(engine, member)) == claimed
        theirs = roster.members[1]
        assert not theirs.ours
        await engine.leave(member)
        assert (await said(process)).endswith(theirs.id)
        assert await said(process) == "theirs"
        assert theirs.order > claimed.token
        assert await engine.remove(group, theirs.id, theirs.order)
        assert not await engine.remove(group, theirs.id, theirs.order)


async def test_etcdctl_listens_to_ours(service: EtcdService, engine: EtcdEngine) -> None:
    group = name()
    _, member = await joined(engine, group, b"node-a")
    await first(engine, member)
    host, port = service.server.clients["m0"]
    command = [str(program("etcdctl")), f"--endpoints=http://{host}:{port}", "elect", "-l", f"/t/{group}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert await said(process) == f"/t/{group}/{member.id}"
            assert await said(process) == "node-a"
        finally:
            process.kill()


async def test_a_name_with_a_slash_is_shared_only_when_asked_for(
    service: EtcdService, engine: EtcdEngine
) -> None:
    """P5: Elections with different names never affect each other; unusual names work or are refused."""
    group = f"team/{name()}"
    async with engine_on(service.url(path="/t?names=plain")) as plain:
        with etcdctl_elect(service, f"/t/{group}", "theirs") as process:
            await said(process)
            assert [e.ours for e in (await plain.roster(group)).members] == [False]
            assert (await engine.roster(group)).members == ()


async def test_what_lies_deeper_is_not_in_the_queue(service: EtcdService) -> None:
    """P5: groups of others below ours, older than ours, neither lead it nor keep it waiting; guarded writes pass too."""
    group = name()
    async with engine_on(service.url(path="/t?names=plain")) as engine:
        for below in ("x", "x/y", "z"):
            _, deep = await joined(engine, f"{group}/{below}")
            await first(engine, deep)
        _, member = await joined(engine, group)
        claimed = await first(engine, member)
        _, second = await joined(engine, group)
        answer = await engine.claim(second)
        assert isinstance(answer, Waiting)
        assert answer.behind == member.id
        assert len((await engine.roster(group)).members) == 2
        await engine.write_cells(group, [CellWrite("c", b"1", None)], claimed)
        with pytest.raises(NotFirst):
            await engine.write_cells(group, [CellWrite("c", b"2", None)], Claimed(second, claimed.token + 1))
    async with engine_on(service.url(path="/t?names=plain")) as stranger:  # has set nothing aside yet
        with pytest.raises(NotFirst):
            await stranger.write_cells(
                group, [CellWrite("c", b"2", None)], Claimed(second, claimed.token + 1)
            )
        assert await first(stranger, member) == claimed


async def test_who_stands_behind_others_does_not_claim(service: EtcdService, engine: EtcdEngine) -> None:
    """P7: in the step that joins it sees whoever is there, a candidate of another library, too."""
    group = name()
    with etcdctl_elect(service, f"/t/{group}", "theirs") as process:
        their_key = await said(process)
        session = await engine.open_session(60.0, f"request {next(NUMBERS)} of many")
        member, answer = await engine.stand(session, group, "r", b"ours")
        assert isinstance(answer, Waiting)
        assert f"/t/{group}/{answer.behind}" == their_key
        process.send_signal(signal.SIGTERM)
        claimed = await until_first(engine, member)
    assert await engine.stand(session, group, "r", b"ours") == (member, claimed)


async def test_what_lies_deeper_is_no_reason_to_wait_for_who_stands(service: EtcdService) -> None:
    """P5: it hides from a short look who else is there, so a claim tells."""
    group = name()
    async with engine_on(service.url(path="/t?names=plain")) as engine:
        await joined(engine, f"{group}/x")
        first_session = await engine.open_session(60.0, f"request {next(NUMBERS)} of many")
        member, answer = await engine.stand(first_session, group, "r", b"", "c")
        assert answer == Claimed(member, member.revision)
        assert isinstance(answer, Claimed)
        assert answer.cell == Cell(None, 0)
        second_session = await engine.open_session(60.0, f"request {next(NUMBERS)} of many")
        _, answer = await engine.stand(second_session, group, "r", b"")
        assert isinstance(answer, Waiting)
        assert answer.behind == member.id


# --- sessions --------------------------------------------------------------------------------------------------------


async def test_seconds_are_whole_and_enough_or_refused(service: EtcdService, engine: EtcdEngine) -> None:
    """P16: the release delay counts too."""
    for ttl, delay in ((1.5, 0.0), (2.0, 0.25), (0.4, 0.0), (2.0000123, 0.0)):
        with pytest.raises(InvalidInput, match="^ttl: .*whole"):
            await engine.open_session(ttl, "r" * 32, release_delay=delay)
    session = await engine.open_session(1.7, "s" * 32, release_delay=0.3)
    assert session.ttl == 1.7
    await engine.renew(session)


async def test_less_than_this_etcd_gives_is_refused_and_leaves_nothing(tmp_path: Path) -> None:
    """P16: at default settings an etcd makes 2 seconds of one, without a word."""
    with serving(tmp_path, 1, "--heartbeat-interval", "100", "--election-timeout", "1000") as service:
        async with engine_on(service.url()) as engine:
            with pytest.raises(InvalidInput, match="at least 2 s"):
                await engine.open_session(1.0, "r" * 32)
            await engine._store.grant(lease_for("s" * 32, 0), 1, timeout=5.0)  # whose answer was lost
            with pytest.raises(InvalidInput, match="at least 2 s"):
                await engine.open_session(1.0, "s" * 32)
            assert service.server.ask("m0", "/v3/lease/leases").get("leases", []) == []
            await engine.open_session(2.0, "r" * 32)
        examination = await registry.examine(service.url())
        assert (examination.ttl_min_s, examination.ttl_step_s) == (2.0, 1.0)


async def test_a_lease_id_that_another_session_has_is_left_to_it(engine: EtcdEngine) -> None:
    """P6: ids are shorter than what they are made from, so two requests may draw the same one."""
    server = engine._store
    request = "collides" * 4
    taken = lease_for(request, 0)
    await server.grant(taken, 60, timeout=5.0)
    key = engine._layout.session_key(taken)
    put = {"key": text(key), "value": text(b"somebody else 60"), "lease": str(taken)}
    await engine._gateway.ask("/v3/kv/put", put, timeout_s=5.0)
    session = await engine.open_session(60.0, request)
    member = await engine.join(session, name(), "r", b"")
    assert member.id == member_id(lease_for(request, 1))
    assert await engine.open_session(60.0, request) == session  # a retry finds its own
    await engine.end_session(session.ref)
    assert await server.revoke(LeaseId(taken), timeout=5.0)  # the other one's lived on


async def test_a_request_opens_one_ttl(engine: EtcdEngine) -> None:
    request = "same" * 8
    await engine.open_session(60.0, request)
    with pytest.raises(InvalidInput, match="^request_id: .*ttl"):
        await engine.open_session(61.0, request)


async def test_a_session_belongs_to_its_etcd(
    service: EtcdService, engine: EtcdEngine, tmp_path: Path
) -> None:
    session, _ = await joined(engine, name())
    with serving(tmp_path, 1, "--initial-cluster-token", "another") as other:
        async with engine_on(other.url(path="/t")) as stranger:
            with pytest.raises(InvalidInput, match="another etcd"):
                await stranger.end_session(session.ref)
    await engine.renew(session)


async def test_a_join_that_arrives_after_the_leave_is_void(engine: EtcdEngine) -> None:
    """P2: out of a server that had been stopped, for instance; nobody would ever claim for that member."""
    group = name()
    session, member = await joined(engine, group)
    lease = LeaseId(int(member.id, 16))
    late = engine._groups.join(lease, group, b"", engine._history.revision - 1, lease)
    await engine.leave(member)
    result = await engine._store.submit(late, timeout=5.0)
    assert not result.succeeded
    assert engine._groups.joined(lease, group, result) == lease
    assert (await engine.roster(group)).members == ()
    again = await engine.join(session, group, "r", b"")
    assert again.revision > member.revision


async def test_a_renewal_across_a_change_of_term_is_not_counted(engine: EtcdEngine) -> None:
    """P12: whoever said yes may have been deposed. The next attempt, within one term, counts."""
    session, _ = await joined(engine, name())
    ((member, term),) = engine._history.terms.items()
    engine._history.terms[member] = term - 1  # as if it had moved on just now
    asked: list[str] = []
    gateway = engine._gateway
    ask_at = gateway.ask_at

    async def listen(*arguments: object, **settings: object) -> object:
        asked.append(str(arguments[1]))
        return await ask_at(*arguments, **settings)  # type: ignore[arg-type]

    gateway.ask_at = listen  # type: ignore[assignment,method-assign]
    await engine.renew(session)
    assert asked.count("/v3/lease/keepalive") == 2


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_renewal_goes_through_the_log_where_reads_may_be_stale(version: str, tmp_path: Path) -> None:
    """P12: some versions may answer a read from before their member was paused."""

    def status(field: str) -> str:
        return service.server.ask("m0", "/v3/maintenance/status")[field]

    # On the shared server, the expiry of another test's session would raise the revision.
    with serving(tmp_path, version=version) as service:
        async with engine_on(service.url(path="/t")) as engine:
            session, _ = await joined(engine, name())
            revision, before = engine._history.revision, int(status("raftIndex"))
            for _ in range(20):
                await engine.renew(session)
            assert (int(status("raftIndex")) - before >= 20) is may_read_stale(status("version"))
            assert engine._history.revision == revision


# --- the rest --------------------------------------------------------------------------------------------------------


async def test_more_than_an_etcd_takes_at_once_is_refused(engine: EtcdEngine) -> None:
    """Each cell fits, all together do not; what is just allowed goes through."""
    group, cell = name(), 256 * 1024
    full = STEP_BYTES_MAX // cell
    written = await engine.write_cells(group, [CellWrite(str(n), bytes(cell), 0) for n in range(full)], None)
    assert [w.version for w in written] == [1] * full
    with pytest.raises(InvalidInput, match="writes"):
        await engine.write_cells(group, [CellWrite(str(n), bytes(cell), 1) for n in range(full + 1)], None)


async def test_endpoints_that_are_not_there_are_passed_over(service: EtcdService) -> None:
    host, port = service.server.clients["m0"]
    async with engine_on(f"etcd://127.0.0.1:1,{host}:{port}/t") as engine:
        session, member = await joined(engine, name())
        await engine.renew(session)
        await first(engine, member)
    with pytest.raises(EngineUnavailable, match="cannot be reached"):
        await registry.connect("etcd://127.0.0.1:1?timeout=0.3")
    with socket.create_server(
        ("127.0.0.1", 0)
    ) as silent:  # as a member that is stopped: it accepts, and says nothing
        async with engine_on(f"etcd://127.0.0.1:{silent.getsockname()[1]},{host}:{port}/t") as engine:
            assert engine._gateway.endpoint == (host, port)  # and is asked first from now on
            async with asyncio.timeout(ATTEMPT_S):
                await engine.roster("g")


async def test_requests_wait_for_others_and_not_for_ever(service: EtcdService) -> None:
    """Many at once share some connections; when none of them comes to an end, who waits is told that nothing was done."""
    async with engine_on(service.url(path="/t")) as engine:
        assert len(await asyncio.gather(*(engine.roster("g") for _ in range(100)))) == 100
        engine._call_timeout_s = 0.3
        places = engine._gateway._places[engine._gateway.endpoint]
        for _ in range(CONNECTIONS_MAX):
            await places.acquire()
        async with asyncio.timeout(PATIENCE_S):
            with pytest.raises(EngineUnavailable, match="in progress"):
                await engine.roster("g")


async def test_who_leads_on_a_full_etcd_can_resign(tmp_path: Path) -> None:
    """Leaving costs space where there is some. The next one leads, newcomers are told what to do, and the doctor sees it."""
    with serving(tmp_path, 1, "--quota-backend-bytes", "200000", version=VERSIONS[-1]) as service:
        async with engine_on(service.url()) as engine:
            session, leader = await joined(engine, "g")
            second_session, second = await joined(engine, "g")
            with pytest.raises(OutcomeUnknown, match="alarm disarm"):
                async with asyncio.timeout(PATIENCE_S):
                    while True:  # etcd updates its size only when its backend commits, every 100 ms
                        await engine.write_cells("g", [CellWrite("c", bytes(100_000), None)], None)
                        await asyncio.sleep(0.02)
            assert isinstance(await engine.claim(second), Waiting)
            await engine.leave(leader)
            await first(engine, second)
            await engine.renew(second_session)
            with pytest.raises(Overloaded, match="alarm disarm"):
                await engine.join(session, "g", "r", b"")
            with pytest.raises(Overloaded, match="alarm disarm"):
                await joined(engine, "g")
            examination = await registry.examine(service.url())
            faults = {f.code for f in examination.findings if f.severity is Severity.FAULT}
            assert faults == {"etcd-no-space"}
            assert await engine.end_session(second_session.ref)
            assert (await engine.roster("g")).members == ()
