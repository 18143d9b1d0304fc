"""What the cluster engine needs: a client for requests, and watches.

`connect` uses an embedded voter or a remote cluster. Tests use a machine in memory.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from typing import Protocol, runtime_checkable

from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import NO_LEASE, Command, Query, Range, Result
from incumbent.system.tasks import start_task
from incumbent.voter.transport.changed_keys import ChangedKeys


class ClusterLink(Protocol):
    async def submit(self, command: Command, *, timeout: float) -> Result:
        """Have `command` applied. Raises EngineUnavailable if it was certainly not applied; OutcomeUnknown; Overloaded."""
        ...

    async def read(self, query: Query, *, lease: LeaseId = NO_LEASE, timeout: float) -> Result:
        """A linearizable read. With `lease`, it is refused while the expiry of that lease is undecided. Raises as `submit`."""
        ...

    async def renew(self, lease: LeaseId, *, patience: float = 0.0, timeout: float) -> Result:
        """Extend a lease by its full TTL, counted from this call or later. The renewal can wait `patience` seconds for a heartbeat round. Raises as
        `submit`."""
        ...

    def watch(self, key: bytes, end: bytes | None, after: Revision) -> AsyncIterator[None]:
        """Yield after changes in a key range that are newer than `after`. Raises WatchLost, also when the link is closed."""
        ...

    async def close(self) -> None: ...


@runtime_checkable
class KeyListingLink(Protocol):
    """A link to real voters, which can report keys without their values and omit those that the client may not see."""

    async def read_keys(self, query: Range, *, timeout: float) -> Result:
        """Like `read`. Only an empty result means that the range has no more keys."""
        ...

    def watch_keys(
        self, key: bytes, end: bytes, after: Revision, changed: ChangedKeys
    ) -> AsyncGenerator[None]:
        """Like `watch`, and adds the keys that caused each wake-up to `changed`."""
        ...


async def any_of(watches: Mapping[bytes, AsyncIterator[None]]) -> AsyncGenerator[list[bytes]]:
    """Yield the keys of the watches that have woken. Ends when the first one ends."""
    waiting = {start_task(_next(watch)): key for key, watch in watches.items()}
    try:
        while True:
            await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            done = {task: key for task, key in waiting.items() if task.done()}
            for woken, key in done.items():
                woken.result()
                waiting[start_task(_next(watches[key]))] = waiting.pop(woken)
            yield list(done.values())
    finally:
        for task in waiting:
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)
        for watch in watches.values():
            await watch.aclose()  # type: ignore[attr-defined]  # they are generators


async def _next(watch: AsyncIterator[None]) -> None:
    await anext(watch)
