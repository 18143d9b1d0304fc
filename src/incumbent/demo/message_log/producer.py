"""Sends messages to the partitions of topics. Each is appended once, also when an answer is lost and a broker dies."""

import asyncio
import os
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from incumbent.demo.message_log.requests import (
    PRODUCER_BYTES,
    Fetch,
    Fetched,
    Produce,
    Produced,
    encode,
    partition_for,
)
from incumbent.recipes.partition_logs import PartitionClient


@dataclass
class SentTo:
    """What the producer knows of one partition."""

    first: int = 0  # the number of its next message
    after: int = -1  # all its messages so far are below this offset; -1 before the first
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)  # a batch waits for the one before


class Producer:
    def __init__(self, client: PartitionClient) -> None:
        self._client = client
        self._id = os.urandom(PRODUCER_BYTES)
        self._sent = dict[int, SentTo]()

    async def send(self, topic: str, key: bytes, *messages: bytes) -> int:
        """Returns the offset of the last message, when the in-sync replicas have all of them on disk. Waits for as long as that takes. After a
        cancellation it is not known whether they are there."""
        return await self.send_to(partition_for(topic, key), messages)

    async def send_to(self, partition: int, messages: Sequence[bytes]) -> int:
        sent = self._sent.setdefault(partition, SentTo())
        async with sent.turn:
            if sent.after < 0:
                answer = await self._client.ask(partition, encode(Fetch(-1)), idempotent=True)
                sent.after = msgspec.msgpack.decode(answer, type=Fetched).next
            request = Produce(self._id, sent.first, sent.after, tuple(messages))
            sent.first += len(messages)  # also if this is cancelled: the numbers are used up
            answer = await self._client.ask(partition, encode(request), idempotent=True)
            offset = msgspec.msgpack.decode(answer, type=Produced).offset
            sent.after = offset + 1
            return offset
