"""The client of partition logs for programs without asyncio."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Self

from incumbent.durations import Duration, seconds
from incumbent.errors import InvalidInput, OutcomeUnknown
from incumbent.net.tls import TlsFiles
from incumbent.recipes.partition_logs import client
from incumbent.system.portal import Portal


class PartitionClient:
    """A thread-safe `incumbent.recipes.PartitionClient`, with the same arguments. Use it in a ``with`` block."""

    def __init__(
        self,
        name: str,
        addresses: Iterable[str],
        *,
        tls: TlsFiles | None = None,
        node_names: Iterable[str] = (),
    ) -> None:
        self._inner = client.PartitionClient(name, addresses, tls=tls, node_names=node_names)
        self._portal: Portal | None = None

    def __enter__(self) -> Self:
        self._portal = Portal()
        self._portal.call(self._inner.__aenter__())
        return self

    def __exit__(self, *_: object) -> None:
        portal, self._portal = self._portal, None
        if portal is not None and not portal.forked:
            try:
                portal.call(self._inner.__aexit__(None, None, None))
            finally:
                portal.close()

    def partitions(self, *, timeout: Duration | None = None) -> int:
        """Return the number of partitions.

        Raises:
            TimeoutError: No node responded within `timeout`.
        """
        return self._call(self._inner.partitions, timeout)

    def ask(
        self, partition: int, request: bytes, *, idempotent: bool = False, timeout: Duration | None = None
    ) -> bytes:
        """Send a request to the partition's leader and return its response.

        Pass ``idempotent=True`` if the service may handle it twice. It is then repeated through a failover.

        Raises:
            OutcomeUnknown: There was no response within `timeout`, or the leader was lost and `idempotent` is
                false. The request may have been applied.
        """
        try:
            return self._call(lambda: self._inner.ask(partition, request, idempotent=idempotent), timeout)
        except TimeoutError as error:
            raise OutcomeUnknown(
                f"partition {partition} did not respond in time; the request may still be applied"
            ) from error

    def _call[T](self, work: Callable[[], Awaitable[T]], timeout: Duration | None) -> T:
        portal, timeout_s = self._portal, None if timeout is None else seconds("timeout", timeout)
        if portal is None:
            raise InvalidInput("client", "is not open", "use it inside its `with` block")

        async def limited() -> T:
            async with asyncio.timeout(timeout_s):
                return await work()

        return portal.call(limited())
