"""The client of a standby for code that does not use asyncio."""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Iterable
from contextlib import ExitStack
from typing import Self

from incumbent.durations import Duration, seconds
from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.net.tls import TlsFiles
from incumbent.recipes.standby.client import StandbyClient, StandbyResponse
from incumbent.recipes.standby.sequencer import StandbyOutput
from incumbent.system.portal import Portal


class BlockingStandbyClient:
    """A thread-safe `StandbyClient`, with the same arguments and errors. Use it in a ``with`` block."""

    def __init__(
        self,
        name: str,
        addresses: Iterable[str],
        *,
        tls: TlsFiles | None = None,
        node_names: Iterable[str] = (),
    ) -> None:
        self._client = StandbyClient(name, addresses, tls=tls, node_names=node_names)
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

    def send(self, order: bytes, *, timeout: Duration | None = None) -> tuple[bytes, ...]:
        """Apply a command exactly once, and return its outputs. See `StandbyClient.send`.

        Raises:
            OutcomeUnknown: There was no response within `timeout`. The command may still be applied.
        """
        return self.request(order, timeout=timeout).outputs

    def request(self, order: bytes, *, timeout: Duration | None = None) -> StandbyResponse:
        """Like `send`, but also return the position in the output stream that follows this command."""
        timeout_s = None if timeout is None else seconds("timeout", timeout)
        try:
            return self._open_portal().call(asyncio.wait_for(self._client.request(order), timeout_s))
        except TimeoutError:
            raise OutcomeUnknown(
                f"no response within {timeout_s} s: the command may still be applied"
            ) from None

    def outputs(self, first: int = 0) -> Generator[StandbyOutput, None, None]:
        """Yield every output from number `first` on. See `StandbyClient.outputs`.

        Raises:
            EngineUnavailable: Another thread closed the client.
        """
        return self._open_portal().each(self._client.outputs(first))

    def _open_portal(self) -> Portal:
        portal = self._portal
        if portal is None:
            raise EngineUnavailable("this client is not open: use it inside its `with` block")
        return portal
