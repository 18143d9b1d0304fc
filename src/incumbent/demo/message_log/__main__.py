"""Three brokers, producers and consumers; brokers are killed, stopped and cut off while messages flow.

    python -m incumbent.demo.message_log --rounds 2

At the end a judge reads what the clients wrote down: no acknowledged message may be lost or doubled, and no offset may read differently.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random
from time import monotonic
from typing import Final

from incumbent.demo.message_log.judge import MessageLogVerdict, judge
from incumbent.demo.message_log.load import LAST_READ_S_MAX, Load
from incumbent.demo.message_log.picture import LeaderPicture
from incumbent.demo.message_log.relays import Relays
from incumbent.demo.message_log.requests import TOPICS
from incumbent.demo.processes import ExampleProcesses
from incumbent.demo.time_limit import OutOfTime, exit_code_of, waiting_for
from incumbent.recipes.partition_logs import PartitionClient
from incumbent.system.interrupt import run_interruptibly
from incumbent.system.unmocked import sleep

BROKERS: Final = "abc"
REPLICAS: Final = 3
FAULTS: Final = {"killed": "K", "stopped": "S", "cut off": "C"}
PARTITIONS: Final = range(sum(TOPICS.values()))
MOMENT_S: Final = 0.25
CALM_S: Final = 1.0
RECOVERY_S_MAX: Final = 60.0


class Brokers(ExampleProcesses):
    """Each keeps its directory and its address, at which the others reach it through a relay."""

    def __init__(self, url: str, directory: Path, names: str = BROKERS) -> None:
        super().__init__("incumbent.demo.message_log.broker", names)
        self.relays = Relays(self.addresses)
        self._url = url
        self._directory = directory

    async def begin(self, name: str) -> None:
        address = self.relays.addresses[name]
        await self.start(name, self._url, name, self.addresses[name], self._directory / name, address)

    async def strike(self, fault: str, name: str) -> None:
        match fault:
            case "killed":
                await self.kill(name)
            case "stopped":
                self.stop(name)
            case "cut off":
                self.relays.cut(name)

    async def heal(self, fault: str, name: str) -> None:
        match fault:
            case "killed":
                await self.begin(name)
            case "stopped":
                self.resume(name)
            case "cut off":
                self.relays.mend(name)


async def watch(client: PartitionClient, load: Load, picture: LeaderPicture) -> None:
    while True:
        await sleep(MOMENT_S)
        recent = monotonic() - MOMENT_S
        picture.add(
            {
                number: client.table.at(number).leader
                for number, (_, at) in load.accepted.items()
                if at > recent
            }
        )


async def until_calm(client: PartitionClient, brokers: str = BROKERS) -> None:
    """Until all replicas are in sync in all partitions, and each broker leads its share."""

    def is_calm() -> bool:
        states = [client.table.at(number) for number in PARTITIONS]
        return {state.leader for state in states} == set(brokers) and all(
            len(state.in_sync) == REPLICAS for state in states
        )

    async with waiting_for("all brokers to be in sync", RECOVERY_S_MAX):
        while not is_calm():
            await sleep(0.01)


async def let_fail(brokers: Brokers, client: PartitionClient, load: Load, fault: str, name: str) -> None:
    """Show for how long the partitions of the broker accepted nothing, then heal it."""
    epochs = {
        number: state.epoch for number in PARTITIONS if (state := client.table.at(number)).leader == name
    }
    await brokers.strike(fault, name)
    began = monotonic()
    async with waiting_for(f"new leaders after {name} was {fault}", RECOVERY_S_MAX):
        while any(load.accepted.get(number, (0, 0))[0] <= epoch for number, epoch in epochs.items()):
            await sleep(0.001)
    pause_ms = 1000 * (monotonic() - began)
    print(
        f"{name} was {fault:8} its {len(epochs)} partitions had no leader for {pause_ms:6,.0f} ms {load.messages:10,} messages so far",
        flush=True,
    )
    await load.restart_consumers()
    await brokers.heal(fault, name)


async def run(url: str, directory: Path, rounds: int, seed: int) -> MessageLogVerdict:
    rng, picture, brokers = Random(seed), LeaderPicture(), Brokers(url, directory)
    histories = directory / "histories"
    histories.mkdir()
    await brokers.relays.start()
    try:
        for name in BROKERS:
            await brokers.begin(name)
        async with PartitionClient("message-log", brokers.relays.addresses.values()) as client:
            await until_calm(client)
            load = Load(client, histories, seed)
            load.start()
            watching = asyncio.create_task(watch(client, load, picture))
            try:
                for _ in range(rounds):
                    for fault in rng.sample(list(FAULTS), len(FAULTS)):
                        await sleep(CALM_S)
                        picture.mark(FAULTS[fault])
                        await let_fail(brokers, client, load, fault, rng.choice(BROKERS))
                        await until_calm(client)
                await sleep(CALM_S)
            finally:
                watching.cancel()
                is_all_read = await load.end(LAST_READ_S_MAX)
    finally:
        await brokers.end()
        brokers.relays.end()
    if not is_all_read:  # the check still runs, because a lost message looks the same
        OutOfTime("the last messages to be written and read", LAST_READ_S_MAX).report()
    print("\n".join(["", *picture.lines()]))
    return judge(line for path in sorted(histories.iterdir()) for line in path.read_text().splitlines())


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m incumbent.demo.message_log", description=__doc__)
    parser.add_argument("--url", help="the engine that elects leaders (default: a temporary directory)")
    parser.add_argument(
        "--rounds", type=int, default=1, help="number of rounds, each with all three faults (default: 1)"
    )
    parser.add_argument(
        "--seed", type=int, default=0, help="the seed that selects the order of the faults (default: 0)"
    )
    return exit_code_of(partial(_run_and_check, parser.parse_args(arguments)))


def _run_and_check(options: argparse.Namespace) -> int:
    with tempfile.TemporaryDirectory() as directory:
        url = options.url or f"local://{directory}/engine"
        verdict = run_interruptibly(run(url, Path(directory), options.rounds, options.seed))
    letters = ", ".join(f"{letter}: a broker was {fault}" for fault, letter in FAULTS.items())
    print(f"each partition's leader over time; .: it accepted nothing; {letters}\n")
    print(f"{verdict.acknowledged:,} messages acknowledged, {verdict.read:,} read")
    print(
        "\n".join(verdict.wrong)
        or "checked: no message was lost or duplicated, and all readers agree on each offset"
    )
    return 1 if verdict.wrong else 0


if __name__ == "__main__":
    sys.exit(main())
