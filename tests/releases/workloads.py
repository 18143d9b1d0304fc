"""Elections and basic recipes, using only the API of 0.1.0 so that every release can run them."""

import asyncio
import hashlib
from contextlib import AsyncExitStack, ExitStack, aclosing, suppress
from types import SimpleNamespace
from urllib.parse import urlsplit

import incumbent
from incumbent.engines.api import CELL_BYTES_MIN, CellWrite
from incumbent.recipes.lock import Lock
from incumbent.recipes.ring import Ring
from incumbent.recipes.schedule import Schedule
from incumbent.recipes.semaphore import Semaphore
from tests.releases.processes import background, held, until

ELECTION = "billing/Zürich 100%"  # engines escape these characters
CELLS = {"binary": bytes(range(256)), "large": b"x" * CELL_BYTES_MIN, "empty": b"", "deleted": None}
KEYS = [b"key %d" % number for number in range(32)]
FENCED_STORES = ("postgresql", "mysql", "redis")
FENCE_TOKEN = (1 << 62) + 1
BULK_BATCHES = 25
"""Of 4 MiB each, which is the largest request of 0.1.0. The sum exceeds the default `stored_bytes_max`."""
own = SimpleNamespace(
    cluster=None, election=None, term=None, holding=None, token=None
)  # the candidate of this worker


def connect(url):
    return incumbent.connect(url, ttl=30, guardian=False)


async def lead_once(url, candidate):
    async with connect(url) as cluster:
        election = cluster.election(ELECTION, candidate=candidate, fenced=True)
        async with election.campaign() as term:
            return term.token


async def keep_campaigning(url, candidate):
    """In a worker: lead until a handover is requested, then queue again."""
    own.cluster = await held.enter_async_context(connect(url))
    own.election = own.cluster.election(ELECTION, candidate=candidate, fenced=True)

    async def campaign():
        while True:
            with suppress(incumbent.LeadershipLost):
                async with own.election.campaign((candidate or "").encode()) as own.term:
                    await own.term.wait_handover()

    await held.enter_async_context(background(campaign()))


async def wait_for_queue(leader, names):
    """After `keep_campaigning`: wait until this release sees these candidates, with their values."""
    expected = {(name, name.encode(), name == leader) for name in names}

    async def complete():
        return {
            (each.candidate, each.value, each.leads) for each in await own.election.candidates()
        } == expected

    await until(complete)


async def wait_for_term():
    return await until(lambda: own.term is not None and own.term.is_valid and own.term.token)


async def evict(url, candidate):
    async with connect(url) as cluster:
        return str((await cluster.election(ELECTION).operations.evict(candidate)).code)


async def hand_over(successor):
    outcome = await own.election.operations.handover(to=successor, warm_s=30, drain_s=30)
    assert outcome.ok, outcome


async def start_holding(kind):
    """After `keep_campaigning`: wait in the background for a lock, or for a semaphore's only slot."""

    async def hold():
        if kind == "lock":
            async with Lock(own.cluster, "shared", fenced=True).hold() as term:
                own.token = term.token
                await asyncio.Event().wait()
        async with Semaphore(own.cluster, "shared", 1, fenced=True).hold() as slot:
            own.token = slot.term.token
            await asyncio.Event().wait()

    own.holding = await held.enter_async_context(AsyncExitStack())
    await own.holding.enter_async_context(background(hold()))


def held_token():
    return own.token


async def stop_holding():
    await own.holding.aclose()
    own.token = None


async def next_tick(cluster):
    ticks = asyncio.Queue()

    async def work(tick, term):
        ticks.put_nowait(tick.at)
        await asyncio.Event().wait()

    async with background(Schedule(cluster, "report", every=0.2, fenced=True).run(work)):
        return await ticks.get()


async def first(views, condition=lambda _: True):
    async with aclosing(views):
        while not condition(view := await anext(views)):
            pass
    return view


async def write_state(url):
    """Store one of everything, and return what `read_state` sees."""
    for candidate in "ab":
        await lead_once(url, candidate)
    async with connect(url) as cluster, connect(url) as other:
        await cluster.election(ELECTION).operations.drain("c")
        await cluster.election("paused").operations.pause(by="operator", reason="upgrade")
        for name, value in CELLS.items():
            for each in (b"first version", value):
                await cluster.engine.write_cells("cells", [CellWrite(name, each, None)], None)
        await next_tick(cluster)
        async with Semaphore(cluster, "workers", 2, fenced=True).hold():
            pass
        a, b = Ring(cluster, "ring", node="a"), Ring(other, "ring", node="b")
        async with background(a.serve()) as coordinator:
            await first(a.views(), lambda view: view.nodes)
            async with background(b.serve()):
                await first(a.views(), lambda view: len(view.nodes) == 2)
                coordinator.cancel()  # before it can remove b from the view
    return await read_state(url)


async def read_state(url):
    async with connect(url) as cluster:
        operations = cluster.election(ELECTION).operations
        paused = (await cluster.election("paused").operations.control()).paused
        cells = {name: await cluster.engine.read_cell("cells", name) for name in CELLS}
        assert {name: cell.value for name, cell in cells.items()} == CELLS
        view = await first(Ring(cluster, "ring", node="reader").views())
        return {
            "history": [[each.token, each.candidate, each.reason] for each in await operations.history()],
            "drained": list((await operations.control()).drained),
            "paused": [paused.by, paused.why],
            "cell versions": {name: cell.version for name, cell in cells.items()},
            "last tick": (await Schedule(cluster, "report", every=0.2).last()).at,
            "ring": [view.epoch, "".join(map(view.owner, KEYS))],
        }


async def write_bulk(url, batches):
    async with connect(url) as cluster:
        await cluster.engine.roster("any")  # limits apply once a restarted voter has replayed its log
        for batch in batches:
            writes = [CellWrite(f"{n:01024}", bytes([n]) * CELL_BYTES_MIN, None) for n in range(16)]
            await cluster.engine.write_cells(f"bulk {batch}", writes, None)


async def read_bulk(url):
    digest = hashlib.sha256()
    async with connect(url) as cluster:
        for batch in range(BULK_BATCHES):
            for n in range(16):
                digest.update((await cluster.engine.read_cell(f"bulk {batch}", f"{n:01024}")).value)
    return digest.hexdigest()


def raise_fence(url, token):
    """On one of FENCED_STORES: let a fence see `token`, and return its highest token before that."""
    import psycopg
    import redis

    from incumbent.fencing.postgres import Fence as PostgresFence
    from incumbent.fencing.redis import Fence as RedisFence

    with ExitStack() as stack:
        if url.startswith("redis"):
            client = redis.from_url(url.partition("?")[0], socket_timeout=30)
            fence = RedisFence(stack.enter_context(client), "billing")
        elif url.startswith("mysql"):
            import pymysql

            from incumbent.fencing.mysql import Fence as MysqlFence  # since 0.4.0

            at = urlsplit(url)
            connection = pymysql.connect(
                host=at.hostname, port=at.port, user=at.username, password=at.password, database=at.path[1:]
            )
            fence = MysqlFence(stack.enter_context(connection), "billing")
            fence.create_table()
        else:
            fence = PostgresFence(stack.enter_context(psycopg.connect(url)), "billing")
            fence.create_table()
        highest = fence.highest()
        fence.prime(token, "holder")
        return highest
