"""The scenarios and stored data that 0.6.0 added, using only the API of that release."""

from __future__ import annotations

import asyncio
from pathlib import Path

from incumbent import recipes
from incumbent.engines import registry
from tests.releases import extensions, systems, workloads
from tests.releases.outputs import TIMEOUT, Facts
from tests.releases.processes import WAIT_S, background, free_address, until, worker

REDIS_NODES = "redis://:secret@n1:7000,n2,[::1]:7002"


async def client_settings(directory):
    """`status --values`, a Redis URL with several nodes, which is only parsed, and the TTL of Django's client."""
    facts = Facts()
    url = systems.engine(directory)
    await extensions.write_values(url)
    await facts.command("status --values", "status", url, extensions.VALUES, "--values", *TIMEOUT)
    addresses = registry.resolve(REDIS_NODES).settings.addresses
    facts[f"{REDIS_NODES} sets"] = [list(address) for address in addresses]
    async with worker() as call:  # a process can configure Django only once
        facts["Django's client has a lease of 15 to 30 s"] = (
            15 < await call(_django_client_lease_s, url) <= 30
        )
    return facts


def _django_client_lease_s(url):
    from django.conf import settings

    from incumbent.contrib.django import client

    settings.configure(INCUMBENT_URL=url)
    with client.lock("order") as term:
        return term.remaining()


async def next_numbers(directory, use_clock):
    """Return the next number of two sequences. Without `use_clock`, only their cells keep the numbers high."""
    numbers = {}
    async with (
        workloads.connect(systems.engine(directory)) as cluster,
        cluster.election("numbers").campaign() as term,
    ):
        for name, above in extensions.OFFSETS.items():
            options = {"above": above, "use_clock": True} if use_clock else {}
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


SCENARIOS = {client_settings: "0.6.0"}
