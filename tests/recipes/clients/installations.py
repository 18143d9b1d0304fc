"""A log, a cache ring and a sharded standby in this process, on an engine that can be slow or down."""

import asyncio
import json
from collections import Counter
from contextlib import asynccontextmanager, suppress

import incumbent
from incumbent.errors import EngineUnavailable
from incumbent.recipes import CacheRing, ShardedStandby
from incumbent.recipes.partition_logs import PartitionLogs
from incumbent.system.clock import BoottimeClock
from tests.engines.stranger import SkippingStranger, StrangerStore
from tests.net.ports import free_port
from tests.recipes.standby.replicas import Total

PARTITIONS = 3
SHARDS = 3
WAIT_S = 60
KEYS = [b"key/%d" % number for number in range(24)]


class EngineService:
    """Like etcd, it doesn't count its own outage against the sessions."""

    def __init__(self, revision=0):
        self._clock = BoottimeClock()
        self._skipped_ns = 0
        self._stopped_ns = None
        self.store = StrangerStore(self._now_ns)
        self.store.revision = revision
        self.delays_s = Counter()  # of the responses, by node

    def _now_ns(self):
        return (self._stopped_ns or self._clock.now_ns()) - self._skipped_ns

    def stop(self):
        self._stopped_ns = self._clock.now_ns()

    def start(self):
        self._skipped_ns += self._clock.now_ns() - self._stopped_ns
        self._stopped_ns = None

    def connect(self, node, ttl):
        async def on_request(_):
            if self._stopped_ns is not None:
                raise EngineUnavailable("the engine is down")

        async def on_reply(_):
            await asyncio.sleep(self.delays_s[node])

        engine = SkippingStranger(self.store)
        engine.on_request = on_request
        engine.on_reply = on_reply
        return incumbent.connect(engine=engine, ttl=ttl)


class Installation:
    """The nodes of one system. Each subclass serves its nodes, and knows when they are ready."""

    def __init__(self, path, engine, *, ttl=30, minimum=2):
        self.path = path
        self.engine = engine
        self.ttl = ttl
        self.minimum = minimum
        self.addresses = {name: new_address() for name in "abc"}
        self.nodes = {}
        self.tasks = {}

    def start(self, names, **options):
        for name in names:
            self.tasks[name] = asyncio.create_task(self._run(name, options))

    async def _run(self, name, options):
        try:
            async with self.engine.connect(name, self.ttl) as cluster:
                await self.serve(cluster, name, **options)
        finally:
            self.nodes.pop(name, None)

    async def stop(self, names):
        tasks = [self.tasks.pop(name) for name in names]
        for task in tasks:
            task.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError):
                await task

    async def ready(self):
        async with asyncio.timeout(WAIT_S):
            while self.nodes.keys() != self.tasks.keys() or not self.is_ready():
                for task in self.tasks.values():
                    if task.done():
                        task.result()
                await asyncio.sleep(0.02)

    def is_ready(self):
        return not any(node.status().problem for node in self.nodes.values())


class Topic:
    """Detects no duplicates, so the log shows every execution and its epoch."""

    def __init__(self, led):
        self.led = led

    async def answer(self, request):
        if request != b"read":
            record = json.dumps([int(request), self.led.epoch]).encode()
            return b"%d" % await self.led.append([record])
        await self.led.until_committed(self.led.end)
        return json.dumps([[at, *json.loads(record)] for at, record in self.led.appended_since(0)]).encode()


class Log(Installation):
    async def serve(self, cluster, name, **options):
        self.nodes[name] = PartitionLogs(
            cluster, "orders", node=name, listen=self.addresses[name], directory=self.path / name,
            partitions=PARTITIONS, replicas=2 * self.minimum - 1, minimum=self.minimum, patience=WAIT_S, **options,
        )  # fmt: skip
        await self.nodes[name].serve(Topic)


class Shards(Installation):
    async def serve(self, cluster, name, **options):
        self.nodes[name] = ShardedStandby(
            cluster, "totals", node=name, nodes="abc", listen=self.addresses[name], directory=self.path / name,
            machine=Total, shards=SHARDS, minimum=self.minimum, patience=WAIT_S, **options,
        )  # fmt: skip
        await self.nodes[name].serve()


class Cache(Installation):
    """Counters in a database, which the owner of a key caches."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.database = Counter()
        self._cached = {}

    async def serve(self, cluster, name):
        self.nodes[name] = CacheRing(cluster, "cache", node=name, address=self.addresses[name])
        async with self.nodes[name].join():
            await asyncio.Event().wait()

    def is_ready(self):
        """Whether all agree that each has its share."""
        views = [ring.view for ring in self.nodes.values()]
        owned = Counter(one.node for one in views[0].owners if not one.next and one.node)
        is_even = len(owned) == len(views) and min(owned.values()) >= len(views[0].owners) // len(views)
        return (
            is_even
            and all(view.version == views[0].version for view in views)
            and all(map(self.owners, KEYS))
        )

    def owners(self, key):
        return [name for name, ring in self.nodes.items() if is_served(ring, key)]

    def node_at(self, address):
        return next((ring for ring in self.nodes.values() if ring.address == address), None)

    async def increment(self, ring, key, epoch):
        slot = await ring.admit(key, epoch)
        place = ring.address, key, slot.epoch
        self._cached[place] = self._cached.get(place, self.database[key]) + 1
        self.database[key] = self._cached[place]
        return self.database[key]


def is_served(ring, key):
    with suppress(incumbent.errors.NotOwner):
        return bool(ring.serve(key))
    return False


async def increment(router, key, *caches):
    """Through whichever of the caches has a node at the address."""

    async def request(address, epoch):
        await asyncio.sleep(0)
        for cache in caches:
            if (ring := cache.node_at(address)) is not None:
                return await cache.increment(ring, key, epoch)
        raise ConnectionRefusedError(address)

    return await router.ask(key, request)


def new_address():
    return f"127.0.0.1:{free_port()}"


@asynccontextmanager
async def running(installation, names="abc", **options):
    try:
        installation.start(names, **options)
        if names:
            await installation.ready()
        yield installation
    finally:
        await installation.stop(tuple(installation.tasks))


def namesake(kind, path):
    """Another installation with the same name, its own engine and higher versions. It needs only one node."""
    return kind(path / "namesake", EngineService(revision=10**6), minimum=1)


async def until(condition):
    async with asyncio.timeout(WAIT_S):
        while not condition():
            await asyncio.sleep(0.01)
