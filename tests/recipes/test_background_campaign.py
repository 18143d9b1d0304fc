"""A campaign with start, stop and a flag."""

import asyncio
import time

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, Unsupported
from incumbent.recipes import BackgroundCampaign, background_campaign
from tests.leadership import lab
from tests.leadership.blocking.test_blocking import until
from tests.leadership.hosts.test_application_cluster import cluster, evict, other, run
from tests.sim.loop import simulate

__all__ = ["cluster", "other", "run"]


def test_the_flag_moves_to_the_next_candidate_after_a_loss_and_after_stop(cluster, other):
    first = BackgroundCampaign(cluster.election("e"), "address").start().start()
    until(lambda: first.is_leader)
    leader = other.election("e").leader()
    assert (leader.token, leader.value) == (first.term.token, b"address")
    second = BackgroundCampaign(other.election("e")).start()
    until(lambda: len(other.election("e").candidates()) == 2)
    assert not second.is_leader
    evict(other, "e")
    until(lambda: second.is_leader and not first.is_leader)
    second.stop()
    assert second.term is None
    until(lambda: first.is_leader)
    first.stop()
    first.stop()
    assert other.election("e").candidates() == ()
    until(lambda: first.start().is_leader)


def test_async_code_can_start_and_stop_a_campaign(run, other):
    async def main(cluster):
        campaign = BackgroundCampaign(cluster.election("e")).start()
        await lab.until(lambda: campaign.is_leader)
        await campaign.stop_async()
        assert not campaign.is_leader
        assert other.election("e").candidates() == ()

    run(main)


def test_closing_the_cluster_ends_its_campaigns_without_a_warning(run, cluster, other, caplog):
    async def main(cluster):
        campaigns = [BackgroundCampaign(cluster.election("e")).start() for _ in range(2)]
        await lab.until(lambda: any(campaign.is_leader for campaign in campaigns))

    run(main)
    cluster.close()
    assert other.election("e").candidates() == ()
    assert caplog.messages == []


@pytest.mark.slow
async def test_the_flag_is_false_after_a_pause_before_the_event_loop_has_run(tmp_path):
    async with incumbent.connect(tmp_path, ttl=1) as own:
        campaign = BackgroundCampaign(own.election("e")).start()
        await lab.until(lambda: campaign.is_leader)
        time.sleep(1)
        assert not campaign.is_leader
        await lab.until(lambda: campaign.is_leader)
        with pytest.raises(Unsupported, match="stop_async"):
            campaign.stop()


def test_a_rejection_is_logged_and_retried(cluster, monkeypatch, caplog):
    async def reject(*_, **__):
        raise NotAllowed("wrong password")

    monkeypatch.setattr(background_campaign, "REJECTED_S", 0.01)
    with monkeypatch.context() as patch:
        patch.setattr(registry, "connect", reject)
        campaign = BackgroundCampaign(cluster.election("e")).start()
        until(lambda: "wrong password" in caplog.text)
    until(lambda: campaign.is_leader)


def test_a_campaign_that_was_never_started_warns_once(cluster, caplog):
    campaign = BackgroundCampaign(cluster.election("e"))
    assert [campaign.is_leader, campaign.is_leader] == [False, False]
    assert ["call start()" in message for message in caplog.messages] == [True]


def test_a_cluster_in_place_of_an_election_is_rejected(cluster):
    with pytest.raises(InvalidInput, match=r"cluster\.election"):
        BackgroundCampaign(cluster)


def test_a_waiter_that_is_stopped_just_as_a_read_fails_leaves_the_queue():
    async def scenario(sim):
        world = lab.Lab(sim)
        engine = world.engine()
        stops = []

        async def stop_and_fail(method):
            if method == "roster" and not stops:
                stops.append(asyncio.create_task(waiter.stop_async()))
                raise EngineUnavailable("dropped")

        async with (
            world.connect() as first,
            world.connect(engine) as second,
            first.election("e", candidate="a").campaign(),
        ):
            waiter = BackgroundCampaign(second.election("e", candidate="b"))
            engine.on_request = stop_and_fail
            waiter.start()
            await asyncio.sleep(lab.TTL_S)
            assert [stop.done() for stop in stops] == [True]
            assert world.members() == ["a"]

    simulate(scenario, seed=0)
