"""The replicated log of one voter: entries without gaps, the newest of which may not be durable yet. PURE.

    index:    1   2   3 | 4   5   6   7   8
    term:     1   1   2 | 2   2   2   3   3
                  forgotten=3   commit=5
                  snapshot=4        stable=6 (durable here)   last=8

A snapshot replaces the entries up to its index. The last few of them stay in memory, so that a slightly slow follower does
not need the snapshot. `take_unstable` gives what must be written next, and `stable_to` notes that it is durable.

`stable_to` compares the term, too. Example: entry 7 of term 3 is being written when a new leader replaces it by entry 7 of
term 4. Then the end of the first write says nothing about the new entry.
"""

from collections.abc import Mapping, Sequence

from incumbent.consensus.api import CommittedEntry, LogEntry
from incumbent.errors import invariant
from incumbent.ids import Index, Term


class Log:
    """The entries from forgotten + 1 to last_index, without gaps."""

    def __init__(
        self, saved: Mapping[Index, LogEntry], snapshot: Index = Index(0), snapshot_term: Term = Term(0)
    ) -> None:
        self.forgotten = snapshot  # the highest index that is no longer in memory
        self._forgotten_term = snapshot_term
        self.snapshot = snapshot  # the index of the newest snapshot; >= forgotten
        self._entries: list[LogEntry] = [saved[index] for index in sorted(saved)]
        for expected, entry in enumerate(self._entries, start=snapshot + 1):
            invariant(
                entry.index == expected, "a saved log has no gaps", expected=expected, found=entry.index
            )
        self.last_index = Index(snapshot + len(self._entries))
        self.stable = self.last_index  # entries up to here are durable
        self._handed_out = self.last_index  # entries up to here are durable or being written
        self._truncate_from: Index | None = None  # the lowest index that the disk still has to delete

    @property
    def first_index(self) -> Index:
        return Index(self.forgotten + 1)

    @property
    def last_term(self) -> Term:
        return self._entries[-1].term if self._entries else self._forgotten_term

    def term_at(self, index: int) -> Term | None:
        """The term of the entry at `index`. None when it is unknown: past the end, or before `forgotten`."""
        position = index - self.forgotten - 1
        if position >= 0:
            return self._entries[position].term if index <= self.last_index else None
        return self._forgotten_term if position == -1 else None

    def between(self, first: int, last: int) -> Sequence[LogEntry]:
        """The entries first..last, both included, as far as they are in memory."""
        skip = self.forgotten + 1
        return self._entries[max(first - skip, 0) : max(last - skip + 1, 0)]

    def committed(self, first: int, last: int) -> list[CommittedEntry]:
        """The entries first..last as the machine gets them."""
        return [CommittedEntry(e.index, e.term, e.data) for e in self.between(first, last)]

    def first_index_of(self, term: Term, at: Index) -> Index:
        """The first index of the run of entries of `term` that ends at `at` (the conflict hint in section 5.3 of the Raft
        paper)."""
        index: int = at
        while index > self.first_index and self._entries[index - self.forgotten - 2].term == term:
            index -= 1
        return Index(index)

    def last_index_of_term_at_most(self, term: Term, at: Index) -> Index:
        """The last index up to `at` whose term is at most `term`. Without one in memory: `forgotten`."""
        index: int = min(at, self.last_index)
        while index > self.forgotten and self._entries[index - self.forgotten - 1].term > term:
            index -= 1
        return Index(index)

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Add entries at the end."""
        for entry in entries:
            if entry.index != self.last_index + 1:
                invariant(False, "appends leave no gap", last=self.last_index)
            self._entries.append(entry)
            self.last_index = entry.index

    def truncate(self, first: Index) -> None:
        """Delete all entries from `first` on."""
        invariant(
            first > self.snapshot,
            "entries below the snapshot are never truncated",
            first=first,
            snapshot=self.snapshot,
        )
        del self._entries[first - self.forgotten - 1 :]
        self.last_index = Index(first - 1)
        self._cut_disk(first)

    def _cut_disk(self, first: Index) -> None:
        if first <= self._handed_out:
            self._truncate_from = min(first, self._truncate_from or first)
            self._handed_out = Index(first - 1)
        self.stable = Index(min(self.stable, first - 1))

    def compact(self, index: Index, tail: int) -> None:
        """A snapshot has replaced the entries up to `index`: drop them from memory, except for the last `tail`."""
        invariant(
            self.snapshot < index <= self.last_index, "a snapshot moves forward", at=index, was=self.snapshot
        )
        self.snapshot = index
        forgotten = Index(max(self.forgotten, index - tail))
        term = self.term_at(forgotten)
        assert term is not None
        del self._entries[: forgotten - self.forgotten]
        self.forgotten, self._forgotten_term = forgotten, term

    def restart(self, index: Index, term: Term) -> None:
        """Replace the whole log by another node's snapshot. The entries here end before the snapshot or contradict it."""
        self._cut_disk(Index(index + 1))
        self._entries.clear()
        self.forgotten, self._forgotten_term, self.snapshot = index, term, index
        self.last_index = self.stable = self._handed_out = index

    @property
    def unstable(self) -> bool:
        """Whether `take_unstable` has something to give."""
        return self._handed_out < self.last_index or self._truncate_from is not None

    def take_unstable(self) -> tuple[Index | None, Sequence[LogEntry]]:
        """The index to truncate from, if any, and the entries to write next."""
        truncate_from, self._truncate_from = self._truncate_from, None
        entries = (
            self._entries[self._handed_out - self.forgotten :] if self._handed_out < self.last_index else ()
        )
        self._handed_out = self.last_index
        return truncate_from, entries

    def stable_to(self, index: Index, term: Term) -> bool:
        """The write of the entries up to (index, term) ended. Returns False when the log has another entry there by now."""
        if index > self.snapshot and self.term_at(index) != term:
            return False
        self.stable = max(self.stable, index)
        return True
