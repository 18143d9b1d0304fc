"""Elections in which a command can't take effect, on a cluster object of the test's event loop."""

import asyncio
import secrets
from contextlib import asynccontextmanager, suppress

import incumbent
from incumbent.errors import LeadershipLost
from incumbent.recipes import CacheRing, Ring, Schedule
from tests.releases.processes import background, until


async def forever(*_):
    await asyncio.Event().wait()


async def until_queued(cluster, election, count):
    async def is_queued():
        return len((await cluster.engine.roster(election)).members) >= count

    await until(is_queued)


@asynccontextmanager
async def silent_member(cluster, election, name):
    """A member whose process is frozen, and whose session has not expired yet."""
    session = await cluster.engine.open_session(600, secrets.token_hex(16))
    try:
        await cluster.engine.join(session, election, secrets.token_hex(16), name.encode())
        yield
    finally:
        await cluster.engine.end_session(session.ref)


@asynccontextmanager
async def led(cluster):
    """`node-a` leads `orders`."""
    began = asyncio.Event()

    async def work(_):
        began.set()
        await forever()

    async with background(cluster.election("orders", candidate="node-a").run(work)):
        await began.wait()
        yield


@asynccontextmanager
async def with_frozen_standby(cluster):
    async with led(cluster), silent_member(cluster, "orders", "node-b"):
        yield


@asynccontextmanager
async def with_frozen_first(cluster):
    """The former leader has left, and the frozen `node-b` is first."""
    async with cluster.election("orders", candidate="node-a").campaign():
        pass
    async with silent_member(cluster, "orders", "node-b"):
        yield


@asynccontextmanager
async def hanging(block):
    """Enter `block`, and stay in it although its term ends."""
    entered, may_end = asyncio.Event(), asyncio.Event()

    async def hang():
        with suppress(LeadershipLost):
            async with block:
                entered.set()
                try:
                    await may_end.wait()
                finally:
                    await may_end.wait()

    task = asyncio.create_task(hang())
    try:
        await entered.wait()
        yield
    finally:
        may_end.set()
        await task


@asynccontextmanager
async def with_hung_work(cluster):
    """The work of `node-a` will not stop, and `node-b` waits."""
    async with (
        hanging(cluster.election("orders", candidate="node-a").campaign()),
        incumbent.connect(engine=cluster.engine, ttl=60) as other,
        background(other.election("orders", candidate="node-b").run(forever)),
    ):
        await until_queued(cluster, "orders", 2)
        yield


@asynccontextmanager
async def stuck(cluster):
    """The same, after the term of `node-a` has ended."""
    election = cluster.election("orders")

    async def has_ended():
        return (await election.candidates())[0].ended

    async with with_hung_work(cluster), background(election.operations.resign()):
        await until(has_ended)
        yield


@asynccontextmanager
async def with_drained_host(cluster):
    async with led(cluster):
        await cluster.election("orders").operations.drain("web")
        yield


@asynccontextmanager
async def scheduled(cluster):
    """A job of the schedule `orders` is running."""
    began = asyncio.Event()

    async def job(*_):
        began.set()
        await forever()

    async with background(Schedule(cluster, "orders", every=0.1).run(job)):
        await began.wait()
        yield


@asynccontextmanager
async def coordinating(cluster, running, cell):
    async def has_planned():
        return (await cluster.engine.read_cell("orders", cell)).value

    async with running:
        await until(has_planned)
        yield


def cache(cluster):
    return coordinating(cluster, CacheRing(cluster, "orders", node="node-a").join(), "slots")


def ring(cluster):
    return coordinating(cluster, background(Ring(cluster, "orders", node="node-a").serve()), "ring")
