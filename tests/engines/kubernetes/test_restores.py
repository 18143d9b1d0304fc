"""P31 on Kubernetes: what happens to tokens when etcd is restored from a backup, in the three ways that there are."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from incumbent.engines.kubernetes.engine import KubernetesEngine
from incumbent.engines.kubernetes.leases import new_lease
from incumbent.engines.registry import bump
from incumbent.errors import IncarnationChanged
from tests.engines.kubernetes.lab import KubernetesLab, claimed, joined, kubernetes_lab, leading

BUMP = 1_000_000
"""Revisions that are skipped, as etcd recommends for Kubernetes."""
OTHERS = 50
"""Writes of others, which make up for the revisions that were lost."""


@pytest.fixture
async def lab(tmp_path: Path) -> AsyncIterator[KubernetesLab]:
    async with kubernetes_lab(tmp_path) as lab:
        yield lab


async def turn(engine: KubernetesEngine) -> int:
    session, lead = await leading(engine)
    await engine.leave(lead.member)
    await engine.end_session(session.ref)
    return lead.token


async def restored(lab: KubernetesLab, backup: int, *, bump: int, others: int) -> None:
    """As an operator does it: the API server is away meanwhile."""
    await lab.api.stop()
    lab.api.store.turn_back(backup, bump=bump)
    for number in range(others):
        lab.api.store.create("elsewhere", new_lease(f"n{number}", {}, {}, {}))
    await asyncio.sleep(0.2)
    await lab.api.start()


async def seen_again(engine: KubernetesEngine, lab: KubernetesLab) -> None:
    """Until its stream goes on from the restored server."""
    async with asyncio.timeout(10):
        while engine._informer.position != lab.api.store.revision or not engine._informer._follows:
            await asyncio.sleep(0.01)


WAYS = pytest.mark.parametrize(("raised", "others"), [(BUMP, 0), (0, OTHERS), (0, 0)])


@WAYS
async def test_who_was_connected_leads_nothing_until_the_incarnation_is_raised(
    lab: KubernetesLab, raised: int, others: int
) -> None:
    """Also where the revision is higher than ever, or soon is again."""
    engine = await lab.engine()
    await turn(engine)
    backup = lab.api.store.revision
    tokens = [await turn(engine) for _ in range(3)]
    await restored(lab, backup, bump=raised, others=others)
    await seen_again(engine, lab)
    for _ in range(2):
        _, member = await joined(engine)
        with pytest.raises(IncarnationChanged, match="engine bump 'kubernetes://default.*prints 1 "):
            await engine.claim(member)
        await engine.leave(member)
    assert await bump(lab.url) == 1
    newcomer = await lab.engine()
    tokens += [await turn(one) for one in (engine, newcomer)]
    assert tokens == sorted(set(tokens))


async def test_a_newcomer_has_a_higher_token_where_the_revision_was_raised(lab: KubernetesLab) -> None:
    """It has seen nothing, and the election's Lease has its former version."""
    engine = await lab.engine()
    await turn(engine)
    backup = lab.api.store.revision
    lost = [await turn(engine) for _ in range(3)]
    await restored(lab, backup, bump=BUMP, others=0)
    newcomer = await lab.engine()
    session, member = await joined(newcomer)
    assert (await claimed(newcomer, member)).token > max(lost)
    await newcomer.end_session(session.ref)
    _, answer = await newcomer.stand(await newcomer.open_session(5.0, "r" * 32), "e", "r", b"")
    assert answer.token > max(lost)  # type: ignore[union-attr]


async def test_who_may_not_lead_leaves_no_member_behind(lab: KubernetesLab) -> None:
    """P2: or it would stand in front of those who may."""
    engine = await lab.engine()
    await turn(engine)
    backup = lab.api.store.revision
    await turn(engine)
    await restored(lab, backup, bump=BUMP, others=0)
    await seen_again(engine, lab)
    session = await engine.open_session(600.0, "r" * 32)
    with pytest.raises(IncarnationChanged):
        await engine.stand(session, "e", "r", b"")
    newcomer = await lab.engine()
    assert not (await newcomer.roster("e")).members


@WAYS
async def test_a_leader_learns_of_it_by_its_next_renewal(
    lab: KubernetesLab, raised: int, others: int
) -> None:
    """Others may have led since the backup, and what the Lease says now is of before them."""
    engine = await lab.engine()
    session, _ = await leading(engine, ttl=600.0)
    backup = lab.api.store.revision
    await engine.renew(session)
    await engine._informer.close()  # its stream tells it nothing
    await restored(lab, backup, bump=raised, others=others)
    with pytest.raises(IncarnationChanged):
        await engine.renew(session)


async def test_a_restore_that_is_noticed_again_needs_no_second_bump(lab: KubernetesLab) -> None:
    """The stream comes back after the operator was there, and so does a session's renewal."""
    engine = await lab.engine()
    session, lead = await leading(engine, ttl=600.0)
    backup = lab.api.store.revision
    await engine.renew(session)
    assert engine._informer._task is not None
    engine._informer._task.cancel()
    await restored(lab, backup, bump=0, others=0)
    with pytest.raises(IncarnationChanged):
        await engine.claim(lead.member)
    assert await bump(lab.url) == 1
    await engine.roster("e")
    with pytest.raises(IncarnationChanged):
        await engine.renew(session)
    await engine._informer._relist()
    await engine.end_session(session.ref)
    assert await turn(engine) > lead.token


async def test_a_revision_that_goes_back_is_noticed_without_a_stream(lab: KubernetesLab) -> None:
    engine, other = await lab.engine(), await lab.engine()
    assert engine._informer._task is not None
    engine._informer._task.cancel()
    await turn(other)
    backup = lab.api.store.revision
    await turn(other)
    await engine.roster("e")
    lab.api.store.turn_back(backup)
    with pytest.raises(IncarnationChanged):
        await engine.roster("e")
