"""An outage of the API server doesn't count against a holder."""

from contextlib import contextmanager

import pytest

from incumbent.engines.expiry import OUTAGES_MAX
from incumbent.engines.kubernetes.leases import KIND, OVERDUE, changed
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown, Overloaded, Unsupported
from incumbent.testing.kubernetes import Fault, Harm
from tests.engines.kubernetes.lab import TTL_S, claimed, joined, kubernetes_lab, leading, waits

pytestmark = pytest.mark.slow
TEMPORARY = (EngineUnavailable, OutcomeUnknown, Overloaded)
REJECTIONS = {
    "full": {"message": "etcdserver: mvcc: database space exceeded"},
    "webhook-down": {"message": "failed calling webhook"},
    "webhook-denies": {"status": 400, "message": "admission webhook denied the request"},
    "forbidden": {"status": 403, "message": "admission webhook denied the request"},
    "throttled": {"status": 429, "retry_after_s": 60},
}


@pytest.fixture
async def lab(tmp_path):
    async with kubernetes_lab(tmp_path) as lab:
        yield lab


def outage(lab):
    lab.clock.move(3 * TTL_S)
    lab.api.faults.append(Fault(Harm.STATUS, "list", status=503))


async def waiter(lab):
    await leading(await lab.engine())
    engine = await lab.engine()
    _, member = await joined(engine, ttl=3600)
    await waits(engine, member)
    return engine, member


async def test_a_holder_has_its_own_ttl_after_an_outage(lab):
    engine, member = await waiter(lab)
    outage(lab)
    assert (await waits(engine, member)).retry_after == TTL_S
    lab.clock.move(TTL_S)
    await claimed(engine, member)


async def test_a_waiter_with_a_bad_connection_still_replaces_a_dead_holder(lab):
    engine, member = await waiter(lab)
    for _ in range(OUTAGES_MAX):
        outage(lab)
        await waits(engine, member)
    outage(lab)
    await claimed(engine, member)


@contextmanager
def rejected_updates(lab, cause="full"):
    """Reads, creations and deletions still work."""
    fault = Fault(Harm.STATUS, "update", times=10**6, **REJECTIONS[cause])
    lab.api.faults.append(fault)
    yield
    fault.times = 0


@pytest.mark.parametrize("cause", REJECTIONS)
async def test_a_waiter_that_reads_often_gives_a_holder_its_ttl_after_rejected_updates(lab, cause):
    await leading(await lab.engine())
    engine = await lab.engine(timeout_s=2)
    session, member = await joined(engine, ttl=3600)
    await engine.renew(session)
    await waits(engine, member)
    with rejected_updates(lab, cause):
        for _ in range(2):
            for _ in range(3):
                lab.clock.move(TTL_S / 4)
                await waits(engine, member)
            with pytest.raises(TEMPORARY):
                await engine.renew(session)
        lab.clock.move(TTL_S / 2)
    await engine.renew(session)
    assert (await waits(engine, member)).retry_after == TTL_S
    lab.clock.move(TTL_S)
    await claimed(engine, member)


async def test_an_observer_without_a_session_deletes_no_holder_from_a_full_store(lab):
    await leading(await lab.engine())
    observer = await lab.engine()
    await observer.roster("e")
    with rejected_updates(lab):
        lab.clock.move(TTL_S)
        with pytest.raises(Overloaded):
            await observer.roster("e")
    assert (await observer.roster("e")).members
    lab.clock.move(TTL_S)
    assert not (await observer.roster("e")).members


@pytest.mark.parametrize("cause", ["webhook-denies", "forbidden"])
async def test_an_observer_whose_mark_was_rejected_gives_a_holder_its_ttl(lab, cause):
    await leading(await lab.engine())
    observer = await lab.engine()
    await observer.roster("e")
    lab.clock.move(TTL_S - 1)
    (session,) = (await lab.leases.list(f"{KIND}=session")).leases
    with rejected_updates(lab, cause), pytest.raises((NotAllowed, Unsupported)):
        await observer._calls.leases().update(changed(session, annotations={OVERDUE: ",1,1"}))
    lab.clock.move(1)
    assert (await observer.roster("e")).members
    lab.clock.move(TTL_S)
    assert not (await observer.roster("e")).members


async def test_a_holder_does_not_end_its_own_session_while_the_store_is_full(lab):
    engine = await lab.engine()
    session, lead = await leading(engine)
    with rejected_updates(lab):
        lab.clock.move(TTL_S)
        with pytest.raises(Overloaded):
            await engine.renew(session)
    await engine.renew(session)
    assert await claimed(engine, lead.member) == lead


async def test_a_holder_of_another_library_has_its_duration_after_rejected_updates(lab):
    assert await lab.go(duration_s=15).step()
    engine = await lab.engine()
    _, member = await joined(engine, ttl=3600)
    await waits(engine, member)
    with rejected_updates(lab):
        lab.clock.move(15)
        with pytest.raises(Overloaded):
            await engine.claim(member)
    assert (await waits(engine, member)).retry_after == 15
    lab.clock.move(15)
    await claimed(engine, member)


async def test_a_client_that_could_not_open_a_session_gives_a_holder_its_ttl(lab):
    await leading(await lab.engine())
    engine = await lab.engine()
    lab.clock.move(TTL_S)
    lab.api.faults.append(Fault(Harm.STATUS, "create", status=422))
    with pytest.raises(Unsupported):
        await joined(engine)
    _, member = await joined(engine, ttl=3600)
    assert (await waits(engine, member)).retry_after == TTL_S
