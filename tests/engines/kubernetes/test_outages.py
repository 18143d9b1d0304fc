"""An outage of the API server doesn't count against a holder."""

import pytest

from incumbent.engines.expiry import OUTAGES_MAX
from incumbent.testing.kubernetes import Fault, Harm
from tests.engines.kubernetes.lab import TTL_S, claimed, joined, kubernetes_lab, leading, waits

pytestmark = pytest.mark.slow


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
