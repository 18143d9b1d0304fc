"""Replicas restart, lose their engine and their connections by chance: every order is applied once, and every output comes once."""

import asyncio
from contextlib import AsyncExitStack, aclosing
from random import Random

import pytest

from incumbent.recipes.standby.streams import FrameStream
from tests.leadership.lab import cut, mend
from tests.recipes.standby.replicas import running
from tests.recipes.standby.test_faults import OnStranger

FAULTS = 10


@pytest.mark.slow
async def test_chance_loses_and_doubles_nothing(tmp_path, monkeypatch):
    """P60 P70 P71."""
    rng, streams, answers, feed = Random(5), [], [], []
    made = FrameStream.connection_made
    monkeypatch.setattr(
        FrameStream,
        "connection_made",
        lambda stream, transport: (streams.append(transport), made(stream, transport)),
    )

    async def trade(client):
        while len(hit) < FAULTS:
            answers.extend(await client.send(b"1"))

    async def listen(client):
        async with aclosing(client.outputs()) as outputs:
            async for output in outputs:
                feed.append((output.number, int(output.data)))  # noqa: PERF401  - it never ends

    async def restart(*names):
        for name in names:
            await replicas.stop(name)
        await asyncio.sleep(rng.random() / 5)
        for name in names:
            replicas.start(name)

    async def lose_engine(name):
        cut(replicas.engines[name])
        await asyncio.sleep(rng.random())
        mend(replicas.engines[name])

    async def lose_connections():
        for transport in streams:
            if rng.random() < 0.4:
                transport.abort()

    hit = []
    async with AsyncExitStack() as stack:
        replicas = await stack.enter_async_context(
            running(tmp_path, kind=OnStranger, minimum=2, snapshot_every=50)
        )
        clients = [await stack.enter_async_context(replicas.client()) for _ in range(2)]
        listening = asyncio.create_task(listen(clients[0]))
        trading = [asyncio.create_task(trade(client)) for client in clients for _ in range(4)]
        while len(hit) < FAULTS:
            one, other, _ = rng.sample("abc", 3)
            fault, *names = rng.choice(
                ((restart, one), (restart, one, other), (lose_engine, one), (lose_connections,))
            )
            await fault(*names)
            before = len(answers)
            await replicas.until(lambda: len(answers) > before + 20)  # noqa: B023
            hit.append(one)
        await asyncio.wait_for(asyncio.gather(*trading), 20)
        await replicas.until(lambda: len(feed) >= len(answers))
        listening.cancel()
    assert sorted(map(int, answers)) == list(range(1, len(answers) + 1))
    assert feed == [(number, number + 1) for number in range(len(answers))]
