"""A lock between processes: an election whose leader is called the holder."""

from __future__ import annotations

from functools import partial
from typing import Final

from incumbent.durations import Duration, seconds
from incumbent.leadership.blocking.blocking import Cluster as BlockingCluster
from incumbent.leadership.campaign.preference import Preference
from incumbent.leadership.connect import Cluster
from incumbent.leadership.election import Election, as_lock, new_run, try_run
from incumbent.leadership.homes import home_of
from incumbent.leadership.hosts.hold import Hold, HoldRequest
from incumbent.leadership.reports.leader import UNKNOWN, Sighting
from incumbent.leadership.term import Term
from incumbent.recipes.open_transaction import transaction_check

NO_PREFERENCE: Final = Preference()
MAX_HOLD_S_MIN: Final = 0.001


class Lock:
    """A distributed lock, which provides mutual exclusion between processes.

    For example::

        async with Lock(cluster, "backup").hold() as term:
            await back_up(fencing_token=term.token)

    A lock is the election ``lock/NAME``, with the same queue, lease and token. It is held for one piece of
    work, so it has no `run` method and no preferences: processes acquire it in the order in which they
    joined its queue.

    As with any lock based on a lease, a paused holder can resume after it has lost the lock. Only a resource
    that checks the fencing token can reject its late writes.

    Args:
        cluster: The cluster object from `incumbent.connect`, or from `incumbent.blocking.connect`. With the
            second, the lock works in ``with`` blocks too, on any thread and any event loop.
        name: The lock's name.
        holder: The name that other processes see. The default is unique for each start of a process.
        fenced: Pass True if every resource checks fencing tokens. This removes the one-second release delay
            after a holder dies.
        history: Record each holder for ``incumbent history``. The record stays in the engine after the lock
            is released.
        reentrant: Let a block that is nested in another block of this lock, in the same task or thread, share
            its term.
        max_hold: End the term after this long, with the reason ``stuck``. One second later the lock is
            released even if the block is still running, so use this with fencing.
        ttl: How long the lock outlasts its last renewal. The default is the cluster's TTL. It is renewed for
            as long as the block runs, so choose it by the outages and stalls that the holder must survive.
    """

    def __init__(
        self,
        cluster: Cluster | BlockingCluster,
        name: str,
        *,
        holder: str | None = None,
        fenced: bool = False,
        history: bool = False,
        reentrant: bool = False,
        max_hold: Duration | None = None,
        ttl: Duration | None = None,
    ) -> None:
        group, max_hold_s = f"lock/{name}", checked_max_hold(max_hold)

        def make(cluster: Cluster) -> Election:
            election = cluster.election(
                group, candidate=holder, fenced=fenced, preference=NO_PREFERENCE, ttl=ttl
            )
            return as_lock(election, history=history, max_hold=max_hold_s)

        self._home = home_of(cluster, make, partial(transaction_check, name))
        self._group, self._reentrant = group, reentrant
        self.name = name

    def hold(self) -> Hold[Term]:
        """Wait for the lock and hold it during the block: ``async with lock.hold() as term:``.

        Errors are the same as for `incumbent.Election.campaign`.

        Raises:
            LeadershipLost: The lock was lost. An async block is cancelled before the lease can expire.
            InvalidInput: The caller already holds the lock on a blocking cluster, and it isn't reentrant.
        """
        return self._home.hold(HoldRequest(self._group, reentrant=self._reentrant), new_run)

    def try_hold(self, timeout: Duration, *, raise_on_outage: bool = False) -> Hold[Term | None]:
        """Like `hold`, but the term is None if the lock isn't acquired in time. The block runs in both cases.

        A dead holder can extend the wait: see `incumbent.Election.try_campaign`.

        Args:
            timeout: How long to wait. With 0, the lock is acquired only if it is free.
            raise_on_outage: Raise during an outage, instead of returning None.

        Raises:
            EngineUnavailable: The engine is unreachable, and `timeout` is 0 or `raise_on_outage` is set.
            InvalidInput: `timeout` is negative.
        """
        request = HoldRequest(self._group, waits=False, reentrant=self._reentrant)
        return self._home.try_hold(request, try_run, timeout, raise_on_outage=raise_on_outage)

    async def holder(self) -> Sighting:
        """Return the current holder as a `Leader`, None if the lock is free, or `UNKNOWN`.

        Use the result for display only, because it can change at any time.
        """
        return await self._home.read_async(Election.leader, UNKNOWN)


def checked_max_hold(max_hold: Duration | None) -> float | None:
    return None if max_hold is None else seconds("max_hold", max_hold, MAX_HOLD_S_MIN)
