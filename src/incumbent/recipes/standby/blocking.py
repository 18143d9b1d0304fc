"""The clients of standbys for code that does not use asyncio."""

import asyncio
from collections.abc import Awaitable, Callable, Generator, Iterable
from contextlib import ExitStack
from typing import Any, Self

from incumbent.durations import Duration, seconds
from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.net.tls import TlsFiles
from incumbent.recipes.standby.client import StandbyClient, StandbyResponse
from incumbent.recipes.standby.sequencer import StandbyOutput
from incumbent.recipes.standby.sharded_client import ShardedClient
from incumbent.system.portal import Portal


class _InThread[C: (StandbyClient, ShardedClient)]:
    """Runs an async client on an event loop of its own."""

    def __init__(self, client: C) -> None:
        self._client: C = client
        self._portal: Portal | None = None
        self._stack = ExitStack()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            portal = Portal()
            stack.callback(portal.close)
            portal.call(self._client.__aenter__())
            stack.callback(lambda: portal.forked or portal.call(self._client.__aexit__(None, None, None)))
            self._portal, self._stack = portal, stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._portal = None
        self._stack.close()

    def _call(
        self, request: Callable[[], Awaitable[StandbyResponse]], timeout: Duration | None
    ) -> StandbyResponse:
        timeout_s = None if timeout is None else seconds("timeout", timeout)
        try:
            return self._open_portal().call(asyncio.wait_for(request(), timeout_s))
        except TimeoutError:
            raise OutcomeUnknown(
                f"no response within {timeout_s} s: the command may still be applied"
            ) from None

    def _open_portal(self) -> Portal:
        portal = self._portal
        if portal is None:
            raise EngineUnavailable("this client is not open: use it inside its `with` block")
        return portal


class BlockingStandbyClient(_InThread[StandbyClient]):
    """A thread-safe `StandbyClient`, with the same arguments and errors. Use it in a ``with`` block."""

    def __init__(
        self,
        name: str,
        addresses: Iterable[str],
        *,
        tls: TlsFiles | None = None,
        node_names: Iterable[str] = (),
    ) -> None:
        super().__init__(StandbyClient(name, addresses, tls=tls, node_names=node_names))

    def send(self, order: bytes, *, timeout: Duration | None = None) -> tuple[bytes, ...]:
        """Apply a command exactly once, and return its outputs. See `StandbyClient.send`.

        Raises:
            OutcomeUnknown: There was no response within `timeout`. The command may still be applied.
        """
        return self.request(order, timeout=timeout).outputs

    def request(self, order: bytes, *, timeout: Duration | None = None) -> StandbyResponse:
        """Like `send`, but also return the position in the output stream that follows this command."""
        return self._call(lambda: self._client.request(order), timeout)

    def outputs(self, first: int = 0) -> Generator[StandbyOutput]:
        """Yield every output from number `first` on. See `StandbyClient.outputs`.

        Raises:
            EngineUnavailable: Another thread closed the client.
        """
        return self._open_portal().each(self._client.outputs(first))


class BlockingShardedClient(_InThread[ShardedClient]):
    """A thread-safe `ShardedClient`, with the same arguments and errors. Use it in a ``with`` block."""

    def __init__(self, name: str, addresses: Iterable[str], **options: Any) -> None:
        super().__init__(ShardedClient(name, addresses, **options))
        self.shards, self.shard_of = self._client.shards, self._client.shard_of

    def send(self, key: str, order: bytes, *, timeout: Duration | None = None) -> tuple[bytes, ...]:
        """Apply a command exactly once, and return its outputs. Raises `OutcomeUnknown` after `timeout`."""
        return self.request(key, order, timeout=timeout).outputs

    def request(self, key: str, order: bytes, *, timeout: Duration | None = None) -> StandbyResponse:
        """Like `send`, but also return the position in the shard's outputs that follows this command."""
        return self._call(lambda: self._client.request(key, order), timeout)

    def outputs(self, shard: int, first: int = 0) -> Generator[tuple[str, StandbyOutput]]:
        """Yield ``(key, output)`` for each of a shard's outputs from number `first` on, exactly once."""
        return self._open_portal().each(self._client.outputs(shard, first))
