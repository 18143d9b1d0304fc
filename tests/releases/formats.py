"""Writes and reads the stored data that 0.3.0 added, using only the API of that release."""

import asyncio
import time
from contextlib import aclosing, suppress
from pathlib import Path

from incumbent.engines import registry
from incumbent.errors import InvalidInput
from incumbent.recipes import Lock, Semaphore, StandbyClient
from incumbent.recipes.standby.lag import read_lag
from tests.recipes.partition_logs import nodes
from tests.releases import systems, workloads
from tests.releases.outputs import TIMEOUT, command
from tests.releases.processes import WAIT_S, free_address, held, python, until

MAIN_AT = """
import sys, time_machine
from incumbent.cli import main

with time_machine.travel(float(sys.argv[1])):
    sys.exit(main(sys.argv[2:]))
"""
sessions = []  # of this worker, each with its engine


async def prune(url, prefix):
    """Remove what is unused, and return the names that are left."""
    flags = ("--prefix", prefix, "--older-than", 0, "--include-data")
    assert (await command("prune", url, *flags, *TIMEOUT))[0] == 0
    async with workloads.connect(url) as cluster:
        return [each.name for each in await cluster.elections(prefix)]


async def prune_all(url, prefix):
    async def is_empty():
        return not await prune(url, prefix)

    await until(is_empty)


async def use_names(url):
    """Use a lock, a semaphore and an election until nothing of them is left, and return their tokens."""
    async with workloads.connect(url) as cluster:
        async with Lock(cluster, "removed", fenced=True).hold() as term:
            tokens = {"lock": term.token}
        async with Semaphore(cluster, "removed", 1, fenced=True).hold() as slot:
            tokens["semaphore"] = slot.term.token
        async with cluster.election("removed", fenced=True).campaign() as term:
            tokens["election"] = term.token
    for prefix in ("semaphore/removed", "removed"):
        await prune_all(url, prefix)
    return tokens


async def run_once_per(directory, at):
    """Start a daily job at the Unix time `at`. Returns the exit code, which is 7 if the job ran."""
    flags = ("--once-per", "1d", "--candidate", "host", "--fenced", "--ttl", 30)
    words = ("run", *flags, systems.engine(directory), "once", "--", "sh", "-c", "exit 7")
    async with python("-c", MAIN_AT, at, *words) as process:
        return await process.wait()


async def write_runs(directory):
    assert await run_once_per(directory, time.time()) == 7
    async with workloads.connect(systems.engine(directory)) as cluster:
        await workloads.next_tick(cluster)
    await systems.run_celery(directory, ["task"])
    await systems.run_apscheduler(directory, ["job"])
    return await read_runs(directory)


async def read_runs(directory):
    async with workloads.connect(systems.engine(directory)) as cluster:
        return {
            each.name: [[job.name, job.last_run_ms, job.next_run_ms, job.host] for job in each.jobs]
            for each in await cluster.elections()
        }


async def write_truncated_log(directory):
    """Return the offset of a deleted record, and the records that are left: one archived, and one recent."""
    async with nodes.running(Path(directory)) as running, running.client() as client:
        await running.in_sync("a", "b", "c")
        deleted, archived = [await nodes.append(client, 0, line) for line in ("deleted", "archived")]
        await nodes.call(client, 0, "truncate", archived)
        await running.until(lambda: all(running.log(node, 0).cached > archived for node in "abc"))
        return deleted, [[archived, "archived"], [await nodes.append(client, 0, "recent"), "recent"]]


class FaultyText(systems.Text):
    """Raises on a command that `Text` accepts, after it has changed its state."""

    def apply(self, order, at_ms):
        outputs = super().apply(order, at_ms)
        if order == b"!":
            raise ValueError(order)
        return outputs


async def write_rejections(directory):
    """Reject a command before the last snapshot and one after it, and leave the replica c behind."""
    addresses = {node: free_address() for node in "abc"}

    def start(node, snapshot_every):
        return systems.serve_standby(directory, node, addresses[node], FaultyText(), snapshot_every)

    async def run(text, snapshot_every):
        for node in "ab":
            await start(node, snapshot_every)
        client = await held.enter_async_context(StandbyClient("text", addresses.values()))
        for letter in text:
            with suppress(InvalidInput):
                await client.send(letter.encode())
        return client

    async with held:
        await run("abc!defghijkl", 5)
    async with held:
        client = await run("m!n", 1000)
        serving = await start("c", 1000)
        await until(lambda: not systems.running["c"].status().problem)
        serving.cancel()
        await asyncio.wait([serving])
        await client.send(b"o")
        async with workloads.connect(systems.engine(directory)) as cluster:
            token = (await cluster.election("standby/text").leader()).token
        lag = await until(lambda: published_lag(directory, token))
        return {"outputs": await replay(addresses.values(), "o"), "token": token, "lag": lag}


async def published_lag(directory, token):
    async with workloads.connect(systems.engine(directory)) as cluster:
        return await read_lag(cluster.engine, "standby/text", token)


async def replay(addresses, last):
    """All outputs from the first one up to that of the command `last`."""
    found = []
    async with (
        asyncio.timeout(WAIT_S),
        StandbyClient("text", addresses) as client,
        aclosing(client.outputs(0)) as outputs,
    ):
        while not found or not found[-1].endswith(last):
            found.append((await anext(outputs)).data.decode())
    return found


async def lead_in_session(url, group):
    """In a worker: lead until the session is ended. Returns the session's reference and the token."""
    engine = await registry.connect(url)
    held.push_async_callback(engine.close)
    session = await engine.open_session(600, group)
    _, claimed = await engine.stand(session, group, group, b"value")
    sessions.append((engine, session))
    return session.ref.hex(), claimed.token


async def renew_sessions():
    for engine, session in sessions:
        await engine.renew(session)
