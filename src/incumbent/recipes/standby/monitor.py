"""Ends the term of an active replica that cannot commit, by the rule in `log.stall`, or is in a long dump."""

import asyncio
from contextlib import suppress
from typing import Final

from incumbent.errors import IncarnationChanged
from incumbent.leadership.election import Election
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.recipes.log.stall import RETRY_TTLS, StallWatch
from incumbent.recipes.standby.active import ActiveReplica
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

STALL_CHECKS: Final = 10
"""How often in one TTL the active replica checks that it can commit."""
DUMP_TTLS_MAX: Final = 0.3
"""How long a dump may delay responses if a follower can take over. The handover must fit in the same TTL."""


class CommitMonitor:
    """One for all terms of a replica."""

    def __init__(self, election: Election, ttl_s: float) -> None:
        self._election, self._ttl_s = election, ttl_s
        self._stall = StallWatch(ttl_s)
        self.demoted_until_s = 0.0  # after a stall, so that a preferred replica doesn't return immediately
        self._yielded_dump_s: float | None = None  # when the dump began that last ended a term

    async def until_dump_is_long(self, active: ActiveReplica, state: ReplicaState) -> None:
        """Return when this replica was elected during a dump or underestimated one, and another can serve.

        It yields once for each dump, so that leadership does not circle while all replicas are dumping.
        """
        while True:
            await sleep(self._ttl_s / STALL_CHECKS)
            since_s = state.dumping_since_s
            if since_s is None or since_s == self._yielded_dump_s:
                continue
            is_long = asyncio.get_running_loop().time() - since_s > DUMP_TTLS_MAX * self._ttl_s
            if is_long and await self._has_candidate(active.turns.substitutes()):
                self._yielded_dump_s = since_s
                election = self._election
                logger.warning(
                    "%s: %s steps down because its dump() is slow", election.name, election.candidate
                )
                return

    async def until_stalled(self, active: ActiveReplica, state: ReplicaState) -> None:
        """Return when nothing can be committed here, and a complete replica may do better."""
        node, ttl_s = self._election.candidate, self._ttl_s
        while True:
            end = state.log.end
            await sleep(ttl_s / STALL_CHECKS)
            now_s, committed = asyncio.get_running_loop().time(), state.committed
            disk_hangs = state.writing_since_s is not None and now_s - state.writing_since_s > ttl_s / 2
            outpaced = disk_hangs and bool(active.followers_with(state.journal.stored + 1))
            if not self._stall.is_stalled(
                now_s, epoch=active.epoch, committed=committed, end=state.log.end, outpaced=outpaced
            ):
                continue
            # With a working disk, a follower that keeps up would lack the same replicas as this leader.
            no_better = {node} if disk_hangs else {node, *active.followers_with(end)}
            if not disk_hangs and len(no_better) >= active.known.minimum:
                continue  # the slow follower leaves the set after `patience`
            if (
                await self._has_candidate(active.known.members.keys() - no_better)
                and committed == state.committed
            ):
                self._stall.yielded(committed)
                self.demoted_until_s = now_s + RETRY_TTLS * ttl_s
                cause = "its disk is stalled" if disk_hangs else "too few followers acknowledge its records"
                logger.warning("%s: %s cannot commit and steps down: %s", self._election.name, node, cause)
                return

    async def _has_candidate(self, names: set[str]) -> bool:
        with suppress(IncarnationChanged, *TRANSIENT):
            candidates = await self._election.candidates() if names else ()
            return any(one.candidate in names and not one.drained for one in candidates)
        return False
