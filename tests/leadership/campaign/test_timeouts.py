"""Timeouts report the engine's last error, and are extended only for holders that may be dead."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest

from incumbent.cli import main
from incumbent.engines import registry
from incumbent.errors import EngineError, EngineUnavailable
from incumbent.leadership.campaign.wait_limit import EXPIRIES_MAX, TimeIsUp, within
from incumbent.leadership.state.dead_members import SLACK_S
from incumbent.ports import report_retry
from incumbent.recipes.lock import Lock
from incumbent.recipes.membership import Membership
from incumbent.recipes.semaphore import Semaphore
from tests.engines.stranger import StrangerEngine, StrangerStore
from tests.leadership.lab import Lab, mend
from tests.sim.loop import simulate


async def enter(block, timeout=None):
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout), block as value:
            return value


WAITS = {
    "lock": lambda cluster: enter(Lock(cluster, "x").try_hold(1, raise_on_outage=False)),
    "semaphore": lambda cluster: enter(Semaphore(cluster, "x", 1).try_hold(1, raise_on_outage=False)),
    "campaign": lambda cluster: enter(cluster.election("x").campaign(), 1),
    "join": lambda cluster: enter(Membership(cluster, "x").join(), 1),
    "leader": lambda cluster: cluster.election("x").leader(),
    "members": lambda cluster: Membership(cluster, "x").members(),
}


async def fails(_):
    raise EngineUnavailable("disk is full")


async def retries(_):
    report_retry(EngineUnavailable("disk is full"))
    await asyncio.Event().wait()


async def hangs(_):
    await asyncio.Event().wait()


@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize(("fault", "text"), [(fails, "disk is full"), (retries, "disk is full"), (hangs, "")])
def test_a_timeout_reports_the_last_error_until_the_engine_recovers(wait, fault, text, caplog):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            engine.on_request = fault
            assert not await WAITS[wait](cluster)
            assert cluster.last_error is not None
            assert text in str(cluster.last_error)
            (line,) = [line for line in caplog.messages if "last error" in line]
            assert text in line
            mend(engine)
            await asyncio.sleep(30)
            await WAITS[wait](cluster)
            assert cluster.last_error is None

    simulate(story, seed=1)


def test_a_rejected_join_is_reported_while_renewals_succeed():
    async def rejects(method):
        if method in ("stand", "join"):
            raise EngineError("wrong number of arguments")

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            assert await enter(Lock(cluster, "x").hold())
            engine.on_request = rejects
            for _ in range(2):
                assert await enter(Lock(cluster, "x").try_hold(20, raise_on_outage=False)) is None
                assert "wrong number" in str(cluster.last_error)

    simulate(story, seed=1)


@pytest.mark.parametrize(
    ("suspect_s", "waited_s"), [(0, 1), (0.5, 1), (2, 2), (1000, 1 + EXPIRIES_MAX * (3 + SLACK_S))]
)
def test_an_extension_ends_with_the_suspicion_and_is_bounded(suspect_s, waited_s, caplog, monkeypatch):
    async def story(sim):
        lab = Lab(sim)
        engine, now = lab.engine(), asyncio.get_running_loop().time
        read = engine.roster

        async def roster(group):
            found, left = await read(group), 3.0 if now() - began < suspect_s else None
            return replace(found, members=tuple(replace(m, expires_in=left) for m in found.members))

        monkeypatch.setattr(engine, "roster", roster)
        async with lab.connect() as one, Lock(one, "x").hold(), lab.connect(engine) as two:
            began = now()
            with pytest.raises(TimeIsUp):  # as for `incumbent run --wait 1`
                await within(enter(Lock(two, "x").hold()), 1, lambda: 0.0)
            assert now() - began == pytest.approx(waited_s, abs=0.3)
            assert two.last_error is None

    simulate(story, seed=1)
    assert "last error" not in caplog.text


@pytest.mark.slow
def test_status_prints_the_last_error(monkeypatch, capsys, tmp_path):
    async def look(_):
        engine = StrangerEngine(StrangerStore(lambda: 0))
        engine.on_request = fails
        return engine

    monkeypatch.setattr(registry, "look", look)
    assert main(["status", "--timeout", "0.5", f"local://{tmp_path}", "x"]) == 2
    assert "last error: EngineUnavailable: disk is full" in capsys.readouterr().out
