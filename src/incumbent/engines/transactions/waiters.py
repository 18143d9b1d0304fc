"""Wakes the members that wait in a queue, and sends the cheapest request that can answer their next claim.

A member that joins behind another gets a *waiter's mark* in the same transaction: a key under its session's lease. The mark
counts only if both keys have the same create revision, so one that an earlier release left behind applies to no later member.
A claim succeeds only if the mark is gone in its own transaction, and `skip` only if it is there.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Collection
from contextlib import aclosing
from typing import Final, Protocol

from incumbent.engines.api import Claimed, Member, Waiting
from incumbent.engines.transactions.distant import MEMBERS_MAX, DistantMembers
from incumbent.engines.transactions.members import WaitCursor
from incumbent.engines.wakeups import SECOND_S
from incumbent.errors import EngineUnavailable
from incumbent.system.recent import Recent
from incumbent.system.tasks import start_task

CLAIMS_MAX: Final = 3
"""On etcd with `names=plain`, a first write may only prove that the member is first."""


class ClaimRequest(Protocol):
    async def __call__(self, *, unmarks: bool) -> Claimed | Waiting | None:
        """A read, or a write that removes the mark of a first member. None: it is first, but still has its mark."""
        ...


class Waiters:
    def __init__(self, distant: DistantMembers) -> None:
        self._distant = distant
        self._woken = Recent[Member, bool](MEMBERS_MAX)  # whether it probably has to remove its mark

    async def claim(self, member: Member, ask: ClaimRequest) -> Claimed | Waiting:
        unmarks = self._woken.pop(member, None)
        if unmarks is None and (known := await self._distant.confirm(member)) is not None:
            return known
        for attempt in range(CLAIMS_MAX):
            if (answer := await ask(unmarks=bool(unmarks or attempt))) is not None:
                return self._distant.remember(member, answer)
        raise EngineUnavailable("the member is first, but its mark could not be removed")

    async def watch(
        self, cursor: WaitCursor, changes: AsyncGenerator[Collection[bytes]]
    ) -> AsyncIterator[None]:
        """`changes` yields the cursor's keys that have changed, as far as it knows them."""
        *before, front, _ = cursor.keys
        async with aclosing(changes):
            coming = start_task(_next(changes))
            try:
                while True:
                    keys, coming = await coming, start_task(_next(changes))
                    if before and set(keys) == set(before):
                        await asyncio.wait([coming], timeout=SECOND_S)
                        if coming.done():
                            continue
                    if any(key in keys for key in cursor.keys):
                        self._woken[cursor.member] = cursor.is_marked and front in keys
                    yield
            finally:
                coming.cancel()
                await asyncio.gather(coming, return_exceptions=True)


async def _next(changes: AsyncIterator[Collection[bytes]]) -> Collection[bytes]:
    return await anext(changes)
