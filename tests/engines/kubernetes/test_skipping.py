"""Skipping a waiter on Kubernetes, with each race against its claim forced."""

import asyncio
import secrets
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from incumbent.engines.api import Claimed, Member, Session, Waiting
from incumbent.engines.kubernetes import informer
from incumbent.engines.kubernetes import leases as names
from incumbent.engines.kubernetes.engine import KubernetesEngine
from incumbent.engines.registry import bump
from incumbent.errors import MemberGone
from incumbent.testing.kubernetes import Fault, Harm
from tests.engines.kubernetes.lab import TTL_S, KubernetesLab, claimed, joined, kubernetes_lab, leading, waits
from tests.engines.kubernetes.test_restores import BUMP, restored, seen_again
from tests.engines.kubernetes.test_turns import asked


@pytest.fixture(params=["informer", "list"])
async def lab(
    tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[KubernetesLab]:
    """A claim reads the group from the informer or from a list."""
    monkeypatch.setattr(informer, "EVENT_WITHIN_S", 2.0)
    if request.param == "list":
        monkeypatch.setattr(informer.Informer, "reaches", lambda *_: asyncio.sleep(0, False))
    async with kubernetes_lab(tmp_path) as lab:
        yield lab


class HeldBack:
    """Delays an engine's next request with this method until `released` is set."""

    def __init__(self, engine: KubernetesEngine, method: str) -> None:
        self.sent, self.released = asyncio.Event(), asyncio.Event()
        ask = engine._server.ask

        async def held_back(used, *arguments, **options):
            if used == method and not self.sent.is_set():
                self.sent.set()
                await self.released.wait()
            return await ask(used, *arguments, **options)

        engine._server.ask = held_back


async def waiting(engine: KubernetesEngine) -> tuple[Session, Member, Waiting]:
    session = await engine.open_session(TTL_S, secrets.token_hex(16))
    member, answer = await engine.stand(session, "e", "r", b"")
    assert isinstance(answer, Waiting)
    return session, member, answer


async def vacate(lab: KubernetesLab, holder: Member, *followers: KubernetesEngine) -> None:
    """Let the holder leave, and wait until these engines have seen it."""
    await (await lab.engine()).leave(holder)
    async with asyncio.timeout(10):
        while any(engine._informer.lease(holder.id) for engine in followers):
            await asyncio.sleep(0.001)


async def first_waiter(lab: KubernetesLab, engine: KubernetesEngine) -> tuple[Session, Member]:
    _, lead = await leading(engine)
    session, member, _ = await waiting(engine)
    await vacate(lab, lead.member, engine)
    return session, member


async def skip(engine: KubernetesEngine, member: Member) -> bool:
    return await engine.skip(member.group, member.id, member.revision)


async def skippable(engine: KubernetesEngine) -> list[bool]:
    return [entry.is_skippable for entry in (await engine.roster("e")).members]


async def test_a_skip_wakes_the_next_member_which_then_leads(lab: KubernetesLab) -> None:
    engine, other = await lab.engine(), await lab.engine()
    _, absent = await first_waiter(lab, engine)
    await engine.update(absent, b"value")
    _, heir, behind = await waiting(other)
    assert await skippable(other) == [True, True]
    assert await skip(other, absent)
    async with asyncio.timeout(10):
        await anext(other.watch("e", behind.cursor))
    await claimed(other, heir)
    assert await skippable(other) == [False]
    assert not await skip(other, absent)
    with pytest.raises(MemberGone):
        await engine.claim(absent)


async def test_a_late_skip_fails_after_a_claim(lab: KubernetesLab) -> None:
    """P1: the skip has seen the label, and its deletion is still on its way."""
    engine, other = await lab.engine(), await lab.engine()
    _, member = await first_waiter(lab, engine)
    deletion = HeldBack(other, "DELETE")
    skipping = asyncio.create_task(skip(other, member))
    await deletion.sent.wait()
    lead = await claimed(engine, member)
    deletion.released.set()
    assert not await skipping
    assert await claimed(engine, member) == lead


async def test_a_late_claim_fails_after_a_skip(lab: KubernetesLab) -> None:
    """P1: its update neither brings the member back nor disturbs the next holder."""
    engine, other = await lab.engine(), await lab.engine()
    _, member = await first_waiter(lab, engine)
    _, heir, _ = await waiting(other)
    update = HeldBack(engine, "PUT")
    claiming = asyncio.create_task(engine.claim(member))
    await update.sent.wait()
    assert await skip(other, member)
    lead = await claimed(other, heir)
    update.released.set()
    with pytest.raises(MemberGone):
        await claiming
    roster = await other.roster("e")
    assert ([entry.id for entry in roster.members], roster.token) == ([heir.id], lead.token)


async def test_a_late_label_fails_after_a_claim_by_another_engine(lab: KubernetesLab) -> None:
    """P1: the claim has seen no label, so it has none to remove."""
    engine, other = await lab.engine(), await lab.engine()
    _, lead = await leading(other)
    session = await engine.open_session(TTL_S, secrets.token_hex(16))
    label = HeldBack(engine, "PUT")
    standing = asyncio.create_task(engine.stand(session, "e", "r", b""))
    await label.sent.wait()
    await vacate(lab, lead.member, other)
    (entry,) = (await other.roster("e")).members
    member = (await claimed(other, Member("e", entry.id, entry.order))).member
    repetition = HeldBack(engine, "POST")  # it would remove the label again
    label.released.set()
    over = asyncio.create_task(repetition.sent.wait())
    await asyncio.wait((standing, over), return_when=asyncio.FIRST_COMPLETED)
    assert not await skip(other, member)
    repetition.released.set()
    assert isinstance((await standing)[1], Claimed)


async def test_a_repeated_stand_that_wins_removes_the_label(lab: KubernetesLab) -> None:
    engine, other = await lab.engine(), await lab.engine()
    session, member = await first_waiter(lab, engine)
    assert isinstance((await other.stand(session, "e", "r", b""))[1], Claimed)
    assert not await skip(engine, member)


async def test_a_holder_is_not_skipped_after_its_election_was_deleted(lab: KubernetesLab) -> None:
    """P1: so the election's Lease can't be the proof that a member has begun."""
    engine, other = await lab.engine(), await lab.engine()
    session, member = await first_waiter(lab, engine)
    await claimed(engine, member)
    await lab.leases.delete(await lab.leases.get("e"))
    assert await lab.go().step()
    await waits(engine, member)
    assert isinstance((await engine.stand(session, "e", "r", b""))[1], Waiting)
    assert not await skip(other, member)


async def test_a_member_without_the_label_is_not_skipped(lab: KubernetesLab) -> None:
    """`join` writes the same Lease as an earlier release."""
    engine = await lab.engine()
    _, lead = await leading(engine)
    _, member = await joined(engine)
    await waits(engine, member)
    await engine.leave(lead.member)
    assert await skippable(engine) == [False]
    assert not await skip(engine, member)


async def test_a_skip_spares_a_later_member_of_the_same_session(lab: KubernetesLab) -> None:
    engine, other = await lab.engine(), await lab.engine()
    session, member = await first_waiter(lab, engine)
    deletion = HeldBack(other, "DELETE")
    skipping = asyncio.create_task(skip(other, member))
    await deletion.sent.wait()
    await waiting(engine)
    await engine.leave(member)
    await engine.stand(session, "e", "again", b"")
    deletion.released.set()
    assert not await skipping
    assert await skippable(other) == [True, True]


async def test_a_client_go_holder_is_not_skipped_but_its_waiter_is(lab: KubernetesLab) -> None:
    engine, other = await lab.engine(), await lab.engine()
    assert await lab.go().step()
    _, member, _ = await waiting(engine)
    await waits(engine, member)
    assert await skippable(other) == [False, True]
    assert not await other.skip("e", "go-1", 0)
    assert names.spec(await lab.leases.get("e"), "holderIdentity") == "go-1"
    assert await skip(other, member)


@pytest.mark.slow
@pytest.mark.parametrize("raised", [0, BUMP])
async def test_a_label_that_a_restore_brought_back_allows_no_skip(lab: KubernetesLab, raised: int) -> None:
    """P31: a connected process notices the restore, and a new one sees the raised incarnation."""
    engine = await lab.engine()
    _, member = await first_waiter(lab, engine)
    backup = lab.api.store.revision
    await claimed(engine, member)
    await restored(lab, backup, bump=raised, others=0)
    await seen_again(engine, lab)
    assert names.SKIPPABLE in names.labels(await lab.leases.get(member.id))
    assert not await skip(engine, member)
    await bump(lab.url)
    newcomer = await lab.engine()
    assert await skippable(newcomer) == [False]
    assert not await skip(newcomer, member)


@pytest.mark.parametrize("harm", [Harm.DROP_REPLY, Harm.REFUSE])
async def test_a_skip_whose_response_is_lost_returns_true(lab: KubernetesLab, harm: Harm) -> None:
    engine = await lab.engine()
    _, member = await first_waiter(lab, engine)
    lab.api.faults.append(Fault(harm, "delete"))
    assert await skip(engine, member)
    assert await skippable(engine) == []


async def test_a_waiter_gets_its_label_without_a_further_write(lab: KubernetesLab) -> None:
    engine = await lab.engine()
    await leading(engine)
    session = await engine.open_session(TTL_S, secrets.token_hex(16))
    asked(lab)
    member, _ = await engine.stand(session, "e", "r", b"")
    await waits(engine, member)
    assert [verb for verb in asked(lab) if verb not in ("get", "list")] == ["create", "update"]
    assert await skippable(engine) == [False, True]
