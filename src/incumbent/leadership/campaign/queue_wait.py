"""The plain wait in a queue: claim, watch the member in front, and claim again.

That is all that a lock's waiter does while its queue moves. `election_wait` adds what needs a read of the whole queue.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Final

from incumbent.engines.api import Claimed, Waiting
from incumbent.engines.known_wait import is_known_wait
from incumbent.leadership.campaign.wait_limit import time_left_s
from incumbent.leadership.context import ClientContext
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.core.member import OwnMember
from incumbent.leadership.core.skip_times import RETURN_S_EACH, RETURN_S_MAX, STALL_S
from incumbent.leadership.support.engine_status import RetryReport
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.leadership.watch import GroupWatch, renewed_watch
from incumbent.system.backoff import Backoff
from incumbent.system.unmocked import sleep

CLAIM_AGAIN_S: Final = 30.0
"""A candidate claims again, and a leader checks again that it is first, at least this often. Servers can lose wake-ups, and a
lost one could otherwise leave an election without a leader for ever."""
POLLED_PATIENCE: Final = 20
"""A candidate whose engine polls for changes waits this many times as long."""
EARLY_S: Final = 0.03
"""A deadline this close counts as reached, because the event loop's timers use another clock."""
GROUP: Final = "\0"
"""In place of a member's id: the watch is about the whole queue."""


def claim_again_s(rng: Random) -> float:
    """A random time, so that many candidates that began to wait together do not claim together."""
    return rng.uniform(CLAIM_AGAIN_S / 2, CLAIM_AGAIN_S)


def _read_after_s(answer: Waiting) -> float:
    """How long a waiter stays in one place before it reads the queue."""
    stall_s = 2 * STALL_S if answer.is_distant else STALL_S
    # Only a read shows whether those in front may be dead, which extends the caller's timeout. So it must come in time.
    left_s = time_left_s()
    return min(stall_s, left_s / 2, left_s - STALL_S)


class QueueWait:
    """The wait of one member. Call `close` whenever it stops waiting.

    A claim tells `refusals` and `resets` when the failures of earlier attempts are over.
    """

    def __init__(
        self, context: ClientContext, own: OwnMember, refusals: RetryReport, resets: RetryReport
    ) -> None:
        self._context, self._own, self._refusals, self._resets = context, own, refusals, resets
        self.changed = True  # whether the queue may have changed since it was read
        self.queue_length = 0  # at the last read
        self.follows_expiry = False  # it saw the session of the first member run out
        self.watched = ""  # the id of the member that is watched, or GROUP
        self._watch: GroupWatch | None = None
        self._backoff: Backoff | None = None  # for lost watches
        self._last: Claimed | Waiting | None = None
        self._first_expires_ns = math.inf
        self._place: str | None = None  # the member behind which it is second, or "" if it is further back
        self._stalls_s = 0.0  # when it has been in that place for too long

    async def while_moving(
        self, answer: Claimed | Waiting, on_waiting: Callable[[], None]
    ) -> Claimed | Waiting:
        """Wait until this member is first, the queue has stalled, or the caller's timeout is near."""
        now_s = self._context.engine_status.now_s
        while isinstance(answer, Waiting):
            wait_s = self._stalls_s - now_s()
            if wait_s <= EARLY_S:
                break
            await self.watch_predecessor(answer)
            on_waiting()
            await self.sleep(answer, wait_s)
            answer = await self.claim()
            self.changed = True
        return answer

    async def claim(self) -> Claimed | Waiting:
        """The first one is part of the join."""
        if isinstance(self._last, Waiting) and self._last.is_distant:
            answer = await self._claim_from_far_back()
        else:
            answer = await self._own.claim(changed=self.changed)
        # A server may accept joins and reject claims, so a place in the queue doesn't show that a failure is over.
        if self._refusals.error and (self._last or isinstance(answer, Claimed)):
            self._refusals.worked()
        # Only a good token shows that a restored engine was repaired.
        if self._resets.error and (isinstance(answer, Claimed) or is_known_wait(self._resets.error)):
            self._resets.worked()
        self._last, expires_ns, self._first_expires_ns = answer, self._first_expires_ns, math.inf
        if isinstance(answer, Waiting):
            self._note_place(answer)
            if answer.expired_after is not None:
                self._first_expires_ns = self._own.asked_ns + answer.expired_after * NS_PER_S
        elif expires_ns < math.inf:
            self.follows_expiry = self._context.environment.clock.now_ns() >= expires_ns
        return answer

    def _note_place(self, answer: Waiting) -> None:
        place = "" if answer.is_distant else answer.behind
        if place != self._place:
            self._place = place
            self._stalls_s = self._context.engine_status.now_s() + _read_after_s(answer)

    async def _claim_from_far_back(self) -> Claimed | Waiting:
        """A server that has restarted can't serve a whole fleet at once, so renewals and the front of the queue go first."""
        own = self._own
        with suppress(*TRANSIENT):
            return await own.claim(changed=self.changed, retries=False)
        keepalive, renewed_ns = own.keepalive, own.keepalive.lease.renewed_ns
        while keepalive.over is None and keepalive.lease.renewed_ns == renewed_ns:
            await keepalive.renew_now(self._context.outage_s)
        if (keepalive.disturbed_ns or 0) > renewed_ns:  # or only one request failed
            spread_s = min(RETURN_S_EACH * self.queue_length, RETURN_S_MAX)
            await sleep(self._context.environment.rng.uniform(0, spread_s))
        return await own.claim(changed=self.changed)

    async def watch_predecessor(self, answer: Waiting) -> None:
        if answer.is_distant and self._watch is not None and self._watch.woken:
            self.close()  # its cursor may name a member that has left
        await self.watch(answer.behind, answer.cursor)

    async def watch(self, about: str, cursor: object) -> bool:
        """Returns False if this has begun a new watch."""
        assert self._own.joined_as is not None
        if about != self.watched:
            self.close()
            self.watched = about
        former, self._backoff = self._watch, self._backoff or Backoff(self._context.environment.rng)
        self._watch = await renewed_watch(
            former, self._context, self._own.joined_as.group, cursor, self._backoff
        )
        return self._watch is former

    async def sleep(self, answer: Claimed | Waiting, *limits_s: float | None) -> None:
        """Wait for a change, one of the limits, or the next routine claim."""
        assert self._watch is not None
        self._own.keepalive.check()  # the session may have ended before there was a watch to wake
        again_s = claim_again_s(self._context.environment.rng)
        if isinstance(answer, Waiting):
            limits_s += (answer.retry_after,)
            again_s *= POLLED_PATIENCE if answer.is_polled else 1
        due_s = min((limit for limit in limits_s if limit is not None), default=math.inf)
        self.changed = await self._watch.wait(min(due_s, again_s)) or due_s <= again_s
        if self._watch.lost and (
            self.watched == GROUP or not self._watch.woken
        ):  # some end after their wake-up
            self._context.engine_status.lost_watch()

    def wake(self) -> None:
        if self._watch is not None:
            self._watch.wake()

    def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch, self.watched = None, ""
