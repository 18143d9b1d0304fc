"""Peak memory of partition log nodes as records accumulate, after a restart, and while copying everything.

Three brokers keep all records, of 200 bytes each. The times are those of each step.
"""

import asyncio
import shutil
import tempfile
import time
from pathlib import Path
from typing import Any, Final

from bench.support.nodes import memory_mib
from bench.support.report import case, parser, show
from bench.systems.busy_partitions import BROKERS, BusyBrokers, settled
from incumbent.demo.message_log.broker import HEAD
from incumbent.demo.message_log.producer import Producer
from incumbent.recipes.partition_logs import PartitionClient

BATCH: Final = [b"x" * (200 - HEAD.size)] * 250
TTL_S: Final = 30.0
"""Long, so that this also works on a busy machine."""
COPYING_TIMEOUT_S: Final = 900.0


async def write(producer: Producer, partitions: int, records: int) -> None:
    batches = iter(range(records // len(BATCH)))

    async def produce(partition: int) -> None:
        for _ in batches:
            await producer.send_to(partition, BATCH)

    await asyncio.gather(*map(produce, range(partitions)))


async def measure(directory: Path, partitions: int, totals: list[int]) -> list[dict[str, Any]]:
    brokers, cases = BusyBrokers(f"local://{directory}/engine", directory, partitions, ttl_s=TTL_S), []

    def note(step: str, began: float, names: str) -> None:
        peak = round(max(memory_mib(brokers.pid(name), "VmHWM") for name in names))
        cases.append(case(f"{step}: peak {peak} MiB", [1000 * (time.monotonic() - began)], peak_mib=peak))

    try:
        for name in BROKERS:
            await brokers.begin(name)
        async with PartitionClient("busy", brokers.addresses.values()) as client:
            await settled(client, partitions)
            for written, total in zip([0, *totals], totals, strict=False):
                began = time.monotonic()
                await write(Producer(client), partitions, total - written)
                note(f"writing up to {total:,} records", began, BROKERS)
                for step, measured in (("restarting with", "a"), ("copying", BROKERS)):
                    await brokers.kill("a")
                    while client.table.nodes["a"].id:  # noqa: ASYNC110  - the table of a client has no event
                        await asyncio.sleep(0.02)
                    if step == "copying":
                        shutil.rmtree(directory / "a")
                    began = time.monotonic()
                    await brokers.begin("a")
                    await settled(client, partitions, COPYING_TIMEOUT_S)
                    note(f"{step} {total:,} records", began, measured)
    finally:
        await brokers.end()
    return cases


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--partitions", type=int, default=12)
    arguments.add_argument("--records", type=int, nargs="+", default=[1_000_000, 10_000_000])
    options = arguments.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cases = asyncio.run(measure(Path(directory), options.partitions, sorted(options.records)))
    show("partition_memory", cases, as_json=options.json)


if __name__ == "__main__":
    main()
