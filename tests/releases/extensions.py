"""Writes and reads the stored data that 0.5.0 added, using only the API of that release."""

import asyncio
import inspect
import shutil
from contextlib import aclosing
from pathlib import Path
from tempfile import TemporaryDirectory

from incumbent import recipes
from incumbent.engines import registry
from tests.releases import failures, systems, workloads
from tests.releases.processes import WAIT_S, background, held, until
from tests.releases.stores import STORES

VALUES = "values"
VALUE = bytes(range(256))
OFFSETS = {"plain": 0, "raised": 1 << 60}
BLOCK = 1000
TOKENS_ABOVE = 3 << 56
"""A token of another engine, in its fourth incarnation."""
SHARDS = 3
SHARDED_KEYS = ("AAPL", "MSFT", "NVDA", "SAP", "Zürich")
FORMER_MYSQL_UUID = "00000000-0000-4000-8000-000000000002"


def without_clock():
    """The options for a sequence that only its cell keeps high. 0.5.0 has no clock."""
    has_clock = "use_clock" in inspect.signature(recipes.Sequence).parameters
    return {"use_clock": False} if has_clock else {}


async def write_values(url):
    """Set a value, and use two sequences. Returns the last number of each one's block."""
    async with workloads.connect(url) as cluster, cluster.election(VALUES, fenced=True).campaign() as term:
        await recipes.LeaderValue(cluster, VALUES, "settings").set(term, VALUE)
        return {
            name: await recipes.Sequence(
                cluster, VALUES, name, above=above, block=BLOCK, **without_clock()
            ).next(term)
            + BLOCK
            - 1
            for name, above in OFFSETS.items()
        }


async def check_values(url, numbers):
    """The sequences are opened without `above`, so only their cells keep the numbers high."""
    async with workloads.connect(url) as cluster, cluster.election(VALUES, fenced=True).campaign() as term:
        assert await recipes.LeaderValue(cluster, VALUES, "settings").get() == VALUE
        for name, offset in OFFSETS.items():
            number = await recipes.Sequence(cluster, VALUES, name, block=1, **without_clock()).next(term)
            assert number > numbers[name]
            cell = await cluster.engine.read_cell(VALUES, f"incumbent-sequence/{name}")
            assert cell.value == b"%d %d" % (number, offset)


async def write_bumped_directory(directory):
    """Returns a token from before the bump, and one from after it."""
    url = systems.engine(directory)
    before = await workloads.lead_once(url, "a")
    await registry.bump(url, above=TOKENS_ABOVE)
    return before, await workloads.lead_once(url, "b")


async def restore_and_lead(backup):
    """Restore a backup or a voter's directory, and return the first token."""
    with TemporaryDirectory() as directory:
        await failures.printed("cluster", "restore", backup, "--node", "a", "--data-dir", f"{directory}/data")
        async with STORES["raft"](Path(directory)) as url:
            return await workloads.lead_once(url, "restored")


async def write_bumped_cluster(directory):
    """A voter's disk, and backups from before and after a bump. The later backup has been restored once."""
    directory, tokens = Path(directory), {}
    (directory / "backups").mkdir(parents=True)

    async def lead_and_back_up(name):
        tokens[name] = await workloads.lead_once(url, name)
        endpoints = ("--endpoints", url.removeprefix("cluster://"))
        await failures.printed("cluster", "snapshot", directory / "backups" / name, *endpoints)

    async with STORES["raft"](directory) as url:
        await lead_and_back_up("before")
        await registry.bump(url, above=TOKENS_ABOVE)
        await lead_and_back_up("after")
    shutil.move(directory / "data", directory / "voter")
    return tokens | {"restored": await restore_and_lead(directory / "backups/after")}


async def write_replaced_mysql(directory):
    """The table of one server, after a server with another `server_uuid` has taken it over."""
    parent = Path(directory).parent
    async with STORES["mysql"](parent, uuid=FORMER_MYSQL_UUID) as url:
        await workloads.lead_once(url, "a")
    async with STORES["mysql"](parent) as url:
        return await workloads.lead_once(f"{url}?standby=asynchronous", "b")


async def write_idle_and_evicted(directory):
    """Finish a one-off job and a service, and evict a waiter. Returns the waiter's ID and position."""
    async with workloads.connect(systems.engine(directory)) as cluster:
        for name in ("job", "service"):
            election = cluster.election(name, fenced=True, one_off=name == "job")
            async with election.campaign():
                pass
            await failures.until_recorded(election, "finished")
        election = cluster.election("evicted", candidate="a", fenced=True)
        async with election.campaign(), workloads.connect(systems.engine(directory)) as other:

            async def wait():
                async with other.election("evicted", candidate="b", fenced=True).campaign():
                    pass

            async def waiters():
                return (await cluster.engine.roster("evicted")).members[1:]

            async with background(wait()):
                (waiter,) = await until(waiters)
                assert (await election.operations.evict("b")).ok
    return waiter.id, waiter.order


def sharded_standby(cluster, directory, node, address, shards=SHARDS):
    return recipes.ShardedStandby(
        cluster, "keyed", node=node, nodes="ab", listen=address, directory=Path(directory, node),
        machine=systems.Text, shards=shards, minimum=2, snapshot_every=5, patience=WAIT_S,
    )  # fmt: skip


async def start_sharded(directory, node, address):
    cluster = await held.enter_async_context(workloads.connect(systems.engine(directory)))
    systems.running[node] = sharded_standby(cluster, directory, node, address)
    await held.enter_async_context(background(systems.running[node].serve()))


def active_shards(node):
    return systems.running[node].status().active_shards


async def send_keyed(addresses, letters):
    """Send each letter to each key. Returns each key's shard, and its text as a subscriber receives it."""
    found = {}
    async with asyncio.timeout(WAIT_S), recipes.ShardedClient("keyed", addresses, shards=SHARDS) as client:
        for key in SHARDED_KEYS:
            for letter in letters:
                (text,), end = await client.request(key, letter.encode())
            async with aclosing(client.outputs(client.shard_of(key), end - 1)) as outputs:
                owner, output = await anext(outputs)
            assert (owner, output.data) == (key, text)
            found[key] = [client.shard_of(key), text.decode()]
    return found
