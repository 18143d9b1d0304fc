"""Trades one symbol on the processes of a plain `Standby`, for fault-injection tests and benchmarks."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from random import Random

from incumbent.demo.matching_engine.__main__ import REPLICAS, TRADERS, any_order
from incumbent.demo.matching_engine.judge import Market
from incumbent.demo.processes import POLL_S, ExampleProcesses
from incumbent.recipes.standby import StandbyClient


class Replicas(ExampleProcesses):
    """The replicas of one symbol's book, each with a directory that it keeps."""

    def __init__(
        self,
        url: str,
        directory: Path,
        names: str = REPLICAS,
        symbol: str = "AAPL",
        hosts: Mapping[str, str] | None = None,
        module: str = "tests.recipes.standby.one_book_replica",
    ) -> None:
        super().__init__(module, names, hosts)
        self._url, self._directory = url, directory
        self._more = ("insecure",) if hosts else ()  # without TLS beyond this host
        self.symbol = symbol

    async def begin(self, name: str) -> None:
        await self.start(
            name, self._url, name, self.addresses[name], self._directory / name, self.symbol, *self._more
        )

    def client(self) -> StandbyClient:
        return StandbyClient(self.symbol, self.addresses.values())


Fault = Callable[[Replicas, StandbyClient, Market], Awaitable[None]]


async def trade(client: StandbyClient, name: str, market: Market, rng: Random) -> None:
    number = 0
    while not market.closing:
        number += 1
        order = any_order(name, number, rng).encode()
        market.answered(order, await client.send(order))


async def listen(client: StandbyClient, market: Market) -> None:
    """The feed: all outputs, each once."""
    async with aclosing(client.outputs()) as outputs:
        async for output in outputs:
            market.feed.append(output)


async def kill_active(replicas: Replicas, client: StandbyClient, market: Market) -> None:
    """Kill it, record how long no order was answered, and start it again. Two of the three have to run, so the next kill waits for it."""
    name = await active_of(replicas, client)
    await replicas.kill(name)
    await market.next_answer()
    await replicas.begin(name)
    await replicas.until_up(name)


async def active_of(replicas: Replicas, client: StandbyClient) -> str:
    while (active := client.active) is None:
        await asyncio.sleep(POLL_S)
    return next(name for name, address in replicas.addresses.items() if address == active)


async def run(
    url: str,
    directory: Path,
    kills: int,
    seconds: float,
    seed: int,
    *,
    replicas: Replicas | None = None,
    fault: Fault = kill_active,
) -> Market:
    """`fault` happens `kills` times."""
    rng, market, replicas = Random(seed), Market(), replicas or Replicas(url, directory)
    try:
        for name in REPLICAS:
            await replicas.begin(name)
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(replicas.client()) for _ in TRADERS]
            feed = asyncio.create_task(listen(clients[0], market))
            traders = [
                asyncio.create_task(trade(client, name, market, Random(rng.random())))
                for name, client in zip(TRADERS, clients, strict=True)
            ]
            for name in REPLICAS:
                await replicas.until_up(name)
            for _ in range(kills):
                await asyncio.sleep(seconds / (kills + 1))
                await fault(replicas, clients[0], market)
            await asyncio.sleep(seconds / (kills + 1))
            market.closing = True
            await asyncio.gather(*traders)
            while len(market.feed) < sum(len(outputs) for _, outputs in market.answers):
                await asyncio.sleep(0.01)
            feed.cancel()
    finally:
        await replicas.end()
    return market
