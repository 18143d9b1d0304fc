"""A cache node for Redis Cluster clients: ``python -m incumbent.demo.cache.redis_node URL NAME HOST:PORT``.

It supports GET, SET with EX or PX, SETEX and DEL. Values are in memory only, so a slot that moves starts empty.
"""

import asyncio
import math
import sys
import time
from binascii import crc_hqx
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import groupby
from typing import Final, NamedTuple

import incumbent
from incumbent.demo.cache.resp import CommandRejected, encode, read_command
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.cache_ring.slots import SLOTS, SlotNode

TTL_S: Final = 2.0
REDIS_SLOTS: Final = 16384
PER_SLOT: Final = REDIS_SLOTS // SLOTS
"""Redis slots in one slot of the ring."""
MEMORY_BYTES_MAX: Final = 64 << 20
"""Beyond it, the least recently used keys are evicted."""
ENTRY_OVERHEAD_BYTES: Final = 300
UNITS_S: Final = {b"EX": 1.0, b"PX": 0.001}
COMMANDS: Final = [
    # name, arity, flags, first key, last key, step, and four lists that clients expect
    [name, arity, [flag], 1, last, 1, [], [], [], []]
    for name, arity, flag, last in (
        (b"get", 2, "readonly", 1),
        (b"set", -3, "write", 1),
        (b"setex", 4, "write", 1),
        (b"del", -2, "write", -1),
    )
]
SUPPORTED: Final = "GET key, SET key value [EX seconds | PX milliseconds], SETEX and DEL"


def redis_slot(key: bytes) -> int:
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return crc_hqx(tag if tag and closed else key, 0) % REDIS_SLOTS


class CachedValue(NamedTuple):
    value: bytes
    epoch: int  # in any other epoch the value is stale: another node has had the slot in between
    expires_at: float


class RedisCacheNode:
    def __init__(self, ring: CacheRing) -> None:
        self._ring = ring
        self._values = OrderedDict[bytes, CachedValue]()
        self._bytes = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Handle one connection."""
        protocol = 2
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError, asyncio.CancelledError):
            try:
                while words := await read_command(reader):
                    if words[0].upper() == b"HELLO" and words[1:] in ([], [b"2"], [b"3"]):
                        protocol = int(words[1]) if words[1:] else protocol
                        response: object = {b"server": b"incumbent", b"proto": protocol, b"mode": b"cluster"}
                    else:
                        response = self.respond(*words)
                    writer.write(encode(response, protocol))
                    await writer.drain()
            except CommandRejected as error:
                writer.write(encode(error, protocol))

    def respond(self, command: bytes, *arguments: bytes) -> object:
        try:
            return self._execute(command.upper(), arguments)
        except CommandRejected as error:
            return error

    def _execute(self, command: bytes, arguments: tuple[bytes, ...]) -> object:
        match command, arguments:
            case b"GET", [key]:
                return self._get(key, self._epoch(key))
            case b"SET", [key, value]:
                return self._set(key, value, math.inf)
            case b"SET", [key, value, unit, amount] if unit.upper() in UNITS_S:
                return self._set(key, value, _expiry(amount) * UNITS_S[unit.upper()])
            case b"SETEX", [key, amount, value]:
                return self._set(key, value, _expiry(amount))
            case b"DEL", [_, *_]:
                return self._delete(arguments)
            case b"PING", []:
                return "PONG"
            case b"COMMAND", []:
                return COMMANDS
            case b"CLUSTER", [what] if what.upper() == b"SLOTS":
                return list(self._ranges())
        shown = command[:40].decode(errors="replace")
        raise CommandRejected(
            f"ERR unknown command or arguments for {shown!r}; this cache supports {SUPPORTED}"
        )

    # --- values

    def _get(self, key: bytes, epoch: int) -> bytes | None:
        found = self._values.get(key)
        if found is None or found.epoch != epoch or found.expires_at <= time.monotonic():
            self._drop(key)
            return None
        self._values.move_to_end(key)
        return found.value

    def _set(self, key: bytes, value: bytes, lifetime_s: float) -> str:
        epoch = self._epoch(key)
        self._drop(key)
        self._values[key] = CachedValue(value, epoch, time.monotonic() + lifetime_s)
        self._bytes += len(key) + len(value) + ENTRY_OVERHEAD_BYTES
        while self._bytes > MEMORY_BYTES_MAX:
            self._drop(next(iter(self._values)))
        return "OK"

    def _delete(self, keys: tuple[bytes, ...]) -> int:
        if len(set(map(redis_slot, keys))) > 1:
            raise CommandRejected("CROSSSLOT the keys belong to different slots")
        epoch, count = self._epoch(keys[0]), 0
        for key in keys:
            count += self._get(key, epoch) is not None
            self._drop(key)
        return count

    def _drop(self, key: bytes) -> None:
        if (found := self._values.pop(key, None)) is not None:
            self._bytes -= len(key) + len(found.value) + ENTRY_OVERHEAD_BYTES

    # --- slots

    def _epoch(self, key: bytes) -> int:
        """Raises CommandRejected, which redirects the client, unless this node serves the key now."""
        slot = redis_slot(key)
        if (epoch := self._ring.epoch_of(slot // PER_SLOT)) is not None:
            return epoch
        owner = self._owner(slot // PER_SLOT)
        if owner is None or owner.address == self._ring.address:
            raise CommandRejected("CLUSTERDOWN the slot is moving, or this node has lost its lease")
        raise CommandRejected(f"MOVED {slot} {owner.address}")

    def _owner(self, slot: int) -> SlotNode | None:
        view = self._ring.view
        return view.nodes.get(view.owners[slot].next or view.owners[slot].node)

    def _ranges(self) -> Iterator[list[object]]:
        for owner, run in groupby(range(SLOTS), self._owner):
            if owner is not None:
                slots, (host, _, port) = list(run), owner.address.rpartition(":")
                node = [host.encode(), int(port), owner.id.encode()]
                yield [slots[0] * PER_SLOT, (slots[-1] + 1) * PER_SLOT - 1, node]


def _expiry(amount: bytes) -> int:
    if not amount.isdigit() or len(amount) > 18 or not int(amount):
        raise CommandRejected("ERR invalid expire time: pass a positive integer")
    return int(amount)


async def main(url: str, name: str, listen: str, address: str = "") -> None:
    """`address`: where clients reach this node, if not at `listen`."""
    async with incumbent.connect(url, ttl=TTL_S, guardian=True) as cluster:
        ring = CacheRing(cluster, "redis-cache", node=name, address=address or listen)
        host, _, port = listen.rpartition(":")
        with closing(await asyncio.start_server(RedisCacheNode(ring).serve, host, int(port))):
            async with ring.join():
                await asyncio.Event().wait()


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(main(*sys.argv[1:]))
