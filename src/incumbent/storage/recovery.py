"""Rebuilds the state of the log from its files, at the start."""

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from incumbent.consensus.api import LogEntry
from incumbent.errors import StorageCorrupt
from incumbent.ids import Index
from incumbent.storage.records import SnapshotMeta, StoredRecord
from incumbent.storage.segments import ADVICE, SUFFIX, Segment


@dataclass(slots=True)
class RecoveredLog:
    """The result of all records together, in the order of their effects."""

    hard_state: bytes | None = None
    meta: SnapshotMeta | None = None
    oldest: int = 1
    entries: dict[Index, LogEntry] = field(default_factory=dict)
    on_entry: Callable[[LogEntry], None] | None = None  # receives the entries instead of `entries`

    def take(self, stored: StoredRecord) -> None:
        if stored.hard_state is not None:
            self.hard_state = stored.hard_state
        if stored.oldest is not None:
            self.oldest = stored.oldest
        if stored.snapshot is not None and stored.snapshot != self.meta:
            self.meta = stored.snapshot
            self._drop([index for index in self.entries if index <= stored.snapshot.index])
        if stored.truncate_from is not None:
            self._drop([index for index in self.entries if index >= stored.truncate_from])
        for entry in stored.entries:
            if self.on_entry is None:
                self.entries[entry.index] = entry
            else:
                self.on_entry(entry)

    def _drop(self, indexes: list[Index]) -> None:
        for index in indexes:
            del self.entries[index]


def newest_run(directory: Path) -> tuple[list[Path], list[Path]]:
    """The unbroken row of segments up to the newest, and the segments before a gap."""
    paths = sorted(directory.glob("*" + SUFFIX))
    first = len(paths) - 1
    while first > 0 and int(paths[first - 1].stem) == int(paths[first].stem) - 1:
        first -= 1
    first = max(first, 0)
    return paths[first:], paths[:first]


def check_chain(one: Segment, following: Segment) -> None:
    """Raises StorageCorrupt if the second segment does not continue the first."""
    end, start = one.at, following.start
    if (end.batch, end.chain) != (start.batch, start.chain):
        raise StorageCorrupt(
            f"{one.path}: the record at offset {end.offset} is corrupt, and {following.path.name} was "
            f"written after it had been acknowledged; {ADVICE}"
        )
