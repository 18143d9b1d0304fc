"""PURE. Decides which changes PostgreSQL and Redis keep off their common channel, which wakes every listening process.

A fleet takes thousands of locks that nobody else wants. So a member's own join, update or leave is *quiet* if all of these hold:

- the group is a lock, or a semaphore's slot or queue;
- the group has no other member;
- it has none of `WATCHED_CELLS`;
- for the leave from a slot, the semaphore's queue is empty, because its members watch the slots without joining them.

The same goes for a write of another cell while the group has no members, which is how a semaphore stores its size.

The engine checks this at or after the commit. A process that joins later reads the group after the change, so no waiter
of any release misses one. Only observers do, and they poll.

On PostgreSQL, where each notification wakes every listening backend, a join is also quiet if a lock without `WATCHED_CELLS`
already has a waiter. The holder only needs to know that there is one, and waiters only depend on the members in front.
"""

import re
from typing import Final

WATCHED_CELLS: Final = ("incumbent.history", "incumbent.control")
"""A lock only has these with ``history=True``, or after an operator's command."""
OBSERVE_EVERY_S: Final = 0.5
"""How often observers look for quiet changes."""
LOCK_PREFIX: Final = "lock/"
SEMAPHORE_PREFIX: Final = "semaphore/"
SLOT_PATTERN: Final = f"({SEMAPHORE_PREFIX}.+)/[0-9]+"
QUEUE_PATTERN: Final = f"{SEMAPHORE_PREFIX}(.*/)?queue"
"""PostgreSQL evaluates both patterns too."""
_SLOT: Final = re.compile(SLOT_PATTERN, re.DOTALL)
_QUEUE: Final = re.compile(QUEUE_PATTERN, re.DOTALL)


def may_be_quiet(group: str) -> bool:
    if group.startswith(SEMAPHORE_PREFIX):
        return _QUEUE.fullmatch(group) is not None or queue_of_slot(group) is not None
    return group.startswith(LOCK_PREFIX)


def queue_of_slot(group: str) -> str | None:
    """Return the queue of a semaphore's slot, and None for any other group."""
    slot = _SLOT.fullmatch(group)
    return None if slot is None else f"{slot[1]}/queue"
