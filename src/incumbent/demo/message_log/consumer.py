"""Reads the committed messages of a topic, in the order of each partition, and says where to continue."""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from typing import Final, NamedTuple

import msgspec

from incumbent.demo.message_log.requests import Fetch, Fetched, encode, partitions_of
from incumbent.errors import IncumbentError
from incumbent.recipes.partition_logs import PartitionClient

READ_AHEAD_MAX: Final = 1000


class TopicMessage(NamedTuple):
    partition: int
    offset: int
    value: bytes


class Consumer:
    """`offsets`: partition -> where to begin; a partition that is missing begins at 0. They are kept up to date: save them together with what
    was made of the messages, and give them to the next consumer."""

    def __init__(self, client: PartitionClient, topic: str, offsets: Mapping[int, int] | None = None) -> None:
        self._client = client
        self.offsets = dict.fromkeys(partitions_of(topic), 0) | dict(offsets or {})

    async def messages(self) -> AsyncGenerator[TopicMessage]:
        """Without end. An offset counts as read when the next message is taken.

        Raises InvalidInput if an offset is beyond the end of its partition, as it can be after a restore.
        """
        read = asyncio.Queue[TopicMessage | IncumbentError](READ_AHEAD_MAX)
        tasks = [asyncio.create_task(self._fetch(*one, read)) for one in self.offsets.items()]
        try:
            while True:
                message = await read.get()
                if isinstance(message, IncumbentError):
                    raise message
                yield message
                self.offsets[message.partition] = message.offset + 1
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _fetch(
        self, partition: int, offset: int, read: asyncio.Queue[TopicMessage | IncumbentError]
    ) -> None:
        while True:
            try:
                answer = await self._client.ask(partition, encode(Fetch(offset)), idempotent=True)
            except IncumbentError as error:
                await read.put(error)
                return
            fetched = msgspec.msgpack.decode(answer, type=Fetched)
            for at, value in fetched.messages:
                await read.put(TopicMessage(partition, at, value))
            offset = fetched.next
