"""The sequence of leaders that wrote a cell, which reveals an engine that lost writes. PURE.

The cell holds its lineage, and each replica stores the latest one it has seen before it acknowledges records
under it. A cell that was restored from a backup, or created again, does not cover the stored lineage.
Version numbers cannot show this, because new writes soon raise them past the lost ones.
"""

from typing import Final

import msgspec

TERMS_MAX: Final = 128
"""Terms that a lineage remembers. The reports of 16 replicas must fit in one cell."""


class LineageTerm(msgspec.Struct, frozen=True, array_like=True, order=True):
    """One leader's period of writing the cell."""

    epoch: int = 0
    process: str = ""  # distinguishes leaders if an engine issues a token twice; "" if unknown
    changes: int = 0  # writes after the first one


class Lineage(msgspec.Struct, frozen=True, array_like=True):
    founded: int = 0  # the first epoch of the data set; 0 if release 0.2.0 has written the cell
    terms: tuple[LineageTerm, ...] = ()  # oldest first

    @property
    def last(self) -> LineageTerm:
        return self.terms[-1] if self.terms else LineageTerm()

    def led_by(self, epoch: int, process: str) -> Lineage:
        """The lineage after a new leader's first write."""
        terms = (*self.terms[1 - TERMS_MAX :], LineageTerm(epoch, process))
        return Lineage(self.founded if self.terms else epoch, terms)

    def changed(self, changes: int) -> Lineage:
        """The lineage after the current leader has made `changes` further writes in total."""
        last = LineageTerm(self.last.epoch, self.last.process, changes)
        return Lineage(self.founded, (*self.terms[:-1], last))

    def term(self, epoch: int) -> LineageTerm:
        """What is known about the term with this epoch."""
        return next((term for term in self.terms if term.epoch == epoch), LineageTerm(epoch))

    def has_forgotten(self, seen: LineageTerm) -> bool:
        """Whether `seen` is too old to be checked."""
        return bool(self.terms) and self.founded <= seen.epoch < self.terms[0].epoch

    def covers(self, seen: LineageTerm) -> bool:
        """False if the write `seen` is known not to be among those that led to this lineage."""
        for term in reversed(self.terms):
            if term.epoch == seen.epoch:
                same_leader = term.process == seen.process or not (term.process and seen.process)
                return same_leader and seen.changes <= term.changes
        return not seen.epoch or self.has_forgotten(seen)
