"""Three replicas of one order book, clients that trade, and an active replica that dies again and again.

    python -m incumbent.demo.matching_engine --kills 10 --seconds 20

At the end you see the book as a subscriber of the market data knows it, and a judge replays all orders on one book that was never interrupted. Trades, outputs and their order have to be the same, and each
client's answers too.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from random import Random

from incumbent.demo.matching_engine.judge import Market, judge
from incumbent.demo.processes import POLL_S, ExampleProcesses
from incumbent.recipes.standby import StandbyClient
from incumbent.system.interrupt import run_interruptibly

REPLICAS = "abc"
TRADERS = "stuv"
BAR_MS = 10


class Replicas(ExampleProcesses):
    """The replicas of one symbol's book, each with a directory that it keeps."""

    def __init__(
        self,
        url: str,
        directory: Path,
        names: str = REPLICAS,
        symbol: str = "AAPL",
        hosts: Mapping[str, str] | None = None,
        module: str = "incumbent.demo.matching_engine.replica",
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


def any_order(name: str, number: int, rng: Random) -> str:
    """Each trader numbers its orders; it changes and cancels its own."""
    side, former = rng.choice(("buy", "sell")), rng.randint(1, number)
    return rng.choices(
        (
            f"limit {name}{number} {side} {rng.randint(1, 50)} {rng.randint(95, 105)}",
            f"market {name}{number} {side} {rng.randint(1, 20)}",
            f"replace {name}{former} {rng.randint(1, 50)} {rng.randint(95, 105)}",
            f"cancel {name}{former}",
        ),
        (6, 1, 1, 2),
    )[0]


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
    """Kill it, show how long no order was answered, and start it again. Two of the three have to run, so the next kill waits for it."""
    name = await active_of(replicas, client)
    await replicas.kill(name)
    await market.next_answer()
    pause_ms = market.pauses_ms[-1]
    print(
        f"{name} is killed{pause_ms:>12,.0f} ms{len(market.answers):>12,}  {'█' * round(pause_ms / BAR_MS)}"
    )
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


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m incumbent.demo.matching_engine", description=__doc__)
    parser.add_argument(
        "--url", help="the engine that elects the active replica (default: a temporary directory)"
    )
    parser.add_argument(
        "--kills", "--rounds", type=int, default=5, help="how often to kill the active replica (default: 5)"
    )
    parser.add_argument("--seconds", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args(arguments)
    print(f"{'':<11}{'no answer for':>15}{'orders':>12}")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        url = options.url or f"local://{directory}/engine"
        market = run_interruptibly(run(url, Path(directory), options.kills, options.seconds, options.seed))
    wrong = judge(market)
    print(f"\n{market.data().picture()}\n\n{len(market.answers):,} orders, {len(market.feed):,} outputs")
    print(
        "\n".join(wrong)
        or "checked: book, trades and answers equal those of one book that was never interrupted"
    )
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
