"""A lock between processes: an election whose leader is called the holder."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager

from incumbent.durations import Duration
from incumbent.leadership.campaign.campaign import Campaign
from incumbent.leadership.connect import Cluster
from incumbent.leadership.election import as_lock
from incumbent.leadership.rules.leader import Sighting
from incumbent.leadership.term import Term


class Lock:
    """A distributed lock, which provides mutual exclusion between processes.

    For example::

        async with Lock(cluster, "backup").hold() as term:
            await back_up(fencing_token=term.token)

    A lock is the election ``lock/NAME``, with the same queue, lease and token. It is held for one piece of
    work, so it has no `run` method and no preferences: processes acquire it in the order in which they
    requested it. The lock is not reentrant: acquiring it twice in one task deadlocks.

    As with any lock based on a lease, a paused holder can resume after it has lost the lock. Only a resource
    that checks the fencing token can reject its late writes.

    Args:
        cluster: The cluster object from `incumbent.connect`.
        name: The lock's name.
        holder: The name that other processes see. The default is unique for each start of a process.
        fenced: Pass True if every resource checks fencing tokens. This removes the one-second release delay
            after a holder dies.
        history: Record each holder for ``incumbent history``. The record stays in the engine after the lock
            is released.
    """

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        *,
        holder: str | None = None,
        fenced: bool = False,
        history: bool = False,
    ) -> None:
        election = cluster.election(f"lock/{name}", candidate=holder, fenced=fenced)
        self._election = as_lock(election, history=history)
        self.name = name

    def hold(self) -> Campaign:
        """Wait for the lock and hold it during the block: ``async with lock.hold() as term:``.

        Errors are the same as for `incumbent.Election.campaign`.

        Raises:
            LeadershipLost: The lock was lost. The block is cancelled before the lease can expire.
        """
        return self._election.campaign()

    def try_hold(
        self, timeout: Duration, *, raise_on_outage: bool = False
    ) -> AbstractAsyncContextManager[Term | None]:
        """Like `hold`, but the term is None if the lock isn't acquired in time. The block runs in both cases.

        A dead holder can extend the wait: see `incumbent.Election.try_campaign`.

        Args:
            timeout: How long to wait. With 0, the lock is acquired only if it is free.
            raise_on_outage: Raise during an outage, instead of returning None.

        Raises:
            EngineUnavailable: The engine is unreachable, and `timeout` is 0 or `raise_on_outage` is set.
            InvalidInput: `timeout` is negative.
        """
        return self._election.try_campaign(timeout, raise_on_outage=raise_on_outage)

    async def holder(self) -> Sighting:
        """Return the current holder as a `Leader`, None if the lock is free, or `UNKNOWN`.

        Use the result for display only, because it can change at any time.
        """
        return await self._election.leader()
