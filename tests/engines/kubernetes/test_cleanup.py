"""What the namespace and the engine keep for unused names, and bursts of calls."""

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.api import CELL_BYTES_MIN, CellWrite, StoredGroup
from incumbent.engines.kubernetes import calls, cells, informer
from incumbent.engines.kubernetes import engine as engine_module
from incumbent.engines.kubernetes import leases as names
from incumbent.engines.kubernetes.client import Leases
from incumbent.engines.kubernetes.engine import KubernetesEngine
from incumbent.errors import OutcomeUnknown
from incumbent.testing.kubernetes import Fault, Harm
from tests.engines.kubernetes.lab import KubernetesLab, claimed, kubernetes_lab, leading
from tests.engines.lock_names import cycle, cycle_in_worker, new_session
from tests.releases.processes import until, worker
from tests.releases.trees import PREVIOUS, released_env

pytestmark = pytest.mark.slow
NAMES = int(os.environ.get("INCUMBENT_TEST_NAMES", "24"))
KEPT, KNOWN = 2, 4


@pytest.fixture
async def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[KubernetesLab]:
    monkeypatch.setattr(informer, "UNUSED_KEPT", KEPT)
    monkeypatch.setattr(informer, "FREE_KNOWN_MAX", KNOWN)
    monkeypatch.setattr(informer, "REMEMBERED_MAX", 16)
    monkeypatch.setattr(engine_module, "LEFT_MAX", 4)
    async with kubernetes_lab(tmp_path) as lab:
        yield lab


async def stored(lab: KubernetesLab, kind: str = "election") -> list[str]:
    return [names.name_of(lease) for lease in (await lab.leases.list(f"{names.KIND}={kind}")).leases]


async def listed(engine: KubernetesEngine) -> list[StoredGroup]:
    return [group async for page in engine.list_groups() for group in page]


async def swept(lab: KubernetesLab, engine: KubernetesEngine, remaining: int) -> None:
    async def is_swept() -> bool:
        engine._sweeper.start_if_due()  # as each renewal does
        return len(await stored(lab)) <= remaining

    await until(is_swept)


async def test_released_names_leave_little_in_the_namespace_and_in_memory(lab: KubernetesLab) -> None:
    engine = await lab.engine(timeout_s=30)
    session, held = await leading(engine, "lock/held")
    await engine.write_cells("data", [CellWrite("c", b"v", None)], None)
    managed = names.new_election("managed")
    managed["metadata"]["labels"]["app.kubernetes.io/managed-by"] = "Helm"
    await lab.leases.create(managed)
    first = await cycle(engine, session, "lock/0")
    for number in range(1, NAMES):
        await cycle(engine, session, f"lock/{number}")
    await swept(lab, engine, KEPT + 3)

    assert {"data", "managed", names.election_name("lock/held")} <= set(await stored(lab))
    assert names.election_name("lock/0") not in await stored(lab)
    await until(lambda: len(engine._informer._known) <= KNOWN + 3)
    assert len(engine._informer._changed) <= 16
    assert sum(map(len, engine._left.values())) <= 4
    assert len(engine._observed.sightings) < NAMES / 2
    assert await claimed(engine, held.member) == held
    assert await cycle(engine, session, "lock/0") > first


async def test_free_elections_with_cells_are_not_kept_in_memory(lab: KubernetesLab) -> None:
    """Earlier releases left one for every lock name."""
    running = await lab.engine(timeout_s=30)
    for number in range(3 * KNOWN):
        await running.write_cells(f"lock/{number}", [CellWrite("incumbent.history", b"v", None)], None)
    for engine in (running, await lab.engine(timeout_s=30)):
        assert len(engine._informer._known) <= KNOWN
        assert not engine._observed.sightings
        assert len(await listed(engine)) == 3 * KNOWN
    await cycle(running, await new_session(running), "lock/0")


@pytest.mark.long
async def test_the_previous_release_uses_a_pruned_name(lab: KubernetesLab) -> None:
    """P30: tokens rise."""
    engine, tokens = await lab.engine(timeout_s=30), []
    session = await new_session(engine)
    async with worker(released_env(PREVIOUS)) as old:
        for _ in range(2):
            tokens += [await old(cycle_in_worker, f"{lab.url}&timeout=30", "lock/g")]
            tokens += [await cycle(engine, session, "lock/g")]
            assert await engine.prune_group("lock/g", {})
            assert await stored(lab) == []
    assert tokens == sorted(set(tokens))


async def test_locks_work_if_a_policy_forbids_deleting_elections(
    lab: KubernetesLab, caplog: pytest.LogCaptureFixture
) -> None:
    engine = await lab.engine(timeout_s=30)
    session = await new_session(engine)
    lab.api.faults.append(Fault(Harm.STATUS, "delete", names.election_name("lock/0"), status=403, times=100))
    for number in range(KEPT + 4):
        await cycle(engine, session, f"lock/{number}")
    await until(lambda: engine._sweeper.start_if_due() or "could not delete" in caplog.text)
    await cycle(engine, session, "lock/0")
    assert caplog.text.count("could not delete") == 1


async def test_an_unanswered_join_is_remembered_beyond_other_names(
    lab: KubernetesLab, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P2: its member would block the group."""
    engine, delayed = await lab.engine(timeout_s=30), []
    session, create = await new_session(engine), Leases.create

    async def hold_back(leases: Leases, lease: names.Lease) -> names.Lease:
        if delayed:
            return await create(leases, lease)
        delayed.append(lease)
        raise OutcomeUnknown("no answer")

    monkeypatch.setattr(Leases, "create", hold_back)
    for number in range(8):
        await cycle(engine, session, f"lock/{number}")
    await lab.leases.create(delayed[0])

    async def is_removed() -> bool:
        await engine.renew(session)
        return not await stored(lab, "member")

    await until(is_removed)


@pytest.mark.parametrize("arrives", ["after leaving", "while leaving", "before connecting"])
async def test_a_lease_that_a_late_claim_creates_is_swept(
    lab: KubernetesLab, monkeypatch: pytest.MonkeyPatch, arrives: str
) -> None:
    """It has a holder, and nobody would release it."""
    monkeypatch.setattr(informer, "UNUSED_KEPT", 0)
    engine = await lab.engine(timeout_s=30)
    session, held = await leading(engine, "lock/held")
    member = await engine.join(session, "lock/late", "r", b"")
    holder, name = names.identity(member.id, member.revision), names.labels(await lab.leases.get(member.id))
    late = names.acquired(names.new_election("lock/late"), "lock/late", name[names.OF], holder, 1, names.NS)
    if arrives == "while leaving":
        made = await lab.leases.create(late)
        await until(lambda: engine._informer.lease(names.name_of(made)))
        await lab.leases.delete(await lab.leases.get(member.id))
    else:
        await engine.leave(member)
        if arrives == "before connecting":
            await engine.close()
        await lab.leases.create(late)
    if arrives == "before connecting":
        engine = await lab.engine(timeout_s=30)
    await swept(lab, engine, 1)
    await engine._calls.settle()
    assert await stored(lab) == [names.election_name("lock/held")]
    assert await claimed(engine, held.member) == held


async def test_a_held_lease_is_never_due_for_sweeping(lab: KubernetesLab) -> None:
    running = await lab.engine(timeout_s=30)
    await leading(running, "lock/held")
    await until(lambda: names.holder_of(running._informer.lease(names.election_name("lock/held")) or {}))
    for engine in (running, await lab.engine(timeout_s=30)):
        assert not engine._informer._unused


async def test_cells_of_earlier_releases_are_listed_and_pruned(lab: KubernetesLab) -> None:
    """They stored only a hash of each name."""
    engine = await lab.engine(timeout_s=30)
    writes = [CellWrite("incumbent.history", b"v", None), CellWrite("own", b"x" * CELL_BYTES_MIN, None)]
    await engine.write_cells("e", writes, None)
    await lab.leases.update(names.changed(await lab.leases.get("e"), annotations={names.CELL_NAMES: None}))
    (group,) = await listed(engine)
    assert group.cells == ("incumbent.history", f"sha256:{cells.key_of('own')}")
    assert await engine.prune_group(
        "e", {name: (await engine.read_cell("e", name)).version for name in group.cells}
    )
    assert await stored(lab) == await stored(lab, "blob") == []


async def test_an_election_that_client_go_holds_is_not_pruned(lab: KubernetesLab) -> None:
    engine, go = await lab.engine(timeout_s=30), lab.go()
    assert await go.step()
    (cell,) = await engine.write_cells("e", [CellWrite("c", b"v", None)], None)
    assert await listed(engine) == [StoredGroup("e", ("c",))]
    assert not await engine.prune_group("e", {"c": cell.version})


async def test_listing_needs_only_the_rights_to_read(lab: KubernetesLab) -> None:
    await leading(await lab.engine(timeout_s=30))
    lab.api.forbidden = {"create", "update", "delete"}
    engine = await registry.look(lab.url)
    assert isinstance(engine, KubernetesEngine)
    lab.closes(engine)
    assert await listed(engine) == [StoredGroup("e", ())]


async def test_a_renewal_passes_a_full_queue_and_skips_locks(lab: KubernetesLab) -> None:
    engine, proceed, running = await lab.engine(timeout_s=60), asyncio.Event(), []
    session, _ = await leading(engine, "lock/held")
    before = await lab.leases.get(names.election_name("lock/held"))

    async def stall(_: Leases) -> None:
        running.append(None)
        await proceed.wait()

    burst = asyncio.gather(*(engine._calls.ask(stall) for _ in range(2000)))
    try:
        await engine.renew(session)
        assert len(running) == calls.RUNNING_MAX
    finally:
        proceed.set()
        await burst
    assert await lab.leases.get(names.name_of(before)) == before


async def test_a_401_after_a_lost_response_leaves_the_outcome_unknown(
    lab: KubernetesLab, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine, update, token = await lab.engine(timeout_s=30), Leases.update, lab.api.token
    _, held = await leading(engine)

    async def lose_response(leases: Leases, lease: names.Lease) -> names.Lease:
        await update(leases, lease)
        lab.api.token = "rotated"
        raise OutcomeUnknown("no answer")

    with monkeypatch.context() as patch:
        patch.setattr(Leases, "update", lose_response)
        with pytest.raises(OutcomeUnknown):
            await engine.update(held.member, b"new")
    lab.api.token = token
    assert [entry.value for entry in (await engine.roster("e")).members] == [b"new"]
