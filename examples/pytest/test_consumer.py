# test_consumer.py
import asyncio

import pytest

import incumbent


async def consume(events):
    events.append("subscribed")
    try:
        await asyncio.Event().wait()  # stands in for waiting for messages
    finally:
        events.append("unsubscribed")


def test_consumer_unsubscribes_when_leadership_is_lost(election_engine):
    events = []

    async def lead():
        async with incumbent.connect(election_engine.url) as cluster:
            async with cluster.election("consumer").campaign():
                asyncio.get_running_loop().call_soon(election_engine.end_leases)
                await consume(events)

    with pytest.raises(incumbent.LeadershipLost):
        asyncio.run(lead())
    assert events == ["subscribed", "unsubscribed"]
