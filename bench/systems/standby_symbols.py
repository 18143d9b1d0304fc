"""A matching engine with 1,000 symbols on a ShardedStandby, against one symbol on a Standby.

Each has three nodes with minimum=2, and they take turns. The built-in cluster elects the leaders. Nodes, voters and
the client share this machine. Needs Linux.
"""

import asyncio
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from statistics import median
from typing import Any, Final

import incumbent
from bench.support.nodes import running
from bench.support.report import case, parser, show
from incumbent.demo.processes import ExampleProcesses
from incumbent.recipes import ShardedClient, StandbyClient
from incumbent.recipes.standby.keys import shard_names
from incumbent.recipes.standby.status import read_standby_status

NODES: Final = "abc"
SYMBOLS: Final = [f"S{number}" for number in range(1000)]
IN_FLIGHT: Final = 1024
SETTLED_S: Final = 1.5
SETTLE_S_MAX: Final = 120.0


class Group(ExampleProcesses):
    """Three nodes and their client."""

    def __init__(self, cluster: incumbent.Cluster, url: str, directory: Path, *, is_sharded: bool) -> None:
        sharded, plain = "incumbent.demo.matching_engine.replica", "tests.recipes.standby.one_book_replica"
        super().__init__(sharded if is_sharded else plain, NODES)
        self._cluster, self._url, self._directory, self._numbers = cluster, url, directory, count()
        self.client: Any
        if is_sharded:
            self.client = ShardedClient("books", self.addresses.values())
            self.symbols, self.send = SYMBOLS, self.client.send
            self._elections = shard_names("standby/books", self.client.shards)
        else:
            self.client = StandbyClient("AAPL", self.addresses.values())
            self.symbols, self.send = ["AAPL"], lambda _, order: self.client.send(order)
            self._elections = ["standby/AAPL"]

    async def begin(self, name: str) -> None:
        await self.start(name, self._url, name, self.addresses[name], self._directory / name)
        await self.until_up(name)

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[Group]:
        try:
            for name in NODES:
                await self.begin(name)
            async with self.client:
                await self.settled()
                yield self
        finally:
            await self.end()

    async def leaders(self) -> list[Any]:
        return [await self._cluster.election(name).leader() for name in self._elections]

    async def settled(self) -> list[Any]:
        """The leaders, once all nodes are in sync and nothing has moved for a while."""
        before = None
        async with asyncio.timeout(SETTLE_S_MAX):
            while True:
                sets = [await read_standby_status(self._cluster.engine, name) for name in self._elections]
                is_whole = all(one and len(one.in_sync) == len(NODES) and not one.missing for one in sets)
                queues = [await self._cluster.election(name).candidates() for name in self._elections]
                ranks = [[one.priority for one in queue] for queue in queues]
                # A replica with a negative priority is still catching up, and a preferred one is about to lead.
                is_moving = any(
                    rank < 0 or (len(ranks) > 1 and rank > each[0]) for each in ranks for rank in each[1:]
                )
                now = await self.leaders() if is_whole and not is_moving else None
                if now and all(now) and now == before:
                    return now
                before = now
                await asyncio.sleep(SETTLED_S if now else 0.2)

    async def touch_ms(self, symbols: list[str]) -> float:
        """The time until each symbol has responded to an order."""
        began = time.monotonic()
        await asyncio.gather(*(self.send(symbol, b"cancel nothing") for symbol in symbols))
        return (time.monotonic() - began) * 1000

    async def busiest_share(self) -> float:
        leaders = await self.settled()
        shares = Counter(leaders[self.client.shard_of(symbol)].candidate for symbol in SYMBOLS)
        return max(shares.values()) / len(SYMBOLS)

    async def fail_over(self, turn: int) -> tuple[float, list[int]]:
        """Kill and restart a leader. Returns the outage in ms, and the other nodes' shards that got a new term."""
        before = await self.settled()
        victim = before[turn % len(before)].candidate
        began = time.monotonic()
        await self.kill(victim)
        await self.touch_ms(self.symbols)
        outage_ms = (time.monotonic() - began) * 1000
        await self.begin(victim)
        after = await self.settled()
        return outage_ms, [n for n, one in enumerate(before) if one.candidate != victim and one != after[n]]

    async def trade(self, seconds: float, times_ms: list[float]) -> float:
        """Orders per second. Every second order of a symbol trades, so one book stays as shallow as many."""
        began, earlier = time.monotonic(), len(times_ms)

        async def one_after_another() -> None:
            while (sent := time.monotonic()) < began + seconds:
                lap, at = divmod(next(self._numbers), len(self.symbols))
                await self.send(
                    self.symbols[at], b"limit o%d %b 1 100" % (lap, b"buy" if lap % 2 else b"sell")
                )
                times_ms.append((time.monotonic() - sent) * 1000)

        await asyncio.gather(*(one_after_another() for _ in range(IN_FLIGHT)))
        return (len(times_ms) - earlier) / (time.monotonic() - began)

    def resources(self) -> dict[str, int]:
        """Of the first node."""
        process, files = Path(f"/proc/{self._running[NODES[0]].pid}"), []
        for path in (process / "fd").iterdir():
            with suppress(FileNotFoundError):
                files.append(str(path.readlink()))
        sockets = map(str.split, (process / "net/tcp").read_text().splitlines())
        ports = sum(row[3] == "0A" and f"socket:[{row[9]}]" in files for row in sockets)  # 0A: listening
        return {"ports": ports, "threads": len(list((process / "task").iterdir())), "descriptors": len(files)}


async def footprints(one: Group, many: Group) -> list[dict[str, Any]]:
    cases = []
    for label, group, symbols in (
        ("one standby", one, one.symbols),
        ("100 symbols", many, SYMBOLS[:100]),
        ("1,000 symbols", many, SYMBOLS),
    ):
        time_ms = await group.touch_ms(symbols)
        await group.settled()
        cases.append(case(f"{label}: an order for each symbol", [time_ms], **group.resources()))
    cases[-1]["busiest_share"] = await many.busiest_share()
    return cases


async def rolling_restart(many: Group) -> dict[str, Any]:
    times_ms = []
    for name in NODES:
        await many.leave(name)
        times_ms.append(await many.touch_ms(SYMBOLS))
        await many.begin(name)
        await many.settled()
    return case(
        "1,000 symbols: rolling restart -> all respond", times_ms, busiest_share=await many.busiest_share()
    )


async def failovers(one: Group, many: Group, kills: int) -> list[dict[str, Any]]:
    single, sharded, moved = [], [], 0
    for turn in range(kills):
        single.append((await one.fail_over(turn))[0])
        outage_ms, shards = await many.fail_over(turn)
        sharded.append(outage_ms)
        moved += sum(many.client.shard_of(symbol) in shards for symbol in SYMBOLS)
    ratio = round(median(sharded) / median(single), 2)
    return [
        case("one standby: leader killed -> response", single),
        case("1,000 symbols: node killed -> all respond", sharded, ratio=ratio, other_symbols_moved=moved),
    ]


async def throughput(one: Group, many: Group, rounds: int, seconds: float) -> list[dict[str, Any]]:
    rates: dict[Group, list[float]] = {one: [], many: []}
    times_ms: dict[Group, list[float]] = {one: [], many: []}
    for turn in range(rounds):
        for group in (many, one) if turn % 2 else (one, many):
            rates[group].append(await group.trade(seconds, times_ms[group]))
    single, sharded = round(median(rates[one])), round(median(rates[many]))
    return [
        case(f"one standby: {IN_FLIGHT} orders in flight", times_ms[one], per_second=single),
        case(
            f"1,000 symbols: {IN_FLIGHT} orders in flight",
            times_ms[many],
            per_second=sharded,
            ratio=round(sharded / single, 2),
        ),
    ]


async def measure(directory: Path, kills: int, rounds: int, seconds: float) -> list[dict[str, Any]]:
    async with (
        running(directory) as voters,
        incumbent.connect(voters.url) as cluster,
        Group(cluster, voters.url, directory / "one", is_sharded=False).serving() as one,
        Group(cluster, voters.url, directory / "many", is_sharded=True).serving() as many,
    ):
        cases = await footprints(one, many)
        if kills:
            cases += [await rolling_restart(many), *await failovers(one, many, kills)]
        return cases + await throughput(one, many, rounds, seconds)


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--kills", type=int, default=5, help="of each; 0 also skips the rolling restart")
    arguments.add_argument("--rounds", type=int, default=5, help="of trading on each")
    arguments.add_argument("--seconds", type=float, default=4.0, help="of one round")
    options = arguments.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cases = asyncio.run(measure(Path(directory), options.kills, options.rounds, options.seconds))
    show("standby_symbols", cases, as_json=options.json)


if __name__ == "__main__":
    main()
