"""A leader that cannot commit steps down. Time is simulated."""

import pytest

from incumbent.sim.run import build
from incumbent.sim.run_config import Gear, RunConfig
from incumbent.sim.whole.streams import SimStream
from incumbent.sim.whole.world import TTL_S

pytestmark = pytest.mark.slow
TTL_NS = int(TTL_S * 1e9)


@pytest.fixture(params=[TTL_S / 4, 5 * TTL_S], ids=["short patience", "long patience"])
def world(request):
    world, chaos = build(
        RunConfig(seed=1, nodes=3, events=200_000, plan="crashes", gear=Gear.STANDBY), trace=False
    )
    chaos.stop()
    world.stop_clients()
    world._patience_s = request.param
    world._until(lambda: world.judge.acknowledged and leader(world).standby.status().in_sync == 3, "no start")
    yield world
    world.close()


def leader(world):
    return next(one for one in world._replicas.values() if one.standby.is_active)


def stall_disk(world, replica, ttls):
    replica.storage._busy_ns = world.kernel.now_ns + int(ttls * TTL_NS)


def serves_within(world, ttls):
    world.run_for(TTL_NS // 4)  # for responses that are on their way
    before = len(world.judge.acknowledged)
    world.run_for(ttls * TTL_NS - TTL_NS // 4)
    return len(world.judge.acknowledged) > before


def break_replication(monkeypatch, is_broken, *, resets):
    write = SimStream.write

    def broken(stream, data):
        if not (stream._protocol.follower and is_broken(stream)):
            write(stream, data)
        elif resets:
            stream.abort()

    monkeypatch.setattr(SimStream, "write", broken)


def test_stalled_disk_moves_leadership_within_three_ttls(world, caplog):
    stall_disk(world, leader(world), 100)
    assert serves_within(world, 3)
    assert caplog.text.count("steps down: its disk is stalled") == 1


@pytest.mark.parametrize("resets", [False, True])
def test_unreachable_leader_is_replaced_within_three_ttls(world, resets, monkeypatch, caplog):
    first = leader(world)
    break_replication(monkeypatch, lambda stream: stream.process is first.process, resets=resets)
    assert serves_within(world, 3)
    assert caplog.text.count("steps down: too few followers") == 1


def test_followers_that_were_dropped_without_missing_a_commit_can_still_lead(world, monkeypatch):
    first = leader(world)
    monkeypatch.setattr(first.standby._monitor._stall, "is_stalled", lambda *_, **__: False)
    break_replication(monkeypatch, lambda _: True, resets=False)
    world.run_for(7 * TTL_NS)
    assert len(first.standby._known.eligible) == 2


def test_follower_that_missed_a_commit_does_not_become_eligible(world, monkeypatch):
    """P60."""
    first = leader(world)
    monkeypatch.setattr(first.standby._monitor._stall, "is_stalled", lambda *_, **__: False)
    early, late = (one for one in world._replicas.values() if one is not first)
    stall_disk(world, early, 100)
    assert serves_within(world, 7)
    stall_disk(world, late, 100)
    world.run_for(7 * TTL_NS)
    assert set(first.standby._known.eligible) == {late.standby.node}


def test_short_stall_and_slow_follower_move_nothing(world):
    first, epochs = leader(world), set(world.judge.epochs)
    stall_disk(world, first, 0.7)
    assert serves_within(world, 2)
    stall_disk(world, next(one for one in world._replicas.values() if one is not first), 100)
    assert serves_within(world, 7)
    assert world.judge.epochs == epochs


def test_leadership_does_not_circle(world, monkeypatch, caplog):
    break_replication(monkeypatch, lambda _: True, resets=False)
    assert not serves_within(world, 15)
    assert 1 <= caplog.text.count("steps down") <= 3
