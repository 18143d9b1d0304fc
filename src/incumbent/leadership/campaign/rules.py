"""What a lock does differently from an election, and why.

Both have the same queue, lease and token, and the same core decides when a term begins and when it is released. But a
program has a few elections that it leads for days, and takes thousands of locks for milliseconds each.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from incumbent.leadership.core.absence import HasFreeSlot
from incumbent.leadership.core.skip_times import ATTENTIVE_MAX


class CampaignRules(msgspec.Struct, frozen=True, kw_only=True):
    """How a campaign waits, and what it reports. `lock_rules` gives the reasons."""

    history: bool
    """Whether every term is recorded in the history."""
    records_before_work: bool
    """Whether the work waits until that record is written."""
    reads_queue: bool
    """Whether a waiter reads the whole queue even while it moves. Otherwise it only claims: see `queue_wait`."""
    attentive: int
    """How many waiters follow every change of a short queue."""
    shares_place: bool
    """Whether a caller that gives up passes its place in the queue to the next caller of its process. One with a history
    can only receive a place."""
    comes_in_bursts: bool
    """Whether it counts against separate limits, for requests in flight and for remembered names."""
    retries_at_limit: bool
    """Whether it tries again after LimitExceeded, instead of raising that."""
    starts_guardian: bool
    """Whether it starts the guardian before it joins. One with a long TTL always does."""
    checks_name: bool
    """Whether the campaign warns about a name that other processes may spell differently."""
    is_one_off: bool
    """Whether an empty queue after finished work is normal, even without the election's option `one_off`."""
    max_hold: float | None
    """After this many seconds the term ends, and is then released by force."""

    # Only semaphores and shares change the rest. See `recipes.semaphore` and `recipes.share` for their reasons.
    continues_request: bool = False
    """Whether it goes before the new campaigns of a burst: see `Lane.turn`."""
    has_free_slot: HasFreeSlot | None = None
    """Set if the term is only the turn to take a slot. It returns whether the first member could do that."""
    publishes_start: bool = True
    """Whether a long term without a history stores its start in its member."""
    keeps_value_after_skip: bool = True
    """Whether a waiter that was skipped joins again with the same value."""
    removal_cause: str = ""
    """What the log reports if another process removes the holder's member, instead of an eviction."""
    next_confirmation: Callable[[], Awaitable[None]] | None = None
    """If set, the holder doesn't watch its queue. It awaits this before each check that it is still first."""

    @property
    def term_is_a_wait(self) -> bool:
        """Whether the application is still waiting during the term, so that no work depends on it."""
        return self.has_free_slot is not None


ELECTION_RULES: Final = CampaignRules(
    history=True,
    records_before_work=True,
    reads_queue=True,
    attentive=ATTENTIVE_MAX,
    shares_place=False,
    comes_in_bursts=False,
    retries_at_limit=True,
    starts_guardian=True,
    checks_name=True,
    is_one_off=False,
    max_hold=None,
)


def lock_rules(*, history: bool, max_hold: float | None = None) -> CampaignRules:
    """A lock also has no preference, listener or supervision."""
    return CampaignRules(
        # A history stays in the engine, which generated names would fill. So it is only kept on request.
        history=history,
        # The write could take longer than the work.
        records_before_work=False,
        # Without preferences, the order alone decides. Only a history needs to know the former holders.
        reads_queue=history,
        # Nobody yields or warms up, so a change only concerns the next waiter.
        attentive=1,
        # Otherwise a process whose callers have short timeouts would never reach the front.
        shares_place=True,
        # Thousands of locks must not delay the process's elections, or make `EngineStatus` forget them.
        comes_in_bursts=True,
        # A retry would wait for the caller's own other locks.
        retries_at_limit=False,
        # A script that takes one short lock shouldn't pay for a process. The guardian starts after a delay instead.
        starts_guardian=False,
        # `Lockable` has checked the name as the user passed it, without the prefix.
        checks_name=False,
        # A free lock is not a problem to report.
        is_one_off=True,
        # A block isn't supervised, so only this limit replaces one that hangs.
        max_hold=max_hold,
    )
