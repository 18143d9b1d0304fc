# trade.py
import asyncio
import random
import time

from book import Book
from incumbent.recipes import ShardedClient


def orders():
    end = time.monotonic() + 10
    while time.monotonic() < end:
        yield f"ann {random.choice(['buy', 'sell'])} {random.randint(1, 9)} {random.randint(98, 102)}"
    yield from ("bob buy 1000000 999", "bob sell 2000000 1")


async def trade(books, symbol):
    expected = Book()
    for order in map(str.encode, orders()):
        assert list(await books.send(symbol, order)) == expected.apply(order, 0)


async def main():
    async with ShardedClient("books", ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"]) as books:
        await asyncio.gather(*(trade(books, f"S{number}") for number in range(1000)))
    print("all 1,000 books are correct")


asyncio.run(main())
