"""Real voters in one process: real sockets on loopback, real logs, real clocks."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path

from incumbent.consensus.api import Role, Timing
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.net.address import Address
from incumbent.net.tls import TlsFiles
from incumbent.node.limits import Limits
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.loop.driver import Driver
from incumbent.voter.transport.connection import LIMITS, NetworkLimits
from incumbent.voter.voter import Voter, VoterConfig
from tests.net.ports import free_addresses

MS = 1_000_000
TIMING = Timing(heartbeat_ns=20 * MS, election_timeout_min_ns=100 * MS, election_timeout_max_ns=200 * MS)
PATIENT = Timing(heartbeat_ns=50 * MS, election_timeout_min_ns=800 * MS, election_timeout_max_ns=1200 * MS)
"""For tests that need one leader to stay, also when the machine stalls."""
STEADY = Timing(
    heartbeat_ns=20 * MS, election_timeout_min_ns=30_000 * MS, election_timeout_max_ns=31_000 * MS
)
"""No pause of the machine or its disk changes the leader. The default for a lone voter. See `campaign_now`."""
SHARED = replace(STEADY, election_timeout_min_ns=600_000 * MS, election_timeout_max_ns=601_000 * MS)
"""For voters that several tests share. Their loop stands still between two tests, for minutes in the release check."""
CLUSTER = "app"


def campaign_now(driver: Driver) -> None:
    """End the voter's first election timeout."""
    driver._node._replica.state.election_ns = 0
    driver._wake.set()


class Cluster:
    network: NetworkLimits = LIMITS

    def __init__(
        self,
        path: Path,
        *names: str,
        timing: Timing | None = None,
        tls: Callable[[str], TlsFiles] | None = None,
        limits: Limits = Limits(),
        protocol: str = DEFAULT_PROTOCOL,
    ) -> None:
        self._protocol = protocol
        self._tls = tls  # the files of a node; no TLS without
        self._limits = limits
        self.path = path
        self.timing = timing or (STEADY if len(names) == 1 else TIMING)
        self.names = names
        self.addresses: dict[str, Address] = free_addresses(*names)
        self.voters: dict[str, Voter] = {}
        self._stacks: dict[str, AsyncExitStack] = {}

    def config(self, name: str) -> VoterConfig:
        return VoterConfig(
            cluster=CLUSTER,
            node=name,
            data_dir=self.path / name,
            peers=self.addresses,
            timing=self.timing,
            limits=self._limits,
            protocol=self._protocol,
            tls=None if self._tls is None else self._tls(name),
        )

    async def start(self, *names: str) -> None:
        async with asyncio.timeout(10):
            await asyncio.gather(*map(self._start, names or self.names))
            while self.timing in (STEADY, SHARED) and not self.leaders():
                await self._campaign(self.voters[self.names[0]].driver)

    async def _campaign(self, driver: Driver) -> None:
        """A pre-vote is lost if the other voters are not connected yet."""
        if driver.leadership.role in (Role.FOLLOWER, Role.PRE_CANDIDATE):
            campaign_now(driver)
        await asyncio.sleep(0.005)

    async def _start(self, name: str) -> None:
        stack = AsyncExitStack()
        self.voters[name] = await stack.enter_async_context(
            Voter.open(self.config(name), limits=self.network)
        )
        self._stacks[name] = stack

    async def stop(self, *names: str) -> None:
        if not names:
            # Otherwise the leader would wait for a stopping follower to take over.
            for voter in self.voters.values():
                voter.driver.stop()
        await asyncio.gather(*map(self._stop, names or list(self.voters)))

    async def _stop(self, name: str) -> None:
        del self.voters[name]
        await self._stacks.pop(name).aclose()

    async def kill(self, name: str) -> None:
        """As much of a SIGKILL as one process can do to a part of itself: no goodbye, no answer, no more steps."""
        voter = self.voters[name]
        voter._network.abort()
        voter._task.cancel()
        await self._stop(name)

    def leaders(self) -> list[str]:
        return [name for name, v in self.voters.items() if v.driver.leadership.serving]

    async def leader(self) -> str:
        """The name of the leader, once one serves and every running voter agrees."""

        def agreed() -> bool:
            leaders = self.leaders()
            known = {v.driver.leadership.leader for v in self.voters.values()}
            return len(leaders) == 1 and known == {self.voters[leaders[0]].me}

        await until(lambda: agreed() and self.no_candidates())
        return self.leaders()[0]

    def no_candidates(self) -> bool:
        return all(v.driver.leadership.role in (Role.LEADER, Role.FOLLOWER) for v in self.voters.values())

    @asynccontextmanager
    async def client(self, name: str | None = None) -> AsyncIterator[ClusterClient]:
        """A client beside the voter `name`, or one from outside."""
        made = (
            ClusterClient(self.addresses, CLUSTER, limits=self.network)
            if name is None
            else self.voters[name].client()
        )
        try:
            yield made
        finally:
            await made.close()


@asynccontextmanager
async def cluster(
    path: Path,
    *names: str,
    timing: Timing | None = None,
    tls: Callable[[str], TlsFiles] | None = None,
    limits: Limits = Limits(),
    protocol: str = DEFAULT_PROTOCOL,
) -> AsyncIterator[Cluster]:
    made = Cluster(path, *names, timing=timing, tls=tls, limits=limits, protocol=protocol)
    try:
        await made.start()
        yield made
    finally:
        await made.stop()


async def until(condition: Callable[[], object], seconds: float = 5.0) -> None:
    async with asyncio.timeout(seconds):
        while not condition():
            await asyncio.sleep(0.002)
