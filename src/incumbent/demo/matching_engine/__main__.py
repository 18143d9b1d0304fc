"""Clients trade many symbols on three nodes, which are killed and paused in turn.

At the end, each symbol's trades, responses and market data are compared with those of a book that was never
interrupted.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from random import Random

from incumbent.demo.matching_engine.judge import Market, judge
from incumbent.demo.processes import POLL_S, ExampleProcesses
from incumbent.demo.time_limit import exit_code_of, waiting_for
from incumbent.recipes.standby import ShardedClient
from incumbent.system.interrupt import run_interruptibly
from incumbent.system.unmocked import sleep

REPLICAS = "abc"
TRADERS = "stuv"
BAR_MS = 50
PAUSE_S = 2.5
"""Longer than the nodes' TTL."""
STEP_S_MAX = 60.0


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


class Exchange:
    """The nodes, their client, and what it has seen of each symbol."""

    def __init__(self, url: str, directory: Path, symbols: int) -> None:
        self.nodes = ExampleProcesses("incumbent.demo.matching_engine.replica", REPLICAS)
        self.client = ShardedClient("books", self.nodes.addresses.values())
        self.markets = {f"S{number}": Market() for number in range(symbols)}
        self._url, self._directory, self._is_closing = url, directory, False
        self._probes = {self.client.shard_of(symbol): symbol for symbol in self.markets}

    async def start(self, name: str) -> None:
        await self.nodes.start(name, self._url, name, self.nodes.addresses[name], self._directory / name)
        async with waiting_for(f"node {name} to start", STEP_S_MAX):
            await self.nodes.until_up(name)

    async def send(self, symbol: str, order: bytes) -> None:
        self.markets[symbol].answered(order, await self.client.send(symbol, order))

    async def trade(self, name: str, rng: Random) -> None:
        symbols = list(self.markets)
        while not self._is_closing:
            symbol = rng.choice(symbols)
            await self.send(symbol, any_order(name, len(self.markets[symbol].answers) + 1, rng).encode())

    async def listen(self, shard: int) -> None:
        async with aclosing(self.client.outputs(shard)) as outputs:
            async for symbol, output in outputs:
                feed = self.markets[symbol].feed
                feed.append(output._replace(number=len(feed)))

    async def report(self, event: str) -> None:
        """Print how long it takes until every shard responds."""
        began = time.monotonic()
        async with waiting_for(f"every shard to respond after {event}", STEP_S_MAX):
            await asyncio.gather(*(self.send(symbol, b"cancel nothing") for symbol in self._probes.values()))
        pause_ms = (time.monotonic() - began) * 1000
        orders = sum(len(market.answers) for market in self.markets.values())
        print(f"{event}{pause_ms:>12,.0f} ms{orders:>12,}  {'█' * round(pause_ms / BAR_MS)}")

    async def run(self, rounds: int, seconds: float, rng: Random) -> None:
        """Each round kills one node and pauses another. `seconds` is the total time between the faults."""
        calm_s = seconds / (2 * rounds + 1)
        try:
            await asyncio.gather(*map(self.start, REPLICAS))
            async with self.client, asyncio.TaskGroup() as tasks:
                feeds = [tasks.create_task(self.listen(shard)) for shard in self._probes]
                traders = [tasks.create_task(self.trade(name, Random(rng.random()))) for name in TRADERS]
                for killed, paused in (rng.sample(REPLICAS, 2) for _ in range(rounds)):
                    await sleep(calm_s)
                    await self.nodes.kill(killed)
                    await self.report(f"{killed} is killed")
                    await self.start(killed)
                    await sleep(calm_s)
                    self.nodes.stop(paused)
                    reporting = tasks.create_task(self.report(f"{paused} is paused"))
                    await sleep(PAUSE_S)
                    self.nodes.resume(paused)
                    await reporting
                await sleep(calm_s)
                self._is_closing = True
                async with waiting_for("the last orders and their market data", STEP_S_MAX):
                    await asyncio.gather(*traders)
                    await self._until_feeds_are_complete()
                for feed in feeds:
                    feed.cancel()
        finally:
            await self.nodes.end()

    async def _until_feeds_are_complete(self) -> None:
        for market in self.markets.values():
            while len(market.feed) < sum(len(outputs) for _, outputs in market.answers):
                await sleep(POLL_S)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m incumbent.demo.matching_engine", description=__doc__)
    parser.add_argument("--url", help="the engine that elects the leaders (default: a temporary directory)")
    parser.add_argument(
        "--kills", "--rounds", type=int, default=5, help="how often to kill and pause a node (default: 5)"
    )
    parser.add_argument("--seconds", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--symbols", type=int, default=100)
    options = parser.parse_args(arguments)
    if options.symbols < 1:
        parser.error("--symbols: use 1 or more")
    return exit_code_of(partial(_run_and_check, options))


def _run_and_check(options: argparse.Namespace) -> int:
    print(f"{'':<11}{'no answer for':>15}{'orders':>12}")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        url = options.url or f"local://{directory}/engine"
        exchange = Exchange(url, Path(directory), options.symbols)
        run_interruptibly(exchange.run(options.kills, options.seconds, Random(options.seed)))
    markets = exchange.markets
    wrong = [f"{symbol}: {problem}" for symbol, market in markets.items() for problem in judge(market)]
    orders = sum(len(market.answers) for market in markets.values())
    outputs = sum(len(market.feed) for market in markets.values())
    print(
        f"\nS0\n{markets['S0'].data().picture()}\n\n{orders:,} orders, {outputs:,} outputs, {len(markets):,} symbols"
    )
    print(
        "\n".join(wrong)
        or "checked: book, trades and answers equal those of one book that was never interrupted, for each symbol"
    )
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
