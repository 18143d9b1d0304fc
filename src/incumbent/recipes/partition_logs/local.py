"""This node's copy of one partition: recent records in memory, older ones in the archive. PURE."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from incumbent.recipes.log.epochs import EpochLog, RecordRun
from incumbent.recipes.log.messages import MESSAGE_BYTES_MAX, first_that_fit

RECORDS_AT_ONCE_MAX: Final = 16 * 1024


class CopyOutline(msgspec.Struct, frozen=True, array_like=True):
    """Everything about a copy but its payloads."""

    start: int = 0
    start_epoch: int = 0
    epochs: tuple[tuple[int, int], ...] = ()  # each with the offset of its first record
    end: int = 0
    committed: int = 0
    history: int = 0

    @property
    def newest(self) -> int:
        return self.epochs[-1][0] if self.epochs else self.start_epoch


class StoredPart(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What one write changed in one log: its records from `base` on are these, all of one epoch.

    Release 0.2.0 wrote the first four fields only.
    """

    number: int  # of the partition
    base: int
    epoch: int
    payloads: tuple[bytes, ...]
    committed: int = 0
    history: int = 0
    start: int = 0  # the records below were deleted
    restart_epoch: int | None = None  # if set, the whole log is replaced; the epoch of record `start` - 1
    sets_aside: bool = False  # the records that this part replaces are saved to a file first


class ArchivedLog(EpochLog):
    """Holds only the payloads from `cached` on. `fetch` returns some older ones, beginning at an offset."""

    def __init__(self, fetch: Callable[[int], Sequence[bytes]], outline: CopyOutline) -> None:
        super().__init__(outline.start, outline.start_epoch)
        self._fetch = fetch
        self._epochs = list(outline.epochs)
        self.end = self.intact = self.cached = outline.end

    @property
    def epochs(self) -> tuple[tuple[int, int], ...]:
        return tuple(self._epochs)

    @property
    def in_memory(self) -> Sequence[bytes]:
        return self._payloads

    def restart(self, start: int, start_epoch: int) -> None:
        super().restart(start, start_epoch)
        self.cached = start
        self.archiving = 0  # the running checkpoint stores the records below, and none of them was cut since

    def read(self, offset: int, count_max: int) -> RecordRun:
        end, epochs = self.end, self._epochs
        if offset >= end:
            return RecordRun(self.newest, end, ())
        epoch, first = epochs[-1]
        if offset < first:
            run = self._run_at(offset)
            epoch, end = epochs[run][0], epochs[run + 1][1]
        count, at = min(count_max, end - offset), offset - self.cached
        if at >= 0:
            return RecordRun(epoch, offset, self._payloads[at : at + count])
        found, size = list[bytes](), 0
        archived = min(count, -at)  # from `cached` on, the archive may still hold records that were cut
        while len(found) < archived:
            if size >= MESSAGE_BYTES_MAX:
                return RecordRun(epoch, offset, found)
            chunk = self._fetch(offset + len(found))[: archived - len(found)]
            found += chunk
            size += sum(map(len, chunk))
        return RecordRun(epoch, offset, found + self._payloads[: count - archived])

    def cut(self, end: int) -> None:
        del self._payloads[max(0, end - self.cached) :]
        self.cached = min(self.cached, end)
        self.archiving = min(self.archiving, end)
        super().cut(end)

    def forget(self, start: int) -> None:
        self.evict(start)
        kept, self._payloads = self._payloads, []  # the base class counts payloads from `start`
        super().forget(start)
        self._payloads = kept

    def evict(self, end: int) -> None:
        """Free the memory of the records below `end`."""
        if end > self.cached:
            del self._payloads[: end - self.cached]
            self.cached = end


@dataclass(slots=True)
class LocalLog:
    """A log, and how much of it is committed and durable."""

    log: ArchivedLog
    committed: int = 0  # as far as this node knows
    history: int = 0  # that these records belong to; 0 if unknown. It rises when a leader is forced
    written: int = 0  # the records below are durable, or on their way
    durable: int = 0  # the records below were durable when the last write ended
    restarted: bool = False  # this and the next: for the next part
    sets_aside: bool = False

    @classmethod
    def of(cls, outline: CopyOutline, fetch: Callable[[int], Sequence[bytes]]) -> LocalLog:
        return cls(ArchivedLog(fetch, outline), outline.committed, outline.history, outline.end, outline.end)

    @property
    def stored(self) -> int:
        """The records below are on disk. A cut lowers it immediately: their replacements are not stored yet."""
        return min(self.durable, self.log.intact)

    @property
    def outline(self) -> CopyOutline:
        log = self.log
        return CopyOutline(log.start, log.start_epoch, log.epochs, log.end, self.committed, self.history)

    def is_doubtful(self, history: int, voided: int) -> bool:
        """Whether the leader was forced, or chosen by a comparison, since this copy last matched a leader's.
        Then records that the leader lacks may have been acknowledged."""
        return self.history != history or self.log.newest < voided

    def restart(self, start: int = 0, start_epoch: int = 0) -> None:
        """Drop all records, and continue at the committed offset `start`."""
        self.log.restart(start, start_epoch)
        self.log.intact = 0  # nothing is acknowledged until the restart is durable
        self.committed, self.restarted = start, True

    def next_part(self, number: int) -> StoredPart:
        """Take the changes that are not being written yet, up to the size of one message."""
        log = self.log
        base = min(self.written, log.intact)
        self.durable = min(self.durable, base)
        restart_epoch = None
        if self.restarted or base < log.start:
            base, restart_epoch = log.start, log.start_epoch
        run = log.read(base, RECORDS_AT_ONCE_MAX)
        payloads = tuple(first_that_fit(run.payloads))
        self.written = log.intact = base + len(payloads)
        sets_aside, self.sets_aside, self.restarted = self.sets_aside, False, False
        return StoredPart(
            number, base, run.epoch, payloads, self.committed, self.history, log.start, restart_epoch, sets_aside
        )  # fmt: skip
