"""The order book of one symbol: price first, then time. It knows nothing of replicas.

An order is a line of text::

    limit ID buy 10 100      10 pieces for at most 100 each; what does not trade waits in the book
    market ID sell 5         at any price; what does not trade is cancelled
    replace ID 4 101         other quantity and price; it loses its place unless only the quantity falls
    cancel ID

The first output repeats the order, so the outputs alone tell the whole history.
"""

import json
from bisect import insort
from collections.abc import Sequence
from itertools import islice
from typing import Final, Literal

Side = Literal["buy", "sell"]
DIGITS_MAX: Final = 100
# The json module holds the GIL for a whole call, which would delay lease renewals. So it gets small parts.
PART_ORDERS: Final = 5_000
PART_BYTES: Final = 200_000


class Book:
    """A state machine for `incumbent.recipes.standby`."""

    def __init__(self) -> None:
        self._prices: dict[Side, list[int]] = {"buy": [], "sell": []}  # rising; each has at least one order
        self._queues: dict[Side, dict[int, list[str]]] = {
            "buy": {},
            "sell": {},
        }  # price -> orders, oldest first
        self._orders: dict[str, tuple[Side, int, int]] = {}  # order -> side, price, quantity left

    def apply(self, order: bytes, at_ms: int) -> Sequence[bytes]:  # noqa: ARG002  - no order here has an end
        text = order.decode(errors="replace")
        return [line.encode() for line in (f"order {text}", *self._do(text.split()))]

    def _do(self, words: list[str]) -> list[str]:
        match words:
            case ["limit", name, "buy" | "sell" as side, quantity, price] if _number(quantity) and _number(
                price
            ):
                if name in self._orders:
                    return [f"rejected {name}: the name is taken"]
                return self._trade(name, side, int(quantity), int(price), rests=True)
            case ["market", name, "buy" | "sell" as side, quantity] if _number(quantity):
                limit = 10**18 if side == "buy" else 0
                return self._trade(name, side, int(quantity), limit, rests=False)
            case ["replace", name, quantity, price] if _number(quantity) and _number(price):
                return self._replace(name, int(quantity), int(price))
            case ["cancel", name] if name in self._orders:
                self._remove(name)
                return [f"cancelled {name}"]
            case ["cancel", name]:
                return [f"rejected {name}: not in the book"]
            case _:
                return ["rejected: not an order"]

    def _trade(self, name: str, side: Side, quantity: int, limit: int, *, rests: bool) -> list[str]:
        other: Side = "sell" if side == "buy" else "buy"
        told = []
        while quantity and self._prices[other]:
            best = self._prices[other][0 if other == "sell" else -1]
            if (best > limit) if side == "buy" else (best < limit):
                break
            first = self._queues[other][best][0]
            _, _, waiting = self._orders[first]
            traded = min(quantity, waiting)
            quantity -= traded
            told.append(f"trade {name} {first} {traded} at {best}")
            if traded == waiting:
                self._remove(first)
            else:
                self._orders[first] = (other, best, waiting - traded)
        if quantity and rests:
            self._rest(name, side, quantity, limit)
            told.append(f"rests {name} {quantity} at {limit}")
        elif quantity:
            told.append(f"cancelled {name} {quantity}")
        return told

    def _replace(self, name: str, quantity: int, price: int) -> list[str]:
        if name not in self._orders:
            return [f"rejected {name}: not in the book"]
        side, before, waiting = self._orders[name]
        if price == before and quantity <= waiting:
            self._orders[name] = (side, price, quantity)
            return [f"rests {name} {quantity} at {price}"]
        self._remove(name)
        return self._trade(name, side, quantity, price, rests=True)

    def _rest(self, name: str, side: Side, quantity: int, price: int) -> None:
        if price not in self._queues[side]:
            insort(self._prices[side], price)
            self._queues[side][price] = []
        self._queues[side][price].append(name)
        self._orders[name] = (side, price, quantity)

    def _remove(self, name: str) -> None:
        side, price, _ = self._orders.pop(name)
        self._queues[side][price].remove(name)
        if not self._queues[side][price]:
            del self._queues[side][price]
            self._prices[side].remove(price)

    def dump(self) -> bytes:
        """The waiting orders, oldest first at each price."""
        waiting = (
            (name, side, price, self._orders[name][2])
            for side in ("buy", "sell")
            for price in self._prices[side]
            for name in self._queues[side][price]
        )
        parts = []
        while part := list(islice(waiting, PART_ORDERS)):
            parts.append(json.dumps(part)[1:-1].encode())
        return b"[%b]" % b", ".join(parts)

    def load(self, saved: bytes) -> None:
        self.__init__()  # type: ignore[misc]
        start, last = 1, len(saved) - 1
        while start < last:
            end = saved.find(b"], [", start + PART_BYTES) + 1 or last  # names contain no spaces
            for name, side, price, quantity in json.loads(b"[%b]" % saved[start:end]):
                self._rest(name, side, quantity, price)
            start = end + len(b", ")


def _number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= DIGITS_MAX and 0 < int(text) < 10**12
