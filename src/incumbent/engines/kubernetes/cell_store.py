"""Read and write cells, and find out what became of a write whose answer was lost."""

import base64
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from incumbent.engines.api import Cell, CellWrite, Claimed
from incumbent.engines.kubernetes import cells
from incumbent.engines.kubernetes.client import Conflict, Leases, NotThere
from incumbent.engines.kubernetes.leases import (
    IN,
    KIND,
    Lease,
    election_name,
    hashed,
    holder_of,
    identity,
    name_of,
    new_election,
    token_of,
    version_of,
)
from incumbent.errors import IncumbentError, NotFirst, OutcomeUnknown
from incumbent.system.tasks import gather

SWEEP_EVERY: Final = 64
"""Writes of large values between two searches for pieces that a dead writer left."""
SWEEP_PAGE: Final = 16


class Undecidable(OutcomeUnknown):
    """It cannot be found out any more what became of the step. Asking again does not help."""


@dataclass
class CellWriteStep:
    """One call of `write_cells`, over all its attempts."""

    group: str
    writes: Sequence[CellWrite]
    tag: str
    claimed: Claimed | None
    based_on: int | None = None  # the Lease's version at the first attempt without an answer
    garbage: list[str] = field(default_factory=list)  # pieces that the table no longer names after this step
    orphans: list[Lease] = field(default_factory=list)  # pieces that were there before this step


class CellStore:
    """Belongs to one engine."""

    def __init__(self) -> None:
        self._large_steps = 0

    async def read(self, leases: Leases, group: str, name: str) -> Cell:
        return await self.beside(leases, await leases.find(election_name(group)), name)

    async def beside(self, leases: Leases, election: Lease | None, name: str) -> Cell:
        """Read a cell of that election."""
        entry = cells.read_table(election).get(cells.key_of(name), cells.ABSENT)
        # A missing piece was replaced in the meantime. NotThere makes the caller read everything again.
        return cells.cell_of(entry, await gather(*(leases.get(piece) for piece in entry.pieces)))

    async def write(self, leases: Leases, step: CellWriteStep) -> tuple[Cell, ...]:
        """One attempt. Raises NotFirst, VersionConflict, Overloaded, Conflict, OutcomeUnknown."""
        await self._look_for_orphans(leases, step)
        election = await leases.find(election_name(step.group))
        if election is None:
            election = await leases.create(new_election(step.group))
        if step.based_on is not None:
            became = cells.settled(cells.read_table(election), step.writes, step.tag, step.based_on)
            if became is None:
                raise Undecidable("the response was lost, and the cells have been overwritten since")
            if became:
                return became
        _check_guard(election, step.claimed)
        prepared = cells.prepare(election, step.group, step.writes, step.tag, _attempt())
        try:
            await gather(*(leases.create(piece) for piece in prepared.pieces))
            stored = await leases.update(prepared.election)
        except OutcomeUnknown:
            if step.based_on is None:
                step.based_on = version_of(election)
            raise
        except Conflict, NotThere:
            step.garbage += [name_of(piece) for piece in prepared.pieces]
            raise Conflict from None
        step.garbage += prepared.replaced
        named = {piece for entry in cells.read_table(stored).values() for piece in entry.pieces}
        step.garbage += [name_of(piece) for piece in step.orphans if name_of(piece) not in named]
        return prepared.cells

    async def sweep(self, leases: Leases, step: CellWriteStep) -> None:
        """Delete pieces that no table can name any more. A later step finds those that are left."""
        for name in step.garbage:
            try:
                lease = await leases.find(name)
                if lease is not None:
                    await leases.delete(lease)
            except IncumbentError:
                return

    async def _look_for_orphans(self, leases: Leases, step: CellWriteStep) -> None:
        """Look for pieces of earlier attempts. It must be done before the election is read: then this step's update proves that
        those attempts can no longer succeed."""
        step.orphans.clear()
        if not any(
            write.value is not None and len(write.value) > cells.INLINE_BYTES_MAX for write in step.writes
        ):
            return
        if self._large_steps % SWEEP_EVERY == 0:
            listed = await leases.list(f"{IN}={hashed(step.group)},{KIND}=blob", page=SWEEP_PAGE)
            step.orphans += listed.leases
        self._large_steps += 1


def _check_guard(election: Lease, claimed: Claimed | None) -> None:
    if claimed is None:
        return
    member = claimed.member
    if holder_of(election) != identity(member.id, member.revision) or token_of(election) != claimed.token:
        raise NotFirst(f"{member.id[:120]} does not hold the election with this token")


def _attempt() -> str:
    return base64.b32encode(secrets.token_bytes(15)).decode().lower()
