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
    """Mutual exclusion between processes. It is the election `lock/NAME`, with the same queue, lease and token.

    A leader leads as long as it can. A lock is held for one piece of work and released. So there is no `run` and no preference:
    processes hold the lock in the order in which they asked for it.

    As with every lock that has a lease, `Term.is_valid` is advice. Only a resource that checks the token refuses a late write of
    a stopped holder. Not reentrant: a task that holds the lock and asks again waits for itself.

    - `holder`: the name that others see. By default unique for each start of a process.
    - `fenced`: True if every resource checks tokens. Then a dead holder's successor does not wait one second longer.
    - `history`: True records each holder, for `incumbent history`. The record stays in the engine after the release.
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
        """``async with lock.hold() as term:`` waits for the lock, then runs the block as its only holder.

        If the lock is lost, the block is cancelled before the lease can expire, and LeadershipLost is raised. Raises as
        `Election.campaign`.
        """
        return self._election.campaign()

    def try_hold(
        self, timeout: Duration, *, raise_on_outage: bool = False
    ) -> AbstractAsyncContextManager[Term | None]:
        """Like `hold`, but the term is None if the lock is not free within `timeout`. The block runs in both cases.

        A timeout of 0 acquires the lock unless it is taken, and raises EngineUnavailable during an outage. With
        `raise_on_outage` a longer timeout does so too, instead of giving None. A dead holder can extend the wait: see
        `Election.try_campaign`. Raises InvalidInput for a negative timeout.
        """
        return self._election.try_campaign(timeout, raise_on_outage=raise_on_outage)

    async def holder(self) -> Sighting:
        """Return who holds the lock now: a Leader, None (free) or UNKNOWN. For people: the answer may be outdated at once."""
        return await self._election.leader()
