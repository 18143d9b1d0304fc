"""A `RecordStore` in memory that can delay, repeat and lose requests and responses."""

import asyncio
from itertools import count
from random import Random

from incumbent.engines.mysql.guarantees import GUARANTEES
from incumbent.engines.records.engine import RecordEngine
from incumbent.engines.records.restores import RecordHost
from incumbent.engines.records.store import StoreResponse, VersionedRecord
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown

POLL_S = 0.25


class Server:
    def __init__(self, name="a", records=None):
        self.name, self._created = name, count(1)
        self.records = dict(records or {})
        self.run = b""
        self.address = b""  # as with standby=none
        self.on_change = lambda server, key, before, after: None

    def next_version(self):
        return self.name.encode() + next(self._created).to_bytes(7)

    def put(self, key, record):
        before = self.records.pop(key, None)
        if record is not None:
            self.records[key] = record
        self.on_change(self, key, before, record)


class World:
    """The current server, and how unreliable the network is."""

    def __init__(self, sim, *, follows_promotions=False):
        self.sim, self.rng = sim, sim.rng
        self.server = Server()
        self.follows_promotions = follows_promotions
        self.has_peers, self.retired = False, set()
        self.wall_offset_ms = 0  # of the clients
        self.server_offset_ms = 0
        self.faults = 0.0  # the share of requests that meet one
        self.slow_s = 1.0  # the longest delay

    def new_store(self):
        return SimStore(self)

    def engine(self, ppm=0):
        clock, _ = self.sim.host(ppm=ppm, offset_ns=self.rng.randrange(10**12))
        host = RecordHost(
            clock, Random(self.rng.random()), lambda: self.sim.clock.now_ns() // 10**6 + self.wall_offset_ms
        )
        return RecordEngine(self.new_store(), "sim://", POLL_S, host)

    def server_ms(self):
        return self.sim.clock.now_ns() // 10**6 + 10**9 + self.server_offset_ms

    def promote(self, records):
        self.server, old = Server(chr(ord(self.server.name) + 1), records), self.server
        self.server.on_change = old.on_change
        self.server.address = old.address


class SimStore:
    guarantees = GUARANTEES
    record_bytes_max = 8 << 20

    def __init__(self, world):
        self.world = world
        self.follows_promotions = world.follows_promotions
        self.server = None  # instead of the world's, until it reconnects
        self.only_server = None
        self.paused_until_s = 0.0
        self.is_closed = self.is_read_only = False
        self.requests = 0
        self.instead_of_write = None  # once: gets a function that performs the write

    async def read(self, keys, known, *, urgent=False):
        server, records = await self._arrive(), {}
        is_torn, server_ms = self._chance(), self.world.server_ms()
        for key in keys:
            if (found := server.records.get(key)) is not None:
                wanted = known.get(key, b"")
                is_known = wanted == found.version or (
                    isinstance(wanted, frozenset) and all(mark in found.content for mark in wanted)
                )
                records[key] = VersionedRecord(b"", found.version) if is_known else found
            if is_torn:
                await self._delay()
        return await self._respond(
            StoreResponse(records, server.name, server.run, server.address, server_ms), EngineUnavailable
        )

    async def scan(self, prefix, after, limit, bytes_max=None, *, containing=b""):
        server = await self._arrive()
        keys = sorted(key for key in server.records if key.startswith(prefix) and key > after)
        keys = [key for key in keys if containing in server.records[key].content][:limit]
        records = {key: server.records[key] for key in keys}
        large = {
            key: each._replace(content=b"")
            for key, each in records.items()
            if len(each.content) > (bytes_max or 1e9)
        }
        response = StoreResponse(records | large, server.name, server_ms=self.world.server_ms())
        return await self._respond(response, EngineUnavailable)

    async def write(self, server, key, record, expected, *, urgent=False):
        def apply(target):
            found = target.records.get(key)
            if (found and found.version) != expected or record.run not in (None, target.run):
                return False
            target.put(
                key, VersionedRecord(record.content, record.version if expected else target.next_version())
            )
            return True

        if (instead := self.instead_of_write) is not None:
            self.instead_of_write, target = None, await self._arrive()
            return await instead(lambda: apply(target))
        return await self._change(server, apply)

    async def delete(self, server, versions, *, urgent=False):
        def apply(target):
            keys = [
                key
                for key in versions
                if key in target.records and target.records[key].version == versions[key]
            ]
            for key in keys:
                target.put(key, None)
            return len(keys)

        return await self._change(server, apply)

    async def check_primary(self):
        return self.world.has_peers

    def is_retired(self, server):
        return server in self.world.retired

    def check_address(self, every_s):
        pass

    def reconnect(self):
        self.server = None

    def disconnect(self):
        pass

    async def close(self):
        self.is_closed = True

    async def _change(self, name, apply):
        world, server = self.world, await self._arrive()
        if server.name != name:
            raise EngineUnavailable("another server")
        if self.is_read_only:
            raise NotAllowed("this user can only read")
        if self._chance():  # a copy arrives much later
            world.sim.loop.call_later(world.rng.uniform(0, 4 * world.slow_s), apply, server)
            if world.rng.random() < 0.5:
                await self._delay()
                raise OutcomeUnknown("no response")
        result = apply(server)
        if self._chance():  # a proxy repeats it
            await self._delay()
            result = apply(server)
        return await self._respond(result, OutcomeUnknown)

    async def _arrive(self):
        if self.is_closed:
            raise EngineUnavailable("closed")
        self.requests += 1
        await self._travel()
        if self._chance():
            raise EngineUnavailable("not connected")
        return self.only_server or self.server or self.world.server

    async def _respond(self, result, lost):
        await self._travel()
        if self._chance():
            raise lost("no response")
        return result

    async def _travel(self):
        await (self._delay() if self._chance() else asyncio.sleep(self.world.rng.uniform(0.0005, 0.003)))
        if (left_s := self.paused_until_s - self.world.sim.loop.time()) > 0:
            await asyncio.sleep(left_s)

    async def _delay(self):
        await asyncio.sleep(self.world.slow_s * self.world.rng.random() ** 3)

    def _chance(self):
        return self.world.faults and self.world.rng.random() < self.world.faults
