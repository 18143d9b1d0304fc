"""PURE. The times that decide how long dead or frozen waiters block a free lock. They never affect safety.

A healthy process must first read the queue. It then gives each first member ABSENT_S to begin, and skips it (see
`absence`). So, apart from the time for requests and wake-ups, `n` dead waiters in a row are gone after at most::

    notice + n * ABSENT_S

`notice` is the time until that read, and the shortest case that applies counts:

- STALL_S, if the holder has released the lock and had seen waiters. The holder of a semaphore's slot sees none.
- STALL_S, if the second member is healthy, because it is woken. One dead waiter therefore costs SKIP_S.
- 2 * STALL_S after a new caller has joined.
- k * LOOK_S_EACH for a healthy waiter that had k members in front at its last read, if k <= ATTENTIVE_MAX.

If none applies, the dead waiters stay until their sessions expire. So does one that can't be skipped: see
`AbsentWaiters.may_be_absent`. A semaphore takes STALL_S longer, because the first member of its queue already has a term.
After a failed request or a lost watch, a process skips nobody for RETURN_S_MAX. A new process is faster: see FOLLOWING_S.
"""

from typing import Final

SKIP_S: Final = 2.0
"""How long a waiter has to take its turn. The manual states this time."""
STALL_S: Final = SKIP_S / 4
"""A queue that hasn't moved for this long is read. A busy one moves sooner, and needs no reads."""
ABSENT_S: Final = SKIP_S - STALL_S
"""How long after it was seen as the first a member is skipped."""

ATTENTIVE_MAX: Final = 8
"""How many waiters keep reading the queue. In an election with no more than that, they all read it at every change, so that
they yield and warm up together."""
LOOK_S_EACH: Final = SKIP_S + STALL_S
"""Those waiters read it at this interval for each member in front, which leaves the nearer ones time for a skip. A release
wakes only two waiters, and they may have died together."""

NEW_S: Final = 5.0
"""A process is new for this long after it has connected. It may be killed within seconds, like the callers that left the
dead members behind."""
FOLLOWING_S: Final = (0.4, 0.1, 0.02)
"""What a new process uses instead of ABSENT_S after one, two and more skips in a row."""

RETURN_S_MAX: Final = 12.0
"""After an outage, healthy waiters have this long to reconnect before they are skipped."""
RETURN_S_EACH: Final = RETURN_S_MAX / 300
"""Distant waiters spread their return over this time for each member of the queue. With 300 or more, they use RETURN_S_MAX."""
