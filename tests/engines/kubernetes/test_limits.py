"""The load that one process can put on an API server, and several API servers behind one address."""

import asyncio
from collections.abc import AsyncIterator
from functools import partialmethod
from pathlib import Path

import pytest

from incumbent.engines.api import MEMBER_VALUE_BYTES_MAX, NAME_BYTES_MAX
from incumbent.engines.kubernetes import calls, ending
from incumbent.engines.kubernetes import engine as engine_module
from incumbent.engines.kubernetes import leases as names
from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.client import ApiServer, Leases
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.errors import OutcomeUnknown, Overloaded
from incumbent.testing.kubernetes import Fault, Harm
from tests.engines.kubernetes.lab import TTL_S, KubernetesLab, claimed, kubernetes_lab, leading
from tests.engines.lock_names import new_session
from tests.engines.peak import killed_at_the_peak
from tests.releases.processes import until
from tests.servers.apiservers import api_servers

pytestmark = pytest.mark.slow


@pytest.fixture
async def lab(tmp_path: Path) -> AsyncIterator[KubernetesLab]:
    async with kubernetes_lab(tmp_path) as lab:
        yield lab


async def holding(engine, groups):
    session = await engine.open_session(TTL_S, "h" * 32)
    for group in groups:
        await engine.stand(session, group, "r", b"")
    return session


async def test_members_beyond_the_limit_are_overloaded(lab, monkeypatch):
    monkeypatch.setattr(engine_module, "MEMBERS_MAX", 2)
    engine = await lab.engine(timeout_s=30)
    session = await holding(engine, ["lock/a", "lock/b"])
    with pytest.raises(Overloaded, match="2 locks"):
        await engine.stand(session, "lock/c", "r", b"")
    assert not (await engine.roster("lock/c")).members
    await engine.leave(await engine.join(session, "lock/a", "r", b""))
    await engine.stand(session, "lock/c", "r", b"")


async def test_a_join_without_a_response_is_settled_at_the_limit(lab, monkeypatch):
    """P2: its member may exist, and would block the group."""
    engine = await lab.engine(timeout_s=30)
    session, create = await new_session(engine), Leases.create

    async def lose_response(leases, lease):
        await create(leases, lease)
        monkeypatch.setattr(Leases, "create", create)
        monkeypatch.setattr(engine_module, "MEMBERS_MAX", 0)
        raise OutcomeUnknown("no answer")

    monkeypatch.setattr(Leases, "create", lose_response)
    await engine.leave(await engine.join(session, "lock/a", "r", b""))


async def test_the_longest_name_and_value_fit_a_lease(lab):
    """A quotation mark doubles in JSON."""
    engine = await lab.engine(timeout_s=30)
    session = await new_session(engine)
    member = await engine.join(session, '"' * NAME_BYTES_MAX, "r", bytes(MEMBER_VALUE_BYTES_MAX))
    await claimed(engine, member)


async def test_a_large_session_is_ended_page_by_page(lab, monkeypatch):
    engine = await lab.engine(timeout_s=30)
    session = await holding(engine, [f"lock/{number}" for number in range(5)])
    monkeypatch.setattr(Leases, "page", partialmethod(Leases.page, limit=2))
    monkeypatch.setattr(Leases, "list", None)
    assert await engine.end_session(session.ref)
    assert not (await lab.leases.page(names.OF, ""))[0].leases


async def test_waiters_release_each_lock_of_a_dead_session_once(lab):
    groups = [f"lock/{number}" for number in range(8)]
    await holding(await lab.engine(timeout_s=30), groups)
    engine = await lab.engine(timeout_s=30)
    (session,) = (await lab.leases.list(f"{names.KIND}=session")).leases
    await ending.mark(lab.leases, session)
    lab.api.requests.clear()
    await asyncio.gather(*map(engine.roster, groups))
    for group in groups:
        assert lab.api.requests.count(("update", names.election_name(group))) == 1


async def test_a_server_error_moves_the_next_request_to_a_new_connection(lab):
    """An API server that has lost etcd keeps responding."""
    engine = await lab.engine(timeout_s=30)
    session, _ = await leading(engine)
    before = set(engine._server._http._pool)
    lab.api.faults.append(Fault(Harm.STATUS, "update", status=500))
    await engine.renew(session)
    assert before
    assert not before & set(engine._server._http._pool)


@pytest.mark.long
@pytest.mark.peak
@pytest.mark.linux
@pytest.mark.timeout(1500)
async def test_the_api_server_outlives_a_process_that_is_killed_after_asking_for_10_000_locks(tmp_path):
    with api_servers(tmp_path) as servers:
        server = ApiServer(open_access(KubernetesSettings(str(servers.config), "", "default")))

        async def stays_below_the_limit():
            leases = server.until(asyncio.get_running_loop().time() + 120)
            members = (await leases.list(f"{names.KIND}=member")).leases
            assert len(members) <= 2 * (engine_module.MEMBERS_MAX + calls.RUNNING_MAX) + 1

        try:
            await killed_at_the_peak(
                f"kubernetes://default?kubeconfig={servers.config}",
                requested=10_000,
                held=engine_module.MEMBERS_MAX,
                at_the_peak=stays_below_the_limit,
            )
        finally:
            await server.close()
        await until(servers.leader)


async def test_the_writes_of_a_renewal_are_sent_together(lab, monkeypatch):
    """In turn, slow writes would add up and cost the term."""
    engine = await lab.engine(timeout_s=30)
    session = await holding(engine, ["a", "b"])
    together = asyncio.Barrier(3)
    for name in ("_renew_session", "_renew_election"):
        monkeypatch.setattr(engine, name, lambda *_: together.wait())
    await asyncio.wait_for(engine.renew(session), 20)
    assert not together.broken
