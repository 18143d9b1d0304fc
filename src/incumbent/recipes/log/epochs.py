"""The records of one replica, and in which epoch each was written. PURE.

An epoch is the fencing token of the leader that appended the record. Two records with the same offset and the same epoch are the
same record, because one leader appends each offset once. So two logs are compared by their epochs alone.
"""

from bisect import bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from incumbent.errors import StaleToken, invariant


class RecordRun(NamedTuple):
    """Consecutive records of one epoch."""

    epoch: int
    base: int  # the offset of the first
    payloads: Sequence[bytes]


class EpochLog:
    """Offsets begin at 0. Records below `start` were replaced by a snapshot of what they led to."""

    def __init__(self, start: int = 0, start_epoch: int = 0) -> None:
        self._promised = 0  # the highest epoch that this process led or followed
        self.restart(start, start_epoch)

    def restart(self, start: int, start_epoch: int) -> None:
        """Begin with a snapshot of all records below `start`."""
        self.start = start
        self.start_epoch = start_epoch  # of the record at start - 1
        self.intact = start  # the records below were not cut since this was last raised: see `journal`
        self.end = start  # the offset of the next record
        self._payloads: list[bytes] = []
        self._epochs: list[tuple[int, int]] = []  # (epoch, offset of its first record here); both rise

    @property
    def newest(self) -> int:
        """The epoch of the last record; 0 for an empty log."""
        return self._epochs[-1][0] if self._epochs else self.start_epoch

    def epoch_at(self, offset: int) -> int:
        """The epoch of one record; 0 in front of the first, and where it is not known any more."""
        if offset == self.start - 1:
            return self.start_epoch
        if not self.start <= offset < self.end:
            return 0
        return self._epochs[self._run_at(offset)][0]

    def runs(self, end: int) -> tuple[tuple[int, int], ...]:
        """Each epoch of the records below `end`, and where it ends. The first entry is for the snapshot."""
        begun = [run for run in self._epochs if run[1] < end]
        epochs = [self.start_epoch, *(epoch for epoch, _ in begun)]
        return tuple(zip(epochs, [*(first for _, first in begun), end], strict=True))

    def promise(self, epoch: int) -> None:
        """Lead or follow in `epoch`, and never again in a lower one. Raises StaleToken.

        The promise may end with the process: a set names the process, so a former leader does not count the next one.
        """
        highest = max(self._promised, self.newest)
        if epoch < highest:
            raise StaleToken("the replicated log", epoch, highest)
        self._promised = epoch

    def append(self, epoch: int, payloads: Sequence[bytes]) -> None:
        if not self._epochs or self._epochs[-1][0] != epoch:
            invariant(epoch >= self.newest, "epochs rise along the log", epoch=epoch, newest=self.newest)
            if payloads:
                self._epochs.append((epoch, self.end))
        self._payloads.extend(payloads)
        self.end += len(payloads)

    def read(self, offset: int, count_max: int) -> RecordRun:
        """The records from `offset` on, as far as they are of one epoch. At the end of the log: none."""
        end, epochs = self.end, self._epochs
        if offset >= end:
            return RecordRun(self.newest, end, ())
        epoch, first = epochs[-1]
        if offset < first:  # as a rule it is in the newest epoch
            run = self._run_at(offset)
            epoch, end = epochs[run][0], epochs[run + 1][1]
        at = offset - self.start
        return RecordRun(epoch, offset, self._payloads[at : min(at + count_max, end - self.start)])

    def floor(self, epoch: int) -> tuple[int, int] | None:
        """The largest epoch here that is not above `epoch`, and the offset at which it ends. None: it lies below `start`.

        A follower whose newest epoch is `epoch` agrees with this log up to there at most. Example: this log has epochs 1 1 3, the
        follower's has 1 1 2 2. Its newest is 2, so the answer is (1, 2): the follower cuts its two records of epoch 2.
        """
        at = bisect_right(self._epochs, epoch, key=lambda run: run[0])
        end = self._epochs[at][1] if at < len(self._epochs) else self.end
        if at:
            return self._epochs[at - 1][0], end
        return (self.start_epoch, self.start) if epoch >= self.start_epoch else None

    def holds(self, newest: int, end: int) -> bool:
        """Whether a log that ends at `end` with a record of the epoch `newest` is the beginning of this one."""
        return end == 0 or self.epoch_at(end - 1) == newest

    def cut(self, end: int) -> None:
        """Drop the records from `end` on."""
        invariant(end >= self.start, "records below the snapshot are not cut", end=end, start=self.start)
        del self._payloads[end - self.start :]
        self.end = min(self.end, end)
        self.intact = min(self.intact, end)
        while self._epochs and self._epochs[-1][1] >= end:
            self._epochs.pop()

    def forget(self, start: int) -> None:
        """Drop the records below `start`: a snapshot stands for them."""
        if start <= self.start:
            return
        invariant(start <= self.end, "a snapshot is of records that are here", start=start, end=self.end)
        self.start_epoch = self.epoch_at(start - 1)
        run = self._run_at(start) if start < self.end else len(self._epochs)
        kept = [] if run == len(self._epochs) else [(self._epochs[run][0], start), *self._epochs[run + 1 :]]
        del self._payloads[: start - self.start]
        self._epochs, self.start = kept, start

    def _run_at(self, offset: int) -> int:
        return bisect_right(self._epochs, offset, key=lambda run: run[1]) - 1
