"""A watch that fails is repeated after growing pauses, because each attempt lists the namespace."""

import asyncio
import logging

import pytest

from incumbent.engines.kubernetes import informer
from incumbent.testing.kubernetes import Fault, Harm, KubernetesFake
from tests.engines.kubernetes.lab import KubernetesLab, joined

GROWING = [0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 2.0, 2.0]


@pytest.fixture
async def lab(tmp_path):
    async with KubernetesFake() as fake:
        lab = KubernetesLab(fake, tmp_path)
        yield lab
        await lab.close()


@pytest.fixture
def pauses(monkeypatch):
    """The informer's pauses, which take no time. It waits until the test has taken each."""
    queue = asyncio.Queue(1)
    monkeypatch.setattr(informer, "sleep", queue.put)
    monkeypatch.setattr(informer, "STEADY_S", 3600.0)
    return queue


async def take(pauses, count):
    async with asyncio.timeout(30):
        return [await pauses.get() for _ in range(count)]


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]


@pytest.mark.parametrize("status", [403, 410, 429, 503])
async def test_the_pauses_grow(status, lab, pauses):
    lab.api.faults.append(Fault(Harm.STATUS, "watch", status=status, times=100))
    await lab.engine()
    assert await take(pauses, len(GROWING)) == GROWING


@pytest.mark.parametrize(("header", "pause_s"), [(7, 7), (86_400, informer.RETRY_AFTER_S_MAX)])
async def test_retry_after_is_honoured_within_a_limit(header, pause_s, lab, pauses):
    lab.api.faults.append(Fault(Harm.STATUS, "watch", status=429, retry_after_s=header, times=100))
    await lab.engine()
    assert await take(pauses, 2) == [pause_s, pause_s]


async def test_a_slow_refusal_does_not_count_as_a_working_stream(lab, pauses, monkeypatch, caplog):
    monkeypatch.setattr(informer, "STEADY_S", 0.0)
    lab.api.forbidden.add("watch")
    await lab.engine()
    assert await take(pauses, 4) == GROWING[:4]
    (warning,) = warnings(caplog)
    assert "not allowed: watch on Leases" in warning


async def test_a_working_stream_resets_the_pauses_and_the_warning(lab, pauses, monkeypatch, caplog):
    monkeypatch.setattr(informer, "STEADY_S", 0.0)
    lab.api.faults.append(Fault(Harm.STATUS, "watch", status=429, times=3))
    engine = await lab.engine()
    assert await take(pauses, 3) == GROWING[:3]
    _, member = await joined(engine)
    async with asyncio.timeout(30):
        while lab.api.requests.count(("watch", "")) < 4 or engine._informer.lease(member.id) is None:
            await asyncio.sleep(0.01)
    await asyncio.sleep(0.05)  # the fake has begun the stream
    lab.api.faults.append(Fault(Harm.STATUS, "watch", status=429))
    lab.api.end_watches()
    assert await take(pauses, 2) == GROWING[:2]
    assert len(warnings(caplog)) == 2
