"""Compares a replica's checksums with the leader's, whichever arrives first. PURE.

The leader logs a checksum of its outputs each second, and whenever a snapshot is due. `divergence` handles a difference.
A dump that differs only stops a follower if `minimum` replicas agree with the leader, so an irreproducible dump causes no outage.
"""

import struct
from array import array
from collections.abc import Iterable
from heapq import heappop, heappush
from typing import Final

import msgspec

DIGESTS_KEPT_MAX: Final = 64
CHECKSUM: Final = struct.Struct("<QII")
"""The data of an APPLIED record: a snapshot position, the CRC-32 of the outputs since then, and `code_checksum`.
A record need not have it, and releases before 0.6.0 ignore it. Releases after 0.8.0 ignore its `code_checksum`."""

_MACHINE_FIELD: Final = 3
_SEQUENCER_FIELDS: Final = 6
"""The layout of `Sequencer.snapshot`. Every release ignores further fields."""


class OutputProgress(msgspec.Struct, frozen=True, array_like=True):
    """What a snapshot between two positions needs, so that the comparison continues without a gap.

    It is a trailing field of the snapshot, which releases before 0.7.0 ignore.
    """

    start: int  # the last position
    crcs: list[int]  # as in OutputComparison
    record_bytes: int  # since that position


class OutputComparison:
    """Compares this replica's outputs with those that a leader has acknowledged."""

    def __init__(self, start: int) -> None:
        self.pending: list[tuple[int, int, int]] = []  # a heap of checksums: end, start and CRC
        self.differs = 0  # the end of the first one that did not match
        self.code = 0  # this replica's `code_checksum`
        self.is_enabled = True
        self.restart(start)

    def restart(self, start: int, crcs: Iterable[int] = (0,)) -> None:
        self.start = start  # the last snapshot position that was passed
        self.crcs = array("I", crcs)  # of the outputs since then, after each record

    def expect(self, start: int, end: int, crc: int) -> None:
        if self.is_enabled and not self.differs:
            heappush(self.pending, (end, start, crc))

    def compare(self) -> None:
        while self.pending and self.pending[0][0] < self.start + len(self.crcs):
            end, start, crc = heappop(self.pending)
            if start == self.start <= end and self.crcs[end - start] != crc:
                self.pending = []
                self.differs = end


class DigestComparison:
    """Compares dumps. A key is their snapshot position."""

    def __init__(self) -> None:
        self.ours: dict[int, int] = {}
        self.leaders: dict[int, int] = {}

    def differs(self, key: int, crc: int, *, is_ours: bool) -> bool:
        """Record a checksum. True if the other side has a different one."""
        same, other = (self.ours, self.leaders) if is_ours else (self.leaders, self.ours)
        keep_recent(same, key, crc)
        return other.get(key, crc) != crc


def with_progress(snapshot: bytes, progress: OutputProgress) -> bytes:
    return msgspec.msgpack.encode([*_fields_of(snapshot), progress])


def progress_in(snapshot: bytes, end: int) -> OutputProgress:
    """That of a snapshot of the records below `end`, which is a position unless the snapshot has its own."""
    added = _fields_of(snapshot)[_SEQUENCER_FIELDS:]
    return msgspec.msgpack.decode(added[0], type=OutputProgress) if added else OutputProgress(end, [0], 0)


def machine_dump_in(snapshot: bytes) -> msgspec.Raw:
    return _fields_of(snapshot)[_MACHINE_FIELD]


def _fields_of(snapshot: bytes) -> list[msgspec.Raw]:
    return msgspec.msgpack.decode(snapshot, type=list[msgspec.Raw])


def is_pickle(dump: bytes) -> bool:
    """Whether it has the first and last opcode of a pickle, whose bytes depend on the identity of objects."""
    return b"\x80\x02" <= bytes(dump[:2]) <= b"\x80\x05" and dump[-1:] == b"."


def keep_recent[V](values: dict[int, V], key: int, value: V) -> None:
    """Add a value, and drop the one with the lowest key if there are too many."""
    values[key] = value
    if len(values) > DIGESTS_KEPT_MAX:
        del values[min(values)]
