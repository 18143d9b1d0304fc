"""What a leader and a follower of a replicated log tell each other. PURE."""

from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

MESSAGE_BYTES_MAX: Final = 4 << 20
"""Of payloads in one message, unless a single one is larger."""


def first_that_fit[T](items: Sequence[T], size: Callable[[Any], int] = len) -> Sequence[T]:
    """As many of the first items as one message takes; at least one."""
    while len(items) > 1 and sum(map(size, items)) > MESSAGE_BYTES_MAX:
        items = items[: len(items) // 2]
    return items


class LogPosition(msgspec.Struct, frozen=True, array_like=True, tag="position", gc=False):
    """From a follower: where its log ends. It asks what to cut, or what comes next."""

    epoch: int  # of the leader that is followed
    newest: int  # the epoch of the last record
    end: int


class LogAcknowledged(msgspec.Struct, frozen=True, array_like=True, tag="acknowledged", gc=False):
    """From a follower: all records below `end` are on its disk and are the leader's."""

    epoch: int
    end: int


class LogCut(msgspec.Struct, frozen=True, array_like=True, tag="cut", gc=False):
    """From the leader: its largest epoch that is not above the follower's newest, and where that ends."""

    epoch: int
    floor: int
    end: int


class LogRecords(msgspec.Struct, frozen=True, array_like=True, tag="records", gc=False):
    """From the leader: the next records, all of one epoch, and the commit point. An empty one says that the follower's log is the
    beginning of the leader's, or that the commit point moved."""

    epoch: int
    written: int  # the epoch in which these records were appended
    base: int
    payloads: tuple[bytes, ...]
    committed: int
    changes: int = 0  # of the leader's term in the lineage; the follower stores it with these records


FollowerMessage = LogPosition | LogAcknowledged
