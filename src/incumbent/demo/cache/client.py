"""A client of the cache. It knows the addresses of some nodes, and learns the rest from them."""

import asyncio
from collections.abc import Iterable
from typing import Final

import msgspec

from incumbent.demo.cache.messages import CacheAnswer, CacheRequest
from incumbent.errors import NotOwner, OutcomeUnknown
from incumbent.recipes.cache_ring.key_router import KeyRouter

PATIENCE_S: Final = 1.5
"""For one answer of one node. A node waits up to a second for a slot that moves to it."""


class CacheClient:
    """Asks for one thing at a time."""

    def __init__(self, addresses: Iterable[str]) -> None:
        self.router = KeyRouter(addresses)
        self._streams: dict[str, tuple[asyncio.StreamReader, asyncio.StreamWriter]] = {}

    async def get(self, key: str) -> CacheAnswer:
        return await self._ask(key, None)

    async def put(self, key: str, value: str) -> None:
        """Raises OutcomeUnknown if it may have been stored or not."""
        await self._ask(key, value)

    async def _ask(self, key: str, new: str | None) -> CacheAnswer:
        async def request(address: str, epoch: int) -> CacheAnswer:
            answer = await self._send(address, CacheRequest(key, epoch, new))
            if answer.view and answer.stored:
                raise OutcomeUnknown(f"{key} was stored by a node that has since lost ownership of it")
            if answer.view:
                raise NotOwner(key.encode(), address, epoch, view=answer.view)
            return answer

        return await self.router.ask(key.encode(), request)

    async def _send(self, address: str, request: CacheRequest) -> CacheAnswer:
        sent = False
        try:
            async with asyncio.timeout(PATIENCE_S):
                reader, writer = await self.connection(address)
                writer.write(msgspec.json.encode(request) + b"\n")
                sent = True
                if not (line := await reader.readline()):
                    raise ConnectionResetError(f"{address} closed the connection")
                return msgspec.json.decode(line, type=CacheAnswer)
        except OSError as error:  # TimeoutError is one, too
            self.forget(address)  # an answer that comes later would be taken for that of the next request
            if sent and request.new is not None:
                raise OutcomeUnknown(f"{address} did not report whether it stored {request.key}") from error
            raise

    async def connection(self, address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if address not in self._streams:
            host, _, port = address.rpartition(":")
            self._streams[address] = await asyncio.open_connection(host, int(port))
        return self._streams[address]

    def forget(self, address: str) -> None:
        if address in self._streams:
            self._streams.pop(address)[1].close()

    def close(self) -> None:
        for address in tuple(self._streams):
            self.forget(address)
