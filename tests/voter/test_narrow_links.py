"""Real voters on links that carry little: what is large takes its time, and nobody else waits for it."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from incumbent.consensus.api import ReplicaLimits, Timing
from incumbent.kv.api import PutKey
from incumbent.net.address import Address
from incumbent.node.limits import Limits
from incumbent.voter.voter import VoterConfig
from tests.net.ports import free_addresses
from tests.voter.cluster import Cluster, until

BYTES_PER_S = 2_000_000
"""16 Mbit/s, each way and for each connection."""
LARGE = bytes(1_500_000)
"""It takes 0.75 s, and a leader that hears nobody steps down after 0.3 s."""
PIECE = 8192
SOON = Limits(snapshot_entries=2, replica=ReplicaLimits(compaction_tail=1))
"""The log is forgotten soon, so whoever was away is sent a snapshot."""


class Narrow(Cluster):
    """Everybody reaches everybody through a narrow link."""

    def __init__(self, path: Path, *names: str) -> None:
        super().__init__(path, *names, timing=Timing(), limits=SOON)
        self.behind = free_addresses(*names)  # where the voters listen; `addresses` is the links' other ends

    def config(self, name: str) -> VoterConfig:
        return replace(super().config(name), listen=self.behind[name])

    @asynccontextmanager
    async def links(self) -> AsyncIterator[None]:
        servers = [await self._link(self.addresses[name], self.behind[name]) for name in self.names]
        yield
        for server in servers:
            server.close()

    async def _link(self, front: Address, behind: Address) -> asyncio.Server:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                there, back = await asyncio.open_connection(*behind, limit=PIECE)
            except OSError:
                writer.transport.abort()
                return
            await asyncio.gather(carry(reader, back), carry(there, writer))

        return await asyncio.start_server(serve, sock=socket.create_server(front), limit=PIECE)


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(PIECE):
            writer.write(data)
            await writer.drain()
            await asyncio.sleep(len(data) / BYTES_PER_S)
    except OSError:
        pass
    finally:
        writer.close()


@pytest.mark.slow
@pytest.mark.timing
async def test_what_is_large_costs_no_leader_and_arrives(tmp_path: Path) -> None:
    """An entry first; then a snapshot for one that was away, while the third is dead: a majority that lives works again."""
    cluster = Narrow(tmp_path, "a", "b", "c")
    async with cluster.links():
        await cluster.start()
        try:
            leader = await cluster.leader()
            term = cluster.voters[leader].driver.leadership.term
            away, dies = (name for name in "abc" if name != leader)
            async with cluster.client(leader) as client:
                await client.submit(PutKey(b"large", LARGE), timeout=10)
                await cluster.stop(away)
                for number in range(6):
                    await client.submit(PutKey(b"%d" % number, b""), timeout=10)
                await until(lambda: cluster.voters[leader].driver.status().node.replica.first_index > 6)
                await cluster.start(away)
                await until(lambda: cluster.voters[leader].status().connected[away])
                await cluster.kill(dies)
                await client.submit(PutKey(b"last", b""), timeout=10)
            assert cluster.voters[leader].driver.leadership.term == term
            assert cluster.voters[leader].driver.leadership.serving
        finally:
            await cluster.stop()
