"""The brokers' network, for the demo: all connections to a broker go through its relay, so that it can be cut off without root."""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Final

from incumbent.net.framing import LENGTH_BYTES
from incumbent.recipes.partition_logs.frames import CODEC, NodeFollows

CHUNK_BYTES: Final = 1 << 16


class Relays:
    """`brokers`: where each listens. `addresses`: where the others and the clients reach it."""

    def __init__(self, brokers: Mapping[str, str]) -> None:
        self.addresses = dict[str, str]()
        self._brokers = brokers
        self._servers = list[asyncio.Server]()
        self._cut = set[str]()
        self._links = dict[asyncio.Task[None], set[str]]()  # whose

    async def start(self) -> None:
        for name in self._brokers:
            server = await asyncio.start_server(partial(self._link, name), "127.0.0.1", 0)
            self._servers.append(server)
            self.addresses[name] = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    def cut(self, name: str) -> None:
        """No connection to this broker, and none from it to the others."""
        self._cut.add(name)
        for task, ends in self._links.items():
            if name in ends:
                task.cancel()

    def mend(self, name: str) -> None:
        self._cut.discard(name)

    def end(self) -> None:
        for server in self._servers:
            server.close()
        for task in self._links:
            task.cancel()

    async def _link(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._links[task] = {name}
        try:
            length = await reader.readexactly(LENGTH_BYTES)
            first = await reader.readexactly(int.from_bytes(length, "big"))  # says who connects
            hello = CODEC.decode(first)
            if isinstance(hello, NodeFollows):
                self._links[task].add(hello.node)
            if self._links[task] & self._cut:
                return
            host, _, port = self._brokers[name].partition(":")
            inner_reader, inner_writer = await asyncio.open_connection(host, int(port))
            inner_writer.write(length + first)
            try:
                await asyncio.wait(
                    [
                        asyncio.ensure_future(_carry(*one))
                        for one in ((reader, inner_writer), (inner_reader, writer))
                    ],
                    return_when=asyncio.FIRST_COMPLETED,
                )
            finally:
                inner_writer.transport.abort()
        except OSError, asyncio.IncompleteReadError, asyncio.CancelledError:
            pass  # an end like any other
        finally:
            del self._links[task]
            writer.transport.abort()


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
    except OSError:
        pass
