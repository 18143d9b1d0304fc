"""Partitions with records: how long those of a killed broker take no write, and how many records a second all take.

Three nodes of the project's own cluster elect, and three brokers have a copy of each partition on disk. All share this machine.
With --kafka a real Kafka has the same partitions in the same run, first as it comes, then told to notice a dead broker after a second.
"""

from __future__ import annotations

import asyncio
import os
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

sys.path.insert(0, str(Path(__file__).parent.parent))

from bench.nodes import running
from bench.report import case, parser, show
from bench.rivals import kafka

import incumbent
from incumbent.demo.message_log.broker import TopicPartition
from incumbent.demo.message_log.producer import Producer
from incumbent.demo.processes import ExampleProcesses
from incumbent.recipes.partition_logs import PartitionClient, PartitionLogs

BROKERS: Final = "abc"
TTL_S: Final = 3.0
GUARDED_S: Final = 1.0
"""Time for a guardian to start."""
SETTLED_TIMEOUT_S: Final = 120.0
RECORD: Final = b"x" * 100
BATCH: Final = 10
COUNTED_S: Final = 5.0


async def broker(url: str, node: str, listen: str, directory: str, partitions: str) -> None:
    async with incumbent.connect(url, ttl=TTL_S) as cluster:
        await PartitionLogs(
            cluster, "busy", node=node, listen=listen, directory=directory, partitions=int(partitions)
        ).serve(TopicPartition)


class BusyBrokers(ExampleProcesses):
    def __init__(self, url: str, directory: Path, partitions: int) -> None:
        os.environ["PYTHONPATH"] = str(Path(__file__).parent.parent)
        super().__init__("bench.busy_partitions", BROKERS)
        self._url, self._directory, self._partitions = url, directory, partitions

    async def begin(self, name: str) -> None:
        arguments = self._url, name, self.addresses[name], self._directory / name, self._partitions
        await self.start(name, "--broker", *arguments)


async def settled(client: PartitionClient, partitions: int) -> None:
    """All brokers are in sync everywhere, and each leads its share."""

    def is_settled() -> bool:
        states = [client.table.at(number) for number in range(partitions)]
        leaders = {state.leader for state in states}
        return leaders == set(BROKERS) and all(len(state.in_sync) == len(BROKERS) for state in states)

    async with asyncio.timeout(SETTLED_TIMEOUT_S):
        while not is_settled():  # noqa: ASYNC110  - the table of a client has no event
            await asyncio.sleep(0.02)


async def write_to_all(producer: Producer, partitions: Sequence[int]) -> None:
    await asyncio.gather(*(producer.send_to(partition, [RECORD]) for partition in partitions))


async def failovers(
    brokers: BusyBrokers, client: PartitionClient, producer: Producer, partitions: int, trials: int
) -> dict[str, list[float]]:
    """Milliseconds from the kill until the last of the broker's partitions has taken a record."""
    order, kinds = list(BROKERS), {"a broker": 1, "the coordinator": 0}
    samples: dict[str, list[float]] = {kind: [] for kind in kinds}
    for _ in range(trials):
        for kind, place in kinds.items():
            await settled(client, partitions)
            await asyncio.sleep(GUARDED_S)
            name = order.pop(place)
            led = [number for number in range(partitions) if client.table.at(number).leader == name]
            await write_to_all(producer, led)
            began = time.monotonic()
            await brokers.kill(name)
            await write_to_all(producer, led)
            samples[kind].append(1000 * (time.monotonic() - began))
            await brokers.begin(name)
            order.append(name)
    await settled(client, partitions)
    return samples


async def throughput(producer: Producer, partitions: int) -> dict[str, Any]:
    """Each partition has one batch on its way."""
    times_ms, until = [], time.monotonic() + COUNTED_S

    async def produce(partition: int) -> None:
        while (began := time.monotonic()) < until:
            await producer.send_to(partition, [RECORD] * BATCH)
            times_ms.append(1000 * (time.monotonic() - began))

    await asyncio.gather(*map(produce, range(partitions)))
    records_per_s = round(BATCH * len(times_ms) / COUNTED_S)
    return case(f"a batch of {BATCH}, at {records_per_s:,} records/s", times_ms, records_per_s=records_per_s)


async def measure(partitions: int, trials: int) -> list[dict[str, Any]]:
    with tempfile.TemporaryDirectory() as directory:
        async with running(Path(directory)) as nodes:
            brokers = BusyBrokers(nodes.url, Path(directory) / "brokers", partitions)
            try:
                for name in BROKERS:
                    await brokers.begin(name)
                    await asyncio.sleep(GUARDED_S)
                async with PartitionClient("busy", brokers.addresses.values()) as client:
                    producer = Producer(client)
                    samples = await failovers(brokers, client, producer, partitions, trials)
                    batches = await throughput(producer, partitions)
            finally:
                await brokers.end()
    return [
        *(
            case(f"{kind} of {partitions:,} busy partitions is killed", took)
            for kind, took in samples.items()
        ),
        batches,
    ]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--partitions", type=int, default=900)
    arguments.add_argument("--trials", type=int, default=10)
    arguments.add_argument(
        "--kafka", action="store_true", help="measure a real Kafka too; needs Java and Maven"
    )
    arguments.add_argument(
        "--broker",
        nargs=5,
        metavar=("URL", "NAME", "ADDRESS", "DIRECTORY", "PARTITIONS"),
        help="be one of them",
    )
    options = arguments.parse_args()
    if options.broker:
        asyncio.run(broker(*options.broker))
        return
    cases = asyncio.run(measure(options.partitions, options.trials))
    if options.kafka:
        ours_ms = cases[0]["p50_ms"]  # a broker that is not the coordinator, as Kafka's
        for session_ms in kafka.SESSIONS_MS:
            rival = kafka.measure(options.partitions, options.trials, session_ms)
            cases.append({**rival, "times_ours": round(rival["p50_ms"] / ours_ms, 1)})
    show("busy_partitions", cases, as_json=options.json)


if __name__ == "__main__":
    main()
