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
        async with incumbent.Client(election_engine.url) as client, client.election("consumer").campaign():
            election_engine.end_leases()
            await consume(events)

    with pytest.raises(incumbent.LeadershipLost):
        asyncio.run(lead())
    assert events == ["subscribed", "unsubscribed"]
