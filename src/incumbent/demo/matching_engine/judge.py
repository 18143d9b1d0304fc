"""Compares what clients and the feed saw with one book that was never interrupted."""

import json
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from incumbent.demo.matching_engine.book import Book
from incumbent.demo.matching_engine.feed import MarketData
from incumbent.recipes.standby import StandbyOutput
from incumbent.system.unmocked import sleep


@dataclass
class Market:
    answers: list[tuple[bytes, tuple[bytes, ...]]] = field(default_factory=list)  # order, outputs
    feed: list[StandbyOutput] = field(default_factory=list)
    pauses_ms: list[float] = field(default_factory=list)
    answered_at: float = 0.0
    closing: bool = False

    async def next_answer(self) -> None:
        """Wait for it, and note how long that took."""
        began = time.monotonic()
        while self.answered_at < began:
            await sleep(0.001)
        self.pauses_ms.append((self.answered_at - began) * 1000)

    def data(self) -> MarketData:
        """What a subscriber of the feed knows."""
        data = MarketData()
        for output in self.feed:
            data.take(output.data)
        return data

    def answered(self, order: bytes, outputs: tuple[bytes, ...]) -> None:
        self.answers.append((order, outputs))
        self.answered_at = time.monotonic()


def judge(market: Market) -> list[str]:
    """What is wrong; nothing, if all is well."""
    wrong = []
    if [output.number for output in market.feed] != list(range(len(market.feed))):
        wrong.append("an output is missing, or duplicated")
    told = [output.data for output in market.feed]
    book, applied = Book(), defaultdict[bytes, Counter[tuple[bytes, ...]]](Counter)
    at = 0
    while at < len(told):
        order = told[at].removeprefix(b"order ")
        outputs = tuple(book.apply(order, 0))
        if tuple(told[at : at + len(outputs)]) != outputs:
            return [*wrong, f"output {at}: {told[at : at + len(outputs)]} instead of {outputs}"]
        applied[order][outputs] += 1
        at += len(outputs)
    if market.data().waiting() != {
        name: (side, price, left) for name, side, price, left in json.loads(book.dump())
    }:
        wrong.append("the market data show a different book")
    answered = defaultdict[bytes, Counter[tuple[bytes, ...]]](Counter)
    for order, outputs in market.answers:
        answered[order][outputs] += 1
    for order in applied.keys() | answered.keys():
        if applied[order] != answered[order]:
            wrong.append(
                f"{order.decode()!r} was applied as {applied[order]}, and answered as {answered[order]}"
            )
    return wrong
