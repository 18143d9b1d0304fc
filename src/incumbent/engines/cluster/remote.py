"""Connects to a cluster whose voters run in other processes."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from functools import partial
from typing import Final

from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.engines.cluster.reference import Address
from incumbent.errors import EngineUnavailable
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import NO_LEASE, Command, Query, Range, Result
from incumbent.net.dialing import first_to_respond
from incumbent.net.tls import Tls, TlsFiles
from incumbent.ports import report_retry
from incumbent.system.unmocked import sleep
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.transport.access import check_secret_stays_here
from incumbent.voter.transport.changed_keys import ChangedKeys
from incumbent.voter.transport.connection import LIMITS
from incumbent.voter.transport.frames import Hello

CONNECT_TIMEOUT_S: Final = 10.0
"""How long to search for a voter of a formed cluster."""
PAUSE_S: Final = 0.1


async def open_remote(
    seeds: Sequence[Address],
    cluster: str,
    files: TlsFiles | None = None,
    secrets: Sequence[str] = (),
    *,
    insecure: bool = False,
) -> ClusterEngine:
    """Find the cluster through any of `seeds`. Its voters tell the addresses of the others. An empty `cluster` means any cluster. `insecure`: the
    secrets may be sent to other hosts without TLS.

    Raises EngineUnavailable if none of them answers as a member of a formed cluster; IdentityMismatch if they belong to another one;
    InvalidInput if the secrets would leave this host.
    """
    tls = None if files is None else Tls(files)
    is_loopback_only = bool(secrets) and tls is None and not insecure
    if is_loopback_only:
        check_secret_stays_here(seeds)
    deadline = asyncio.get_running_loop().time() + CONNECT_TIMEOUT_S
    trouble: Exception | None = None
    rejections: list[Exception] = []

    def on_error(error: Exception) -> None:
        nonlocal trouble
        trouble = error
        if not isinstance(error, EngineUnavailable):
            rejections.append(error)  # not raised yet, because an earlier seed may only be slow

    try:
        while True:
            hello = await first_to_respond(partial(greet, cluster, tls), seeds, on_error)
            if hello is not None:
                if is_loopback_only:  # now, instead of when such a voter first leads
                    check_secret_stays_here(address for _, address in hello.addresses)
                client = ClusterClient(
                    dict(hello.addresses),
                    hello.cluster,
                    tls=tls,
                    secrets=secrets,
                    insecure=insecure,
                    first=hello.node,
                )
                return _engine(client, hello.cluster, files, seeds)
            if rejections:
                raise rejections[0]
            if asyncio.get_running_loop().time() > deadline:
                raise EngineUnavailable(f"could not find a voter of a running cluster: {trouble}")
            if trouble is not None:
                report_retry(trouble)
            await sleep(PAUSE_S)
    except asyncio.CancelledError as cancelled:
        raise cancelled from trouble  # a caller with a shorter timeout can read the reason here


async def greet(cluster: str, tls: Tls | None, seed: Address) -> Hello:
    """Return the hello of a member of a formed cluster."""
    caller = await VoterConnection.dial(cluster, seed, LIMITS, tls=tls)
    await caller.close()
    if caller.hello is None or caller.hello.voters is None:
        raise EngineUnavailable(f"{seed[0]}:{seed[1]} has not joined a cluster yet")
    return caller.hello


def _engine(
    client: ClusterClient, cluster: str, files: TlsFiles | None, seeds: Sequence[Address]
) -> ClusterEngine:
    return ClusterEngine(
        RemoteLink(client),
        cluster=cluster,
        voters=lambda: client.addresses,
        tls=files,
        disconnect=lambda: client.disconnect(seeds),
        count_lost_connections=client.count_lost_connections,
    )


class RemoteLink:
    """Sends requests through a client, and closes it."""

    def __init__(self, client: ClusterClient) -> None:
        self._client = client

    async def submit(self, command: Command, *, timeout: float) -> Result:
        return await self._client.submit(command, timeout=timeout)

    async def read(self, query: Query, *, lease: LeaseId = NO_LEASE, timeout: float) -> Result:
        return await self._client.read(query, lease=lease, timeout=timeout)

    async def renew(self, lease: LeaseId, *, patience: float = 0.0, timeout: float) -> Result:
        return await self._client.renew(lease, patience=patience, timeout=timeout)

    def watch(self, key: bytes, end: bytes | None, after: Revision) -> AsyncIterator[None]:
        return self._client.watch(key, end, after)

    async def read_keys(self, query: Range, *, timeout: float) -> Result:
        return await self._client.read_keys(query, timeout=timeout)

    def watch_keys(
        self, key: bytes, end: bytes, after: Revision, changed: ChangedKeys
    ) -> AsyncGenerator[None]:
        return self._client.watch(key, end, after, changed=changed)

    async def close(self) -> None:
        await self._client.close()
