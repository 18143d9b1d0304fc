"""Market data: the book's depth and the last trades, from the outputs alone. It sees no order before the book has answered it."""

from collections import Counter
from typing import Final

from incumbent.demo.matching_engine.book import Side

DEPTH: Final = 5
BAR: Final = 30


class MarketData:
    """What a subscriber knows. `take` each output once, in order."""

    def __init__(self) -> None:
        self.last_price = 0
        self.volume = 0
        self._side: Side = "buy"  # of the order that is being answered
        self._is_market = False  # such an order may have the name of another one that waits
        self._waiting: dict[str, tuple[Side, int, int]] = {}  # order -> side, price, quantity

    def take(self, output: bytes) -> None:
        words = output.decode().split()
        if words[:1] == ["order"]:
            self._is_market = words[1:2] == ["market"]
        match words:
            case ["order", "limit" | "market", _, "buy" | "sell" as side, *_]:
                self._side = side
            case ["order", "replace", name, *_] if name in self._waiting:
                self._side = self._waiting[name][0]
            case ["trade", name, other, quantity, "at", price]:
                if not self._is_market:
                    self._waiting.pop(name, None)  # an order that was replaced, and trades at its new price
                self._reduce(other, int(quantity))
                self.last_price = int(price)
                self.volume += int(quantity)
            case ["rests", name, quantity, "at", price]:
                self._waiting[name] = self._side, int(price), int(quantity)
            case ["cancelled", name]:
                self._waiting.pop(name, None)
            case _:
                pass  # a rejection, or the rest of a market order: the book is as it was

    def _reduce(self, name: str, quantity: int) -> None:
        side, price, left = self._waiting.pop(name)
        if left > quantity:
            self._waiting[name] = side, price, left - quantity

    def waiting(self) -> dict[str, tuple[Side, int, int]]:
        """Side, price and quantity of each order in the book."""
        return dict(self._waiting)

    def depth(self, side: Side) -> list[tuple[int, int]]:
        """Price and quantity, the best price first."""
        levels = Counter[int]()
        for own, price, quantity in self._waiting.values():
            if own == side:
                levels[price] += quantity
        return sorted(levels.items(), reverse=side == "buy")

    def picture(self) -> str:
        """The best prices of both sides, and the last trade between them."""
        sells, buys = self.depth("sell")[:DEPTH], self.depth("buy")[:DEPTH]
        most = max((quantity for _, quantity in (*sells, *buys)), default=1)

        def lines(name: str, levels: list[tuple[int, int]]) -> list[str]:
            return [f"{name:>6} {p:>5} {q:>7,}  {'█' * (BAR * q // most)}" for p, q in levels]

        traded = f"{'last':>6} {self.last_price:>5}          {self.volume:,} traded"
        return "\n".join([*lines("sell", sells[::-1]), traded, *lines("buy", buys)])
