"""Compares a replica's checksums with the leader's, whichever arrives first. PURE."""

from __future__ import annotations

from typing import Final, Generic, TypeVar

DIGESTS_KEPT_MAX: Final = 64

K = TypeVar("K", int, tuple[int, int])
V = TypeVar("V")


class DigestComparison(Generic[K]):
    """A key identifies the part of the log that a checksum covers."""

    def __init__(self) -> None:
        self.ours: dict[K, int] = {}
        self.leaders: dict[K, int] = {}

    def differs(self, key: K, crc: int, *, is_ours: bool) -> bool:
        """Record a checksum. True if the other side has a different one."""
        same, other = (self.ours, self.leaders) if is_ours else (self.leaders, self.ours)
        keep_recent(same, key, crc)
        return other.get(key, crc) != crc


def is_pickle(dump: bytes) -> bool:
    """Whether it has the first and last opcode of a pickle, whose bytes depend on the identity of objects."""
    return b"\x80\x02" <= bytes(dump[:2]) <= b"\x80\x05" and dump[-1:] == b"."


def keep_recent(values: dict[K, V], key: K, value: V) -> None:
    """Add a value, and drop the one with the lowest key if there are too many."""
    values[key] = value
    if len(values) > DIGESTS_KEPT_MAX:
        del values[min(values)]
