"""One node of the cache: ``python -m incumbent.demo.cache.node URL NAME HOST:PORT DATABASE HISTORY``."""

import asyncio
import signal
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

import incumbent
from incumbent.demo.cache.messages import CacheAnswer, CacheRequest, ServedRequest
from incumbent.demo.cache.store import LateWrite, SlowStore
from incumbent.errors import NotOwner
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.cache_ring.node import ServedSlot
from incumbent.system.interrupt import call_on_signal

TTL_S: Final = 2.0
VALUES_MAX: Final = 1000
"""Of one slot. One more makes room for itself."""


@dataclass
class SlotValues:
    """What this node has in memory of one slot, since it got it."""

    epoch: int
    values: dict[str, str | None] = field(default_factory=dict)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)  # one request at a time goes to the store

    def keep(self, key: str, value: str | None) -> None:
        if len(self.values) >= VALUES_MAX:
            del self.values[next(iter(self.values))]
        self.values[key] = value


class CacheNode:
    def __init__(self, ring: CacheRing, store: SlowStore, name: str, history: Path) -> None:
        self._ring, self._store, self._name = ring, store, name
        self._history = history.open("ab", buffering=0)  # nothing is lost when the process is killed
        self._slots: dict[int, SlotValues] = {}

    async def answer(self, request: CacheRequest) -> CacheAnswer:
        answer = CacheAnswer()
        try:
            slot = await self._ring.admit(request.key.encode(), request.epoch)
            began_ns = time.monotonic_ns()
            if request.new is None:
                await self._read(slot, request.key, answer)
            else:
                await self._write(slot, request.key, request.new)
                answer.stored = True
            ended_ns = time.monotonic_ns()
            slot.check()  # this node may have lost the slot while it waited for the store
        except NotOwner as refused:
            return CacheAnswer(view=refused.view, stored=answer.stored)
        served = ServedRequest(self._name, slot.number, slot.epoch, began_ns, ended_ns)
        self._history.write(msgspec.json.encode(served) + b"\n")
        return answer

    async def _read(self, slot: ServedSlot, key: str, answer: CacheAnswer) -> None:
        own = self._own(slot)
        answer.hit = key in own.values
        if not answer.hit:
            async with own.turn:
                if key not in own.values:  # another request may have read it meanwhile
                    # Otherwise a former owner's write could still replace the value that is read next.
                    await self._write_row(slot, key, None)
                    own.keep(key, await self._store.read(key))
        answer.value = own.values[key]

    async def _write(self, slot: ServedSlot, key: str, new: str) -> None:
        own = self._own(slot)
        async with own.turn:
            own.values.pop(key, None)  # until the store has answered, neither value is sure
            await self._write_row(slot, key, new)
            own.keep(key, new)

    async def _write_row(self, slot: ServedSlot, key: str, new: str | None) -> None:
        try:
            await self._store.write(key, new, slot.epoch)
        except LateWrite:
            slot.check()  # raises: another node has the slot, and this one can know it
            raise

    def _own(self, slot: ServedSlot) -> SlotValues:
        """Empty when the slot has come back: another node may have changed its values."""
        own = self._slots.get(slot.number)
        if own is None or own.epoch != slot.epoch:
            own = self._slots[slot.number] = SlotValues(slot.epoch)
        return own

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One connection of a client. It gets its answers in the order of its requests."""
        decoder = msgspec.json.Decoder(CacheRequest)
        with suppress(ConnectionError, ValueError, asyncio.CancelledError):  # ValueError: not a request
            while line := await reader.readline():
                answer = await self.answer(decoder.decode(line))
                writer.write(msgspec.json.encode(answer) + b"\n")
                await writer.drain()
        writer.close()


async def main(url: str, name: str, address: str, database: str, history: str) -> None:
    told_to_end = asyncio.Event()
    call_on_signal(asyncio.get_running_loop(), signal.SIGTERM, told_to_end.set)
    # With a guardian the others get a dead node's keys at once, on a directory too.
    async with incumbent.connect(url, ttl=TTL_S, guardian=True) as cluster:
        ring = CacheRing(cluster, "cache", node=name, address=address)
        node = CacheNode(ring, SlowStore(Path(database)), name, Path(history))
        host, _, port = address.rpartition(":")
        server = await asyncio.start_server(node.serve, host, int(port))
        async with ring.join():
            await told_to_end.wait()
        server.close()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
