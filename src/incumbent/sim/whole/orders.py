"""What the standby of a simulated world must keep: a state machine that shows all it does, and the judge of that."""

from collections.abc import Sequence
from typing import Final

from incumbent.consensus.api import DurableRecord
from incumbent.errors import invariant

BAD_ORDER: Final = b"bad"
"""Changes the state, and then raises."""


class OrderJudge:
    """Sees each record that any disk has, each order that any replica applies, and each answer."""

    def __init__(self) -> None:
        self.applied: list[bytes] = []
        self.acknowledged: dict[bytes, int] = {}  # order -> its place
        self.epochs: set[int] = set()
        self._stored: dict[tuple[int, int], bytes] = {}

    def stores(self, record: DurableRecord) -> None:
        for entry in record.entries:
            data = self._stored.setdefault((entry.term, entry.index), entry.data or b"")
            self.epochs.add(entry.term)
            invariant(
                data == entry.data, "log: two leaders of one epoch", epoch=entry.term, index=entry.index
            )

    def applies(self, place: int, order: bytes) -> None:
        if place == len(self.applied):
            self.applied.append(order)
        invariant(self.applied[place] == order, "log: two orders at one place", place=place)

    def answered(self, order: bytes, output: bytes) -> None:
        place = int(output.partition(b" ")[0])
        self.acknowledged[order] = place
        invariant(self.applied[place] == order, "log: the answer is of another order", place=place)

    def published(self, place: int, output: bytes) -> None:
        invariant(
            output == b"%d %s" % (place, self.applied[place]), "log: two outputs with one number", place=place
        )

    def ends(self) -> None:
        invariant(len(set(self.applied)) == len(self.applied), "log: an order was applied twice")


class RecordedOrders:
    """A state machine that keeps all orders, and shows the judge what it does."""

    def __init__(self, judge: OrderJudge) -> None:
        self.orders: list[bytes] = []
        self._judge = judge

    def apply(self, order: bytes, at_ms: int) -> Sequence[bytes]:  # noqa: ARG002  - a state machine's
        if order == BAD_ORDER:
            self.orders.append(order)
            raise ValueError("a bad order")
        invariant(self.orders[-1:] != [BAD_ORDER], "log: a rejected order has changed the state")
        place = len(self.orders)
        self._judge.applies(place, order)
        self.orders.append(order)
        return (b"%d %s" % (place, order),)

    def dump(self) -> bytes:
        return b"\n".join(self.orders)

    def load(self, saved: bytes) -> None:
        self.orders = saved.split(b"\n") if saved else []
