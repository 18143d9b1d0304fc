"""Many workers in one process that wait for the same election, each with a cluster object of its own."""

import asyncio
import gc
import resource
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress

import incumbent
from incumbent.recipes import Lock
from tests.servers.every import EVERY
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres
from tests.servers.zookeeper import zookeeper

QUIET_S = 0.3
CONNECTIONS_MAX = 2000


@contextmanager
def roomy_server(engine, directory):
    """Like `EVERY`, with room for 300 workers and for any TTL."""
    if engine == "postgresql":
        with postgres(max_connections=str(CONNECTIONS_MAX)) as server:
            yield server.url()
    elif engine == "mysql":
        with mysql(max_connections=CONNECTIONS_MAX) as server:
            yield server.url()
    elif engine == "zookeeper":
        with zookeeper(directory, 3, "maxSessionTimeout=3601000") as server:
            yield f"zookeeper://{server.hosts}"
    else:
        with EVERY[engine](directory) as url:
            yield url


class Fleet:
    """A holder keeps its term until `hand_over`, and then joins again. Other terms that end count as `lost`."""

    def __init__(self, stack):
        self.clusters, self.tasks, self.terms = [], [], []
        self.counts = Counter()  # claims, reads of the queue, the entries in those reads, and lost terms
        self._stack = stack
        self._releases = asyncio.Queue()
        self._reading, self._joined = 0, set()

    async def connect(self, url, **options):
        cluster = await self._stack.enter_async_context(incumbent.connect(url, guardian=False, **options))
        claim, roster, stand = cluster.engine.claim, cluster.engine.roster, cluster.engine.stand

        async def noted_stand(*arguments):
            result = await stand(*arguments)
            self._joined.add(cluster)
            return result

        async def counted_claim(*arguments):
            self.counts["claims"] += 1
            return await claim(*arguments)

        async def counted_roster(group):
            self._reading += 1
            try:
                found = await roster(group)
            finally:
                self._reading -= 1
            self.counts.update(reads=1, entries=len(found.members))
            return found

        cluster.engine.claim, cluster.engine.roster = counted_claim, counted_roster
        cluster.engine.stand = noted_stand
        self.clusters.append(cluster)
        return cluster

    async def add(self, url, name, *, lock=True, ttl=5.0, **options):
        """Return once the new worker is the last in the queue. Its candidate's name is its number."""
        number, cluster = len(self.tasks), await self.connect(url, ttl=ttl)
        if lock:
            self.start(Lock(cluster, name, holder=str(number)).hold)
        else:
            self.start(cluster.election(name, candidate=str(number), **options).campaign)
        await self.until(lambda: cluster in self._joined if number else self.terms)

    def start(self, hold):
        """Add a worker that enters `hold()` again and again."""

        async def work():
            while True:
                with suppress(incumbent.LeadershipLost):
                    async with hold() as term:
                        self.terms.append(term)
                        await self._releases.get()
                    continue
                self.counts["lost"] += 1

        self.tasks.append(asyncio.create_task(work()))

    def freeze(self):
        """Collecting the objects of 300 workers would stop them all at once."""
        gc.collect()
        gc.freeze()
        self._stack.callback(gc.unfreeze)

    async def hand_over(self):
        """Return once the next term has begun."""
        terms = len(self.terms)
        self._releases.put_nowait(None)
        await self.until(lambda: len(self.terms) > terms)

    async def settle(self, quiet_s=QUIET_S):
        """Wait until nobody has read the queue for a while."""
        async with asyncio.timeout(120):
            while True:
                reads = self.counts["reads"]
                await asyncio.sleep(quiet_s)
                if reads == self.counts["reads"] and not self._reading:
                    return

    async def until(self, condition, within_s=120):
        async with asyncio.timeout(within_s):
            while not condition():
                for task in self.tasks:
                    if task.done() and not task.cancelled():
                        task.result()
                await asyncio.sleep(0.005)

    @property
    def leaders(self):
        return [term.candidate for term in self.terms if term.is_valid]


@asynccontextmanager
async def fleet():
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 1 << 16), most))
    async with AsyncExitStack() as stack:
        made = Fleet(stack)
        try:
            yield made
        finally:
            for task in reversed(made.tasks):
                task.cancel()
            await asyncio.gather(*made.tasks, return_exceptions=True)
