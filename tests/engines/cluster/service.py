"""Three real voters in this process, and engines on them: what the suite and the ender's tests run against."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from pathlib import Path

from incumbent.engines.api import Engine
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.engines.cluster.voter_link import VoterLink
from incumbent.errors import WatchLost
from incumbent.ids import DEFAULT_PROTOCOL, Revision
from incumbent.voter.voter import Voter
from tests.voter.cluster import CLUSTER, SHARED, Cluster

NAMES = ("a", "b", "c")


class SharedLink(VoterLink):
    """Closing it leaves the voter running, for others. Its own watches end as they would with the voter."""

    def __init__(self, voter: Voter) -> None:
        super().__init__(voter, AsyncExitStack())
        self._closed = asyncio.Event()

    def watch(self, key: bytes, end: bytes | None, after: Revision) -> AsyncIterator[None]:
        return self._until_closed(super().watch(key, end, after))

    def watch_keys(self, key, end, after, changed):
        return self._until_closed(super().watch_keys(key, end, after, changed))

    async def _until_closed(self, wakes: AsyncIterator[None]) -> AsyncIterator[None]:
        closed = asyncio.create_task(self._closed.wait())
        try:
            while not closed.done():
                wake = asyncio.ensure_future(anext(wakes))
                try:
                    await asyncio.wait({wake, closed}, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    if not wake.done():
                        wake.cancel()
                        await asyncio.gather(wake, return_exceptions=True)
                if not closed.done():
                    yield wake.result()
            raise WatchLost("this link is closed")
        finally:
            closed.cancel()
            await wakes.aclose()  # type: ignore[attr-defined]

    async def close(self) -> None:
        self._closed.set()
        await super().close()


class ClusterService:
    ttl_s = 0.4
    ttl_long_s = 600.0
    expiry_late_max_s = 0.3
    patience_s = 10.0

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._turn = count()

    async def client(self) -> Engine:
        return self.engine(NAMES[next(self._turn) % len(NAMES)])

    def engine(self, name: str) -> ClusterEngine:
        link = SharedLink(self.cluster.voters[name])
        return ClusterEngine(link, cluster=CLUSTER, voters=lambda: self.cluster.addresses)

    def now_s(self) -> float:
        return time.monotonic()

    async def pass_time(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def restart(self) -> bool:
        await self.cluster.stop()
        await self.cluster.start()
        return True

    async def kill(self, client: Engine) -> bool:
        await client.close()
        return True


@asynccontextmanager
async def steady_cluster(path: Path, protocol: str = DEFAULT_PROTOCOL) -> AsyncIterator[Cluster]:
    """A busy machine doesn't change its leader, which would extend every lease and leave a write's outcome unknown."""
    cluster = Cluster(path, *NAMES, timing=SHARED, protocol=protocol)
    try:
        await cluster.start()
        await cluster.leader()
        yield cluster
    finally:
        await cluster.stop()
