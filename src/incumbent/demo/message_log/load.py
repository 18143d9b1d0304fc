"""Producers and consumers of the demo, which write down for the judge what they do and see."""

import asyncio
import json
from contextlib import aclosing
from pathlib import Path
from random import Random
from time import monotonic
from typing import Final

from incumbent.demo.message_log.consumer import Consumer
from incumbent.demo.message_log.producer import Producer
from incumbent.demo.message_log.requests import TOPICS, partitions_of
from incumbent.recipes.partition_logs import PartitionClient
from incumbent.system.unmocked import sleep

PRODUCERS: Final = 2
BATCH_MAX: Final = 10
PAUSE_S_MAX: Final = 0.02
"""Between two batches of one producer for one partition."""
LAST_READ_S_MAX: Final = 60.0


class ClientHistory:
    """What one client says."""

    def __init__(self, directory: Path, client: str) -> None:
        self._client = client
        self._file = (directory / f"{client}.jsonl").open("w")

    def write(self, event: str, partition: int, message: str = "", offset: int = -1) -> None:
        line = {
            "event": event, "client": self._client, "partition": partition, "message": message, "offset": offset,
        }  # fmt: skip
        self._file.write(json.dumps(line) + "\n")

    def close(self) -> None:
        self._file.close()


class Load:
    """Messages for all partitions until `end`. One consumer a topic, which `restart_consumers` replaces."""

    def __init__(
        self, client: PartitionClient, directory: Path, seed: int, *, pause_s: float = PAUSE_S_MAX
    ) -> None:
        self.accepted = dict[int, tuple[int, float]]()
        """Partition -> the epoch and the time of its last acknowledgement."""
        self.messages = 0
        self._client = client
        self._directory = directory
        self._rng = Random(seed)
        self._pause_s = pause_s
        self._ending = False
        self._ends = dict[int, int]()  # partition -> the last acknowledged offset
        self._producing = list[asyncio.Task[None]]()
        self._consumers = dict[str, tuple[Consumer, ClientHistory]]()
        self._consuming = list[asyncio.Task[None]]()
        self._histories = list[ClientHistory]()

    def _history(self, client: str) -> ClientHistory:
        self._histories.append(ClientHistory(self._directory, client))
        return self._histories[-1]

    def start(self) -> None:
        for number in range(PRODUCERS):
            producer, history = Producer(self._client), self._history(f"producer-{number}")
            for partition in range(sum(TOPICS.values())):
                work = self._produce(producer, history, partition, f"{number}-{partition}")
                self._producing.append(asyncio.create_task(work))
        for topic in TOPICS:
            self._consumers[topic] = Consumer(self._client, topic), self._history(topic)
        self._start_consumers()

    async def _produce(self, producer: Producer, history: ClientHistory, partition: int, name: str) -> None:
        sent = 0
        while not self._ending:
            messages = [f"{name}-{sent + at}" for at in range(self._rng.randint(1, BATCH_MAX))]
            sent += len(messages)
            for message in messages:
                history.write("sent", partition, message)
            last = await producer.send_to(partition, [message.encode() for message in messages])
            for message in messages[:-1]:
                history.write("acknowledged", partition, message)
            history.write("acknowledged", partition, messages[-1], last)
            self.messages += len(messages)
            self.accepted[partition] = self._client.table.at(partition).epoch, monotonic()
            self._ends[partition] = max(last, self._ends.get(partition, -1))
            await sleep(self._rng.random() * self._pause_s)

    async def restart_consumers(self) -> None:
        """The next ones continue at their offsets."""
        await _end(self._consuming)
        for topic, (former, history) in self._consumers.items():
            self._consumers[topic] = Consumer(self._client, topic, former.offsets), history
        self._start_consumers()

    def _start_consumers(self) -> None:
        self._consuming = [asyncio.create_task(self._consume(*one)) for one in self._consumers.values()]

    async def _consume(self, consumer: Consumer, history: ClientHistory) -> None:
        async with aclosing(consumer.messages()) as messages:
            async for partition, offset, value in messages:
                history.write("read", partition, value.decode(), offset)

    async def end(self, within_s: float = LAST_READ_S_MAX) -> bool:
        """Then one more consumer for each topic reads everything. Returns whether it finished in time."""
        self._ending = True
        try:
            async with asyncio.timeout(within_s):
                await asyncio.gather(*self._producing)
                await asyncio.gather(*map(self._read_all, TOPICS))
        except TimeoutError:
            return False  # the judge says what is missing
        else:
            return True
        finally:
            await _end([*self._producing, *self._consuming])
            for history in self._histories:
                history.close()

    async def _read_all(self, topic: str) -> None:
        consumer, history = Consumer(self._client, topic), self._history(f"all-{topic}")
        missing = {partition for partition in partitions_of(topic) if partition in self._ends}
        async with aclosing(consumer.messages()) as messages:
            while missing:
                partition, offset, value = await anext(messages)
                history.write("read", partition, value.decode(), offset)
                if offset == self._ends[partition]:
                    history.write("complete", partition, offset=offset + 1)
                    missing.discard(partition)


async def _end(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
