"""The stored data that 0.6.0 added, using only the API of that release."""

import asyncio
from pathlib import Path

from incumbent import recipes
from tests.releases import extensions, systems, workloads
from tests.releases.processes import WAIT_S, background, free_address, until


async def next_numbers(directory, use_clock):
    """Return the next number of two sequences. Without `use_clock`, only their cells keep the numbers high."""
    numbers = {}
    async with (
        workloads.connect(systems.engine(directory)) as cluster,
        cluster.election("numbers").campaign() as term,
    ):
        for name, above in extensions.OFFSETS.items():
            options = {"above": above, "use_clock": True} if use_clock else {"use_clock": False}
            numbers[name] = await recipes.Sequence(cluster, "numbers", name, block=1, **options).next(term)
    return numbers


def _single_standby(cluster, directory, address, machine):
    return recipes.Standby(
        cluster, "text", node="a", listen=address, directory=Path(directory, "a"), machine=machine, minimum=1,
        patience=WAIT_S,
    )  # fmt: skip


async def replay_and_send(directory, machine, letters, linger_s=0):
    """Start a standby with one replica, and return its last output. Raises what its start raises."""
    address = free_address()
    async with workloads.connect(systems.engine(directory)) as cluster:
        standby = _single_standby(cluster, directory, address, machine)
        async with background(standby.serve()) as serving:
            await until(lambda: standby.is_active or serving.done())
            if serving.done():
                serving.result()
            text = await systems.send([address], letters)
            await asyncio.sleep(linger_s)
    return text


async def write_checksums(directory):
    """A journal without a snapshot. Its leader logs a checksum of the outputs each second."""
    return await replay_and_send(directory, systems.Text(), "abc", linger_s=3)
