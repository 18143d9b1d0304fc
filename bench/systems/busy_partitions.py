"""Partitions with records: how long those of a killed broker take no write, and how many records a second all take.

Three nodes of the project's own cluster elect, and three brokers have a copy of each partition on disk. All share this machine.
With --kafka a real Kafka has the same partitions in the same run, first as it comes, then told to notice a dead broker after a second.
"""

import asyncio
import os
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Any, Final

from tests.releases.trees import PREVIOUS, ROOT, env_of, released_tree

from bench.support.nodes import cpu_s, running
from bench.support.report import case, parser, show
from bench.support.rivals import kafka
from incumbent.demo.message_log.producer import Producer
from incumbent.demo.processes import ExampleProcesses
from incumbent.recipes.partition_logs import PartitionClient

BROKERS: Final = "abc"
TTL_S: Final = 3.0
GUARDED_S: Final = 1.0
"""Time for a guardian to start."""
SETTLED_TIMEOUT_S: Final = 120.0
RECORD: Final = b"x" * 100
BATCH: Final = 10
COUNTED_S: Final = 5.0


class BusyBrokers(ExampleProcesses):
    """They run the source in `tree`."""

    def __init__(
        self, url: str, directory: Path, partitions: int, tree: Path = ROOT, ttl_s: float = TTL_S
    ) -> None:
        super().__init__("bench.systems.support.partition_broker", BROKERS)
        self._url, self._directory, self._partitions, self._tree = url, directory, partitions, tree
        self._ttl_s = ttl_s

    async def begin(self, name: str) -> None:
        command = (
            sys.executable, "-m", "incumbent.demo.processes", os.getpid(), self._module,
            self._url, name, self.addresses[name], self._directory / name, self._partitions, self._ttl_s,
        )  # fmt: skip
        self._running[name] = await asyncio.create_subprocess_exec(*map(str, command), env=env_of(self._tree))

    def pid(self, name: str) -> int:
        return self._running[name].pid

    def cpu_s(self) -> float:
        return sum(cpu_s(self.pid(name)) for name in BROKERS)


async def settled(client: PartitionClient, partitions: int, timeout_s: float = SETTLED_TIMEOUT_S) -> None:
    """All brokers are in sync everywhere, and each leads its share."""

    def is_settled() -> bool:
        states = [client.table.at(number) for number in range(partitions)]
        leaders = {state.leader for state in states}
        return leaders == set(BROKERS) and all(len(state.in_sync) == len(BROKERS) for state in states)

    async with asyncio.timeout(timeout_s):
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


async def throughput(brokers: BusyBrokers, producer: Producer, partitions: int) -> dict[str, Any]:
    """Each partition has one batch on its way."""
    await write_to_all(producer, range(partitions))
    times_ms, start, cpu_before_s = [], time.monotonic(), brokers.cpu_s()

    async def produce(partition: int) -> None:
        while (began := time.monotonic()) < start + COUNTED_S:
            await producer.send_to(partition, [RECORD] * BATCH)
            times_ms.append(1000 * (time.monotonic() - began))

    await asyncio.gather(*map(produce, range(partitions)))
    records = BATCH * len(times_ms)
    records_per_s = round(records / (time.monotonic() - start))
    cpu_us = round(1e6 * (brokers.cpu_s() - cpu_before_s) / records, 2)
    name = f"a batch of {BATCH}, at {records_per_s:,} records/s, {cpu_us} us of broker CPU a record"
    return case(name, times_ms, records_per_s=records_per_s, cpu_us=cpu_us)


async def measure(partitions: int, trials: int, tree: Path = ROOT) -> list[dict[str, Any]]:
    with tempfile.TemporaryDirectory() as directory:
        async with running(Path(directory)) as nodes:
            brokers = BusyBrokers(nodes.url, Path(directory) / "brokers", partitions, tree)
            try:
                for name in BROKERS:
                    await brokers.begin(name)
                    await asyncio.sleep(GUARDED_S)
                async with PartitionClient("busy", brokers.addresses.values()) as client:
                    producer = Producer(client)
                    samples = await failovers(brokers, client, producer, partitions, trials)
                    batches = await throughput(brokers, producer, partitions)
            finally:
                await brokers.end()
    return [
        *(
            case(f"{kind} of {partitions:,} busy partitions is killed", took)
            for kind, took in samples.items()
            if took
        ),
        batches,
    ]


def compare(release: str, rounds: int, partitions: int, trials: int) -> list[dict[str, Any]]:
    """Brokers of this tree and of `release` take turns. The client and the engine are always this tree's."""
    trees, cases = {"this tree": ROOT, release: released_tree(release)}, []
    rates: dict[str, list[float]] = {label: [] for label in trees}
    for turn in range(rounds):
        for label in list(trees)[:: -1 if turn % 2 else 1]:
            found = asyncio.run(measure(partitions, trials, trees[label]))
            rates[label].append(found[-1]["records_per_s"])
            cases += [{**one, "name": f"{label}: {one['name']}", "tree": label} for one in found]
    ratio = round(median(rates["this tree"]) / median(rates[release]), 2)
    last = next(one for one in reversed(cases) if one["tree"] == "this tree")
    last.update(name=f"{last['name']}; median of all rounds: {ratio} times {release}", ratio=ratio)
    return cases


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--partitions", type=int, default=900)
    arguments.add_argument("--trials", type=int, default=10)
    arguments.add_argument(
        "--kafka", action="store_true", help="measure a real Kafka too; needs Java and Maven"
    )
    arguments.add_argument("--against", choices=[PREVIOUS], help="measure this release's brokers too")
    arguments.add_argument("--rounds", type=int, default=3, help="of each, with --against")
    options = arguments.parse_args()
    if options.against:
        cases = compare(options.against, options.rounds, options.partitions, options.trials)
    else:
        cases = asyncio.run(measure(options.partitions, options.trials))
    if options.kafka:
        ours_ms = cases[0]["p50_ms"]  # a broker that is not the coordinator, as Kafka's
        for session_ms in kafka.SESSIONS_MS:
            rival = kafka.measure(options.partitions, options.trials, session_ms)
            cases.append({**rival, "times_ours": round(rival["p50_ms"] / ours_ms, 1)})
    show("busy_partitions", cases, as_json=options.json)


if __name__ == "__main__":
    main()
