"""The values that one voter has accepted, by slot, and those that it proposes. PURE.

    slot:      1   2   3 | 4   5   6   7   8   9  10
    ballot:    2   2   2 | 2   6   6   6   -   6   4
              forgotten=3      |       |
                          chosen=5  accepted=7           with the leader of ballot 6

- Up to `chosen`, this voter knows every value to be chosen. The machine gets these.
- Up to `accepted`, it has accepted a value of its present leader in every slot. Slot 8 is missing, because a message was lost.
- Slot 10 holds a value of an earlier leader. It may be chosen, so it stays until a later leader replaces it.

A leader proposes the slots one after another, and accepts its own values at the same moment. A membership decides which voters
count for the slots behind it. So it is proposed only once everything before it is chosen, and nothing behind it until it is chosen
itself. What has to wait for that is in `waiting`.
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence

from incumbent.consensus.api import CommittedEntry, LogEntry
from incumbent.consensus.paxos.values import at_ballot, ballot_of, filler, read_tag, term_after, write_tag
from incumbent.errors import invariant
from incumbent.ids import Index, Term


class Slots:
    def __init__(
        self, saved: Mapping[Index, LogEntry], snapshot: Index = Index(0), snapshot_term: Term = Term(0)
    ) -> None:
        self.forgotten = snapshot  # the highest slot that is no longer in memory
        self.snapshot = snapshot  # the slot of the newest snapshot; >= forgotten
        self.chosen = snapshot
        self.ballot = Term(0)  # of the leader that `accepted` is about
        self.accepted = snapshot
        self.stable = snapshot  # a leader's own values up to here are durable
        self.proposed = snapshot  # a leader has proposed the slots up to here
        self.waiting: deque[LogEntry] = deque()
        self._values: dict[int, LogEntry] = dict(saved.items())
        self._highest: int = max(saved, default=snapshot)
        # the terms of the slots forgotten..chosen as the machine sees them
        self._terms: list[Term] = [snapshot_term]
        self._unsaved: dict[int, LogEntry] = {}
        self._beyond: set[int] = set()  # accepted from the present leader, behind a gap
        self._last: Index | None = None  # a leader has a value for the slots up to here
        self._handed_out: Index | None = None  # a leader's own values up to here are durable or being written
        self._tail = snapshot_term  # the term of the last slot that this leader proposed or lets wait
        self._plain = b""  # the tag of this leader's ordinary values
        self._membership_at: int = 0  # where this leader proposed the last membership

    # --- what is known -------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> Index:
        return Index(self.forgotten + 1)

    @property
    def last_index(self) -> Index:
        """Of a leader, the last slot for which it has a value. Otherwise, the last one before the first gap."""
        return self._last or max(self.chosen, self.accepted)

    @property
    def last_term(self) -> Term:
        return self._terms[-1]

    def term_at(self, index: int) -> Term | None:
        """The term of a chosen slot as the machine sees it. None: not known to be chosen, or forgotten."""
        return self._terms[index - self.forgotten] if self.forgotten <= index <= self.chosen else None

    def between(self, first: int, last: int) -> Sequence[LogEntry]:
        """The values in the slots first..last, both included, as far as they are in memory."""
        values = self._values
        return [values[at] for at in range(max(first, self.forgotten + 1), last + 1) if at in values]

    def committed(self, first: int, last: int) -> list[CommittedEntry]:
        """The chosen slots first..last as the machine gets them."""
        values = [self._values[at] for at in range(first, last + 1)]
        terms = self._terms[first - self.forgotten : last - self.forgotten + 1]
        return [
            CommittedEntry(value.index, term, value.data if value.term == term else None)
            for value, term in zip(values, terms, strict=True)
        ]

    def from_slot(self, first: Index) -> Iterator[LogEntry]:
        """All values from slot `first` on, with gaps."""
        return (self._values[at] for at in range(first, self._highest + 1) if at in self._values)

    # --- the acceptor --------------------------------------------------------------------------------------------

    def follow(self, ballot: Term) -> None:
        """Messages of the leader with this ballot arrive from now on. What was accepted from earlier ones says nothing about it."""
        if ballot != self.ballot:
            self.ballot, self.accepted = ballot, self.chosen
            self._beyond.clear()

    def accept(self, values: Sequence[LogEntry]) -> None:
        """Store values of the present leader. They replace those of earlier ones, slot by slot."""
        for value in values:
            index = value.index
            if index == self.accepted + 1 and not self._beyond:
                self._put(value)
                self.accepted = index
            elif index > self.accepted and index not in self._beyond:
                self._put(value)
                self._beyond.add(index)
        if self._beyond:
            self._close_gaps()

    def _put(self, value: LogEntry) -> None:
        index = value.index
        self._values[index] = self._unsaved[index] = value
        self._highest = max(self._highest, index)

    def _close_gaps(self) -> None:
        beyond, accepted = self._beyond, self.accepted
        while accepted + 1 in beyond:
            accepted = Index(accepted + 1)
            beyond.discard(accepted)
        self.accepted = accepted

    def recall(self, ballot: Term) -> None:
        """After a restart: find what was accepted at the promised ballot, since that was acknowledged to its leader."""
        self.follow(ballot)
        self._beyond = {at for at, v in self._values.items() if at > self.chosen and ballot_of(v) == ballot}
        self._close_gaps()

    # --- the learner ---------------------------------------------------------------------------------------------

    def choose(self, last: Index) -> list[tuple[Index, bytes]]:
        """Every slot up to `last` is chosen, with the value that is stored here. Returns the memberships among them."""
        memberships = []
        values, terms, term = self._values, self._terms, self._terms[-1]
        for at in range(self.chosen + 1, last + 1):
            value = values.get(at)
            if value is None:
                invariant(False, "a slot is chosen with a value", slot=at, chosen=last)
                break
            term = term_after(term, value)
            terms.append(term)
            if value.data is None and (membership := read_tag(value.tag).membership):
                invariant(term == value.term, "a membership always acts", slot=at)
                memberships.append((value.index, membership))
        self.chosen = last
        self.accepted = max(self.accepted, last)
        return memberships

    def compact(self, index: Index, tail: int) -> None:
        """A snapshot has replaced the slots up to `index`: drop them from memory, except for the last `tail`."""
        invariant(
            self.snapshot < index <= self.chosen, "a snapshot moves forward", at=index, was=self.snapshot
        )
        self.snapshot = index
        forgotten = max(self.forgotten, index - tail)
        for at in range(self.forgotten + 1, forgotten + 1):
            del self._values[at]
        del self._terms[: forgotten - self.forgotten]
        self.forgotten = Index(forgotten)

    def restart(self, index: Index, term: Term) -> None:
        """Another node's snapshot replaces the slots up to `index`. What was accepted behind it stays: it may be chosen."""
        self._values = {at: value for at, value in self._values.items() if at > index}
        self._unsaved = {at: value for at, value in self._unsaved.items() if at > index}
        self._terms = [term]
        self.forgotten = self.snapshot = self.chosen = index
        self._highest = max(self._highest, index)
        self.accepted = max(self.accepted, index)
        self._beyond = {at for at in self._beyond if at > self.accepted}
        self._close_gaps()

    # --- the proposer --------------------------------------------------------------------------------------------

    def lead(self, ballot: Term, learned: Sequence[LogEntry]) -> None:
        """Begin to propose at `ballot`, behind the slots that are chosen. `learned`: chosen values that this voter lacks."""
        self.follow(ballot)
        self.accept([at_ballot(value, ballot) for value in learned])

    def propose_again(self, last: Index, found: Mapping[Index, LogEntry]) -> None:
        """Propose what may be chosen already, for all slots behind the chosen ones up to `last`, and fillers for the others."""
        self.stable = self.proposed = self.chosen
        self._tail, self._membership_at, self._handed_out = self._terms[-1], 0, None
        self._plain = write_tag(self.ballot, self.ballot)
        for at in range(self.chosen + 1, last + 1):
            value = found.get(Index(at))
            value = filler(Index(at), self.ballot) if value is None else at_ballot(value, self.ballot)
            self._tail = term_after(self._tail, value)
            self.waiting.append(value)
        self._last = last

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Propose new values of this leader. The tag of an entry is its membership, or empty."""
        for entry in entries:
            if self._last is None or entry.index != self._last + 1:
                invariant(False, "only a leader proposes, and leaves no gap", last=self._last)
            self._last = entry.index
            plain = self._tail == entry.term and not entry.tag
            tag = self._plain if plain else write_tag(self.ballot, self._tail, entry.tag)
            self._tail = entry.term
            self.waiting.append(LogEntry(entry.index, entry.term, entry.data, tag))
        self.release()

    def release(self) -> None:
        """Propose what need not wait any more, and accept it here.

        Example: slots 7 and 8 are proposed, and a membership for slot 9 is next. It waits until 8 is chosen, and slot 10 waits
        until 9 is chosen. Otherwise a later proposer could find slot 10 without 9, and count the wrong voters for it.
        """
        while self.waiting and self.chosen >= self._membership_at:
            value = self.waiting[0]
            if value.tag is not self._plain and read_tag(value.tag).membership:
                if self.chosen < value.index - 1:
                    return
                self._membership_at = value.index
            self._put(self.waiting.popleft())
            self.proposed = value.index

    def resign(self) -> None:
        """Lead no longer. What was not proposed yet never will be."""
        self.waiting.clear()
        self.proposed = self.stable = self.accepted = self.chosen
        self._last = self._handed_out = None
        self._beyond.clear()

    # --- the disk ------------------------------------------------------------------------------------------------

    @property
    def unstable(self) -> bool:
        """Whether `take_unstable` has something to give."""
        return bool(self._unsaved)

    def take_unstable(self) -> tuple[Index | None, Sequence[LogEntry]]:
        """Nothing to truncate, and the values to write next."""
        entries = sorted(self._unsaved.values(), key=lambda value: value.index)
        self._unsaved = {}
        self._handed_out = self.proposed
        return None, entries

    def stable_to(self, _index: Index, _term: Term) -> bool:
        """The write of the last values ended. Returns False when they were not of the present leadership."""
        if self._handed_out is None:
            return False
        self.stable = self._handed_out
        return True
