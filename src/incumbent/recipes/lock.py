"""A lock between processes: an election whose leader is called the holder.

`leadership.campaign.rules` lists the differences, and `lockable` has the ways to take it.
"""

from functools import partial
from typing import Any, Final

from incumbent.durations import Duration, seconds
from incumbent.engines.inputs import prefixed_name
from incumbent.errors import EngineUnavailable, Unsupported
from incumbent.leadership.blocking.blocking import Cluster as BlockingCluster
from incumbent.leadership.blocking.remote import Remote
from incumbent.leadership.campaign.preference import Preference
from incumbent.leadership.campaign.rules import lock_rules
from incumbent.leadership.connect import Cluster
from incumbent.leadership.election import Contender, new_run, try_run
from incumbent.leadership.hosts.hold import HoldRequest
from incumbent.leadership.reports.leader import UNKNOWN, Sighting
from incumbent.leadership.term import Term
from incumbent.recipes.lockable import AssignableProperty, Lockable

NO_PREFERENCE: Final = Preference()
MAX_HOLD_S_MIN: Final = 0.001


class BaseLock(Lockable[Term]):
    """What the two `Lock` classes share."""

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
        request = HoldRequest(prefixed_name("lock/", name), reentrant=reentrant)
        options = {"name": request.name, "candidate": holder, "fenced": fenced, "ttl": ttl}
        make = partial(_election, options, history=history, max_hold=checked_max_hold(max_hold))
        super().__init__(cluster, name, make, request, block=new_run, try_block=try_run)

    @AssignableProperty
    def term(self) -> Term | None:
        """The term after `acquire` or inside ``with lock:``, otherwise None.

        A thread or task that holds nothing itself gets the term that another one acquired through this object,
        unless the lock is reentrant.
        """
        return self._current()

    def locked(self) -> bool:
        """Return whether any process holds the lock, which can change at any time. This is a blocking call.

        Raises:
            EngineUnavailable: The engine is unreachable.
            Unsupported: The cluster is from `incumbent.connect`.
        """
        if not isinstance(self._home, Remote):
            raise Unsupported(
                f"{self.name}: on a cluster from incumbent.connect(), use `await lock.holder()`"
            )
        return self._is_held(self._home.read(Contender.leader, UNKNOWN))

    async def locked_async(self) -> bool:
        """`locked` for async code, on either kind of cluster."""
        return self._is_held(await self.holder_async())

    async def holder_async(self) -> Sighting:
        """Return the current holder as a `Leader`, None if the lock is free, or `UNKNOWN`.

        Use the result for display only, because it can change at any time.
        """
        return await self._home.read_async(Contender.leader, UNKNOWN)

    def _is_held(self, holder: Sighting) -> bool:
        if holder is UNKNOWN:
            raise EngineUnavailable(f"{self.name}: cannot tell whether it is free: no response in time")
        return holder is not None


class Lock(BaseLock):
    """A distributed lock, which provides mutual exclusion between processes.

    For example::

        with client.lock("backup") as term:
            back_up(fencing_token=term.token)

    A lock is the election ``lock/NAME``, with the same queue, lease and token. It is held for one piece of
    work, so it has no `run` method and no preferences: processes acquire it in the order in which they
    joined its queue.

    As with any lock based on a lease, a paused holder can resume after it has lost the lock. Only a resource
    that checks the fencing token can reject its late writes.

    Args:
        cluster: A `Client` or another cluster object. With one from `incumbent.connect`, the lock only works in
            ``async with`` blocks on that event loop.
        name: The lock's name.
        holder: The name that other processes see. The default is unique for each start of a process.
        fenced: Pass True if every resource checks fencing tokens. This removes the one-second release delay
            after a holder dies.
        history: Record each holder for ``incumbent history``. The record stays in the engine after the lock
            is released.
        reentrant: Let a block that is nested in another block of this lock, in the same task or thread, share
            its term. This also applies after `acquire`, as with `threading.RLock`.
        max_hold: End the term after this long, with the reason ``stuck``. One second later the lock is
            released even if the block is still running, so use this with fencing.
        ttl: How long the lock outlasts its last renewal. The default is the cluster's TTL. It is renewed for
            as long as the block runs, so choose it by the outages and stalls that the holder must survive.
    """

    async def holder(self) -> Sighting:
        """The same as `holder_async`."""
        return await self.holder_async()


def _election(
    options: dict[str, Any], cluster: Cluster, *, history: bool, max_hold: float | None
) -> Contender:
    """Pickled locks contain this function's name and arguments."""
    election = cluster.election(preference=NO_PREFERENCE, **options)
    return Contender(election, lock_rules(history=history, max_hold=max_hold))


def checked_max_hold(max_hold: Duration | None) -> float | None:
    return None if max_hold is None else seconds("max_hold", max_hold, MAX_HOLD_S_MIN)
