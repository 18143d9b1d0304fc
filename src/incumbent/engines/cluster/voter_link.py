"""Connects the engine to a voter that runs in this process."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack
from typing import Final

from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import NO_LEASE, Command, Query, Range, Result
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger
from incumbent.voter.config import VoterConfig, warn_of_own_address
from incumbent.voter.transport.changed_keys import ChangedKeys
from incumbent.voter.voter import Voter

logger: Final = get_logger("incumbent")

REMINDER_S: Final = 60.0
"""How often a dead voter is reported. Its process runs on and looks healthy, so a single line is easily missed."""


async def open_engine(config: VoterConfig) -> ClusterEngine:
    """Start the voter. Raises the errors of `Voter.open`."""
    warn_of_own_address(config)
    async with AsyncExitStack() as stack:
        voter = await stack.enter_async_context(Voter.open(config))
        watching = start_task(_report_death(voter, config.node), name="incumbent watches its voter")
        stack.callback(watching.cancel)
        link = VoterLink(voter, stack.pop_all())
        return ClusterEngine(
            link, cluster=config.cluster, voters=voter.addresses, voter=voter, tls=config.tls
        )


async def _report_death(voter: Voter, node: str) -> None:
    """Log the error that stops the voter, until cancelled. Requests don't raise it, because the other voters serve them."""
    try:
        await voter.wait_stopped()
    except Exception as error:
        while True:
            logger.error(
                "node=%s the embedded voter has stopped, so the cluster has one voter fewer; fix the cause, and restart "
                "this process before any other: %s: %s",
                node,
                type(error).__name__,
                error,
            )
            await sleep(REMINDER_S)


class VoterLink:
    """Sends requests through the voter's client, and watches the voter's own machine. Stops the voter when it closes."""

    def __init__(self, voter: Voter, stack: AsyncExitStack) -> None:
        self.voter = voter
        self._client = voter.client()
        self._stack = stack
        stack.push_async_callback(self._client.close)

    async def submit(self, command: Command, *, timeout: float) -> Result:
        return await self._client.submit(command, timeout=timeout)

    async def read(self, query: Query, *, lease: LeaseId = NO_LEASE, timeout: float) -> Result:
        return await self._client.read(query, lease=lease, timeout=timeout)

    async def renew(self, lease: LeaseId, *, patience: float = 0.0, timeout: float) -> Result:
        return await self._client.renew(lease, patience=patience, timeout=timeout)

    def watch(self, key: bytes, end: bytes | None, after: Revision) -> AsyncIterator[None]:
        return self.voter.driver.watch(key, end, after)

    async def read_keys(self, query: Range, *, timeout: float) -> Result:
        return await self._client.read_keys(query, timeout=timeout)

    def watch_keys(
        self, key: bytes, end: bytes, after: Revision, changed: ChangedKeys
    ) -> AsyncGenerator[None]:
        return self.voter.driver.watch(key, end, after, changed=changed)

    async def close(self) -> None:
        """Stop the voter. Raises the error that had stopped it before, if there was one."""
        await self._stack.aclose()
