"""The client of a sharded standby: one `StandbyClient` for each shard."""

from collections.abc import AsyncGenerator, Awaitable, Iterable
from contextlib import AsyncExitStack, aclosing
from typing import Self

from incumbent.errors import InvalidInput
from incumbent.net.tls import TlsFiles
from incumbent.recipes.standby.client import StandbyClient, StandbyResponse
from incumbent.recipes.standby.host import StandbyHost
from incumbent.recipes.standby.keys import SHARDS, locate, shard_names
from incumbent.recipes.standby.sequencer import OrderAnswer, StandbyOutput


class ShardedClient:
    """A client for `ShardedStandby`. Use it in an ``async with`` block.

    It has the arguments and errors of `StandbyClient`. If `name` or `shards` differs from the nodes' value,
    its calls raise `InvalidInput`.

    Attributes:
        shards: The number of shards.
    """

    def __init__(
        self,
        name: str,
        addresses: Iterable[str],
        *,
        shards: int = SHARDS,
        tls: TlsFiles | None = None,
        node_names: Iterable[str] = (),
    ) -> None:
        addresses, host = tuple(addresses), StandbyHost(tls, node_names)
        self._clients = [StandbyClient(shard, addresses, host=host) for shard in shard_names(name, shards)]
        self.shards, self._stack = shards, AsyncExitStack()

    async def __aenter__(self) -> Self:
        for client in self._clients:
            await self._stack.enter_async_context(client)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    def shard_of(self, key: str) -> int:
        """Return the number of the key's shard, which never changes."""
        return locate(key, self.shards)[0]

    async def send(self, key: str, order: bytes) -> tuple[bytes, ...]:
        """Apply a command exactly once to the key's state machine, and return its outputs.

        One client's commands for one key are applied in the order of the calls.
        """
        start, answer = self._submit(key, order)
        return tuple([output[start:] for output in (await answer).outputs])

    async def request(self, key: str, order: bytes) -> StandbyResponse:
        """Like `send`, but also return the position in the shard's outputs that follows this command."""
        start, pending = self._submit(key, order)
        answer = await pending
        return StandbyResponse(
            tuple(one[start:] for one in answer.outputs), answer.first + len(answer.outputs)
        )

    def _submit(self, key: str, order: bytes) -> tuple[int, Awaitable[OrderAnswer]]:
        """Also returns the length of the outputs' prefix."""
        shard, prefix = locate(key, self.shards)
        if not isinstance(order, (bytes, bytearray, memoryview)):
            raise InvalidInput("order", f"is of type {type(order).__name__}", "pass bytes")
        return len(prefix), self._clients[shard]._submit(prefix + order)  # noqa: SLF001  - a hot path

    async def outputs(self, shard: int, first: int = 0) -> AsyncGenerator[tuple[str, StandbyOutput]]:
        """Yield ``(key, output)`` for each of a shard's outputs from number `first` on, exactly once."""
        if shard not in range(self.shards):
            raise InvalidInput("shard", f"is {shard!r}", f"pass shard_of(key), or 0 to {self.shards - 1}")
        async with aclosing(self._clients[shard].outputs(first)) as outputs:
            async for number, token, data in outputs:
                yield data[1 : data[0] + 1].decode(), StandbyOutput(number, token, data[data[0] + 1 :])
