"""State machines that would differ between replicas are found before they run."""

import json

import pytest

from incumbent.demo.matching_engine.book import Book
from incumbent.errors import InvalidInput, StateDiverged
from incumbent.recipes.standby.check import check_state_machine
from tests.recipes.standby.replicas import Total

pytestmark = pytest.mark.slow  # each check starts processes


class Names(Total):
    """Greets all that it knows, in the order of a set."""

    def __init__(self):
        self.names = set()

    def apply(self, order, at_ms):
        self.names.add(order.decode())
        return [name.encode() for name in self.names] if order.startswith(b"all") else []

    def dump(self):
        return json.dumps(sorted(self.names)).encode()

    def load(self, saved):
        self.names = set(json.loads(saved))


class Prices(Names):
    """A set of numbers looks alike in every process, but not when it was made from a dump: {8, 0} becomes {0, 8}."""

    def apply(self, order, at_ms):
        self.names.add(int(order))
        return [b"%d" % price for price in self.names]


class Unsorted(Names):
    """Only its state differs."""

    def apply(self, order, at_ms):
        self.names.add(order.decode() if order != b"again" else "x")
        return []

    def dump(self):
        return json.dumps(list(self.names)).encode()


class Angry(Total):
    def apply(self, order, at_ms):
        raise ValueError("no such order")


def test_a_machine_that_depends_on_its_orders_alone_passes():
    check_state_machine(Book, [b"limit %d buy 5 %d" % (n, n % 7) for n in range(50)] + [b"market m sell 99"])


def test_the_first_order_that_differs_is_named():
    orders = [b"%d" % number for number in range(30)]
    with pytest.raises(StateDiverged, match=" 30, b'all 1',"):
        check_state_machine(Names, [*orders, b"all 1", b"all 2"])
    with pytest.raises(StateDiverged, match=" 2, b'1', returns"):
        check_state_machine(Prices, [b"8", b"0", b"1", b"2"])


def test_a_state_that_differs_is_found_between_many_orders():
    orders = [b"x"] * 700 + [b"y", b"z", b"u", b"v", b"w"] + [b"x"] * 900
    with pytest.raises(StateDiverged, match=r" 70[0-4], b'[yzuvw]', dump\(\)"):
        check_state_machine(Unsorted, orders)


def test_what_another_process_cannot_run_is_refused():
    with pytest.raises(InvalidInput, match="cannot be imported"):
        check_state_machine(lambda: Total(), [])  # noqa: PLW0108  - that is the mistake
    with pytest.raises(InvalidInput, match="no such order"):
        check_state_machine(Angry, [b"1"])
