"""The tutorial's matching engine goes through the manual's procedures while clients trade."""

import asyncio
import random
import shutil
from contextlib import asynccontextmanager
from runpy import run_path

import pytest

from incumbent.cli import main
from incumbent.recipes import ShardedClient
from tests.examples import ROOT
from tests.net.ports import free_port
from tests.recipes.standby.replicas import steady
from tests.recipes.standby.test_sharded import Nodes

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(280)]
Book = run_path(str(ROOT / "examples/matching_engine/book.py"))["Book"]
SYMBOLS = [f"S{number}" for number in range(24)]
CAPPED = b"capped at 5"


class CappedBook(Book):
    """Under version 2 of the rules, an order is for at most 5."""

    rules_version = 2

    def use_rules(self, version):
        self.version = version

    def apply(self, order, at_ms):
        if self.version == 1:
            return super().apply(order, at_ms)
        owner, side, quantity, price = order.split()
        return [*super().apply(b"%b %b %d %b" % (owner, side, min(5, int(quantity)), price), at_ms), CAPPED]


class Trader:
    """Checks each response for one symbol against a book in this process."""

    def __init__(self, symbol):
        self.symbol, self.random, self.orders, self.book = symbol, random.Random(symbol), [], CappedBook()
        self.book.use_rules(1)

    async def trade(self, client, done):
        while not done.is_set():
            side, draw = self.random.choice([b"buy", b"sell"]), self.random.randint
            order = b"o%d %b %d %d" % (len(self.orders), side, draw(1, 9), draw(98, 102))
            outputs = list(await client.send(self.symbol, order))
            if CAPPED in outputs:
                self.book.use_rules(2)
            assert outputs == self.book.apply(order, 0)
            self.orders.append((self.book.version, order))
            await asyncio.sleep(0.02)

    def rewind(self, dump, at_least):
        """Return to the point, not before `at_least` orders, at which the book had this state."""
        orders, self.orders, self.book = self.orders, [], CappedBook()
        for version, order in orders:
            self.book.use_rules(version)
            self.book.apply(order, 0)
            self.orders.append((version, order))
            if len(self.orders) >= at_least and self.book.dump() == dump:
                return
        pytest.fail(f"{self.symbol} never had the restored book")


def books_on(node):
    return {
        key[1:].decode(): book.dump() for shard in node._shards for key, book in shard.keyed.machines.items()
    }


async def test_every_book_equals_a_single_process_run_after_the_procedures_of_a_year(tmp_path):
    traders, names = [Trader(symbol) for symbol in SYMBOLS], "abc"

    @asynccontextmanager
    async def trading(addresses):
        async with ShardedClient("total", addresses) as client, asyncio.TaskGroup() as group:
            done = asyncio.Event()
            for trader in traders:
                group.create_task(trader.trade(client, done))
            yield
            done.set()

    async def ready():
        """Until all nodes are ready and lead their share, and every symbol has traded since."""

        def are_ready():
            each = [nodes.standbys[name].status() for name in nodes.tasks if name in nodes.standbys]
            return len(each) == len(nodes.tasks) and all(one.active and not one.problem for one in each)

        await nodes.until(are_ready, 60)
        await traded()

    async def traded():
        counts = {trader: len(trader.orders) + 3 for trader in traders}
        await nodes.until(lambda: all(len(trader.orders) >= count for trader, count in counts.items()))

    def start(name, **options):
        nodes.standbys.pop(name, None)
        nodes.start(name, nodes=list(names), machine=CappedBook, **options)

    async def restart_each():
        for name in tuple(nodes.tasks):
            await nodes.stop(name)
            start(name)
            await ready()

    async def command(verb, *words):
        assert (
            await asyncio.to_thread(main, [verb, f"local://{tmp_path}/engine", "standby/total", *words]) == 0
        )

    async def assert_books():
        expected = {trader.symbol: trader.book.dump() for trader in traders}
        await nodes.until(lambda: all(books_on(nodes.standbys[name]) == expected for name in nodes.tasks))

    async with steady(tmp_path, kind=Nodes, machine=Book, minimum=2, snapshot_every=300) as nodes:
        async with trading(list(nodes.addresses.values())):
            await ready()

            await restart_each()  # new rules
            await nodes.until(lambda: all(trader.book.version == 2 for trader in traders))

            names, nodes.addresses["d"] = "abcd", f"127.0.0.1:{free_port()}"  # a fourth node
            await restart_each()
            start("d")
            await ready()

            await nodes.stop("b")  # a replacement, with an empty disk at a new address
            shutil.rmtree(tmp_path / "b")
            nodes.addresses["b"] = f"127.0.0.1:{free_port()}"
            start("b")
            await ready()

            backed_up = [len(trader.orders) for trader in traders]  # a backup
            await command("drain", "c", "--wait", "60")
            await nodes.stop("c")
            await asyncio.to_thread(shutil.copytree, tmp_path / "c", tmp_path / "backup")
            await traded()
            start("c")
            await command("undrain", "c")
            await ready()
        await assert_books()

        await nodes.stop_all()  # a restore, after the loss of every disk
        for name in ("engine", *names):
            shutil.rmtree(tmp_path / name)
        shutil.copytree(tmp_path / "backup", tmp_path / "c")
        start("c", force=range(6))
        await nodes.until(lambda: "c" in nodes.standbys and nodes.standbys["c"].status().active_shards == 6)
        for name in "abd":
            start(name)
        await nodes.leading(a=2, b=2, c=1, d=1)
        await nodes.until(lambda: not nodes.standbys["c"].status().unapplied)
        restored = books_on(nodes.standbys["c"])
        for trader, count in zip(traders, backed_up, strict=True):
            trader.rewind(restored[trader.symbol], count)
        async with trading(list(nodes.addresses.values())):
            await nodes.stop("c")
            start("c")
            await ready()
        await assert_books()
        assert not list(tmp_path.glob("*/*/aside-*"))
