"""A broker: ``python -m incumbent.demo.message_log.broker URL NODE HOST:PORT DIRECTORY [ADDRESS]``."""

import asyncio
import sys
from itertools import islice
from struct import Struct
from typing import Final

import msgspec

import incumbent
from incumbent.demo.message_log.requests import (
    PRODUCER_BYTES,
    TOPICS,
    Fetch,
    Fetched,
    Produce,
    Produced,
    decode_request,
    encode,
)
from incumbent.errors import InvalidInput
from incumbent.recipes.partition_logs import LedPartition, PartitionLogs
from incumbent.system.unmocked import sleep

HEAD: Final = Struct(f"!{PRODUCER_BYTES}sQ")
"""In front of each message: who produced it, and its number."""
PRODUCERS_MAX: Final = 10_000
SEARCHED_AT_ONCE: Final = 10_000
"""Messages in one turn of the event loop."""
TTL_S: Final = 2.0


class TopicPartition:
    """Answers the clients of one partition, for one epoch in which this broker leads it."""

    def __init__(self, led: LedPartition) -> None:
        self._led = led
        self._next = dict[bytes, int]()  # producer -> the number of its next message

    async def answer(self, request: bytes) -> bytes:
        try:
            asked = decode_request(request)
        except msgspec.MsgspecError as error:
            raise InvalidInput("request", str(error), "use the client of this release") from error
        if isinstance(asked, Produce):
            return encode(Produced(await self._produce(asked)))
        return encode(await self._fetch(asked))

    async def _produce(self, produce: Produce) -> int:
        """Append what is not there yet, and return the last message's offset once it is committed."""
        there = dict[int, int]()
        if produce.first != self._next.get(produce.producer):  # the first from this producer, or sent again
            there = await self._find(produce)
        new = [
            HEAD.pack(produce.producer, number) + message
            for number, message in enumerate(produce.messages, produce.first)
            if number not in there
        ]
        if len(self._next) == PRODUCERS_MAX:
            self._next.clear()  # they are searched for in the log
        self._next[produce.producer] = produce.first + len(produce.messages)
        if new:
            return await self._led.append(new) + len(new) - 1
        last = max(there.values())
        await self._led.until_committed(last + 1)
        return last

    async def _find(self, produce: Produce) -> dict[int, int]:
        """The producer's messages that a former leader appended, or this one before its answer was lost: number -> offset.

        Nothing waits after the last look, so nothing can be appended between it and what the caller appends.
        """
        found, begin = dict[int, int](), produce.after
        while begin < self._led.end:
            if begin > produce.after:
                await sleep(0)  # others get their turn
            for offset, record in islice(self._led.appended_since(begin), SEARCHED_AT_ONCE):
                producer, number = HEAD.unpack_from(record)
                if producer == produce.producer:
                    found[number] = offset
                begin = offset
            begin += 1
        return found

    async def _fetch(self, fetch: Fetch) -> Fetched:
        if fetch.offset < 0:
            return Fetched((), self._led.committed)
        found = await self._led.read(fetch.offset)
        return Fetched(tuple((offset, record[HEAD.size :]) for offset, record in found.records), found.next)


async def main(url: str, node: str, listen: str, directory: str, address: str = "") -> None:
    async with incumbent.connect(url, ttl=TTL_S) as cluster:
        await PartitionLogs(
            cluster, "message-log", node=node, listen=listen, address=address, directory=directory,
            partitions=sum(TOPICS.values()), replicas=3, minimum=2,
        ).serve(TopicPartition)  # fmt: skip


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
