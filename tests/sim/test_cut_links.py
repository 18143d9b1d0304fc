"""The simulator demands progress while remote clients cannot reach the leader."""

import pytest

from incumbent.errors import InvariantViolated
from incumbent.sim.run import run
from incumbent.sim.run_config import Gear, RunConfig
from incumbent.sim.whole import cut_links, world
from incumbent.voter.serving.relay import Relay
from incumbent.voter.transport.frames import Renew

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def in_every_seed_with_a_short_ttl(monkeypatch):
    monkeypatch.setattr(cut_links, "SHARE_OF_SEEDS", 1.0)
    monkeypatch.setattr(world, "CUT_LINKS_TTL_FACTOR", 1 / world.TTL_S)  # a TTL of 1 s


def simulate(seed, protocol="raft"):
    return run(RunConfig(seed=seed, nodes=3, events=200, plan="none", protocol=protocol, gear=Gear.WHOLE))


@pytest.mark.parametrize(("seed", "protocol"), [(0, "raft"), (1, "raft"), (2, "paxos"), (3, "zab")])
def test_terms_last_and_work_continues_behind_cut_links(seed, protocol):
    assert simulate(seed, protocol).leaderships > 0


def test_a_run_with_cut_links_is_repeatable():
    assert simulate(0) == simulate(0)


@pytest.mark.parametrize(("renewals", "failure"), [(False, "lost its term"), (True, "acquire and release")])
def test_the_check_fails_if_followers_relay_only_some_requests(monkeypatch, renewals, failure):
    leader_for = Relay.leader_for

    def only_some(self, call):
        return leader_for(self, call) if isinstance(call.request, Renew) == renewals else None

    monkeypatch.setattr(Relay, "leader_for", only_some)
    with pytest.raises(InvariantViolated, match=failure):
        simulate(0)
