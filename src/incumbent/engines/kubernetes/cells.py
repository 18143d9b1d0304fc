"""The format of cells: a table in an annotation of the election's Lease, and large values in Leases of their own.

An object has room for 256 KiB of annotations, and one cell may need more than that. So the table holds for each cell its version,
and either the value or the names of its pieces. Pieces are created first, under new names, and never changed. Then one update of
the election's Lease, which compares its version, writes the table. So a step writes all of its cells or none. The holder is in the
same Lease, so the update also checks that the writer still leads.

A cell's version is the resourceVersion that the update replaced. It is unique, known before the write, and higher than all before,
even after the cell or the whole Lease was deleted.

When may a piece be deleted? A writer reads the Lease and then creates its pieces, for this attempt only. Example: a finds a piece
of b's attempt, and then updates the Lease. Now b's update fails, because the version has changed. So if the table does not name the
piece by then, it never will.
"""

import base64
import hashlib
import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

from incumbent.engines.api import Cell, CellWrite
from incumbent.engines.kubernetes.leases import (
    BLOB,
    CELL_NAMES,
    CELLS,
    IN,
    KIND,
    VALUE,
    Lease,
    changed,
    hashed,
    new_lease,
    notes,
    version_of,
)
from incumbent.errors import Overloaded, VersionConflict

INLINE_BYTES_MAX: Final = 1024
"""Values up to this size are in the table itself, while the table is small."""
TABLE_INLINE_BYTES_MAX: Final = 96 * 1024
TABLE_BYTES_MAX: Final = 192 * 1024
"""Room for some 1,500 cells in one group. The rest of the 256 KiB is for other annotations."""
PIECE_BYTES_MAX: Final = 180 * 1024
"""In base64 this is 240 KiB."""
NAMES_BYTES_MAX: Final = 32 * 1024
"""For the annotation with the cells' names, which only listings need."""
RELEASED_NAMES: Final = (
    *("incumbent.control", "incumbent.history", "in-sync", "last-runs", "last-tick", "last-ticks"),
    *("partitions", "ring", "slots"),
)
"""Earlier releases stored only the hash of a cell's name. These are the names that they used."""
_UNNAMED: Final = re.compile(r"sha256:([-\w]{43})", re.ASCII)
"""Stands for a cell whose name is unknown, in listings and in calls."""


@dataclass(frozen=True, slots=True)
class CellEntry:
    """A cell's entry in the table."""

    version: int
    tag: str  # random id of the step that wrote it
    inline: bytes | None = None
    pieces: tuple[str, ...] = ()


ABSENT: Final = CellEntry(0, "")
Table = dict[str, CellEntry]


def key_of(name: str) -> str:
    """A short key for a cell's name, which may have 1 KiB. Two names never share one."""
    if unnamed := _UNNAMED.fullmatch(name):
        return unnamed[1]
    return base64.urlsafe_b64encode(hashlib.sha256(name.encode()).digest()).decode().rstrip("=")


_RELEASED_KEYS: Final = {key_of(name): name for name in RELEASED_NAMES}


def cell_names(election: Lease) -> tuple[str, ...]:
    known = _RELEASED_KEYS | {key_of(name): name for name in _stored_names(election)}
    return tuple(known.get(key, f"sha256:{key}") for key in read_table(election))


def without_cells(election: Lease, names: Collection[str]) -> Lease:
    keys = set(map(key_of, names))
    table = {key: entry for key, entry in read_table(election).items() if key not in keys}
    kept = [name for name in _stored_names(election) if key_of(name) in table]
    return changed(
        election,
        annotations={
            CELLS: _encode(table) if table else None,
            CELL_NAMES: json.dumps(kept) if kept else None,
        },
    )


def _stored_names(election: Lease) -> list[str]:
    return list(json.loads(notes(election).get(CELL_NAMES, "[]")))


def _with_names(election: Lease, writes: Sequence[CellWrite]) -> Lease:
    added = [write.name for write in writes if write.name not in RELEASED_NAMES]
    text = json.dumps(list(dict.fromkeys([*_stored_names(election), *added])))
    if not added or len(text) > NAMES_BYTES_MAX:
        return election
    return changed(election, annotations={CELL_NAMES: text})


def read_table(election: Lease | None) -> Table:
    text = None if election is None else notes(election).get(CELLS)
    if text is None:
        return {}
    return {key: _slot(entry) for key, entry in json.loads(text).items()}


def with_table(election: Lease, table: Mapping[str, CellEntry]) -> Lease:
    """Raises Overloaded when the group has too many cells."""
    text = _encode(table)
    if len(text) > TABLE_BYTES_MAX:
        raise Overloaded(f"the group's table of cells is full: {len(text)} of {TABLE_BYTES_MAX} bytes")
    return changed(election, annotations={CELLS: text})


def cell_of(slot: CellEntry, pieces: Sequence[Lease]) -> Cell:
    if slot.pieces:
        value = b"".join(base64.b64decode(notes(piece)[VALUE]) for piece in pieces)
        return Cell(value, slot.version)
    return Cell(slot.inline, slot.version)


@dataclass(frozen=True, slots=True)
class Prepared:
    """One attempt at a step, based on one version of the election's Lease."""

    election: Lease
    pieces: tuple[Lease, ...]
    cells: tuple[Cell, ...]
    replaced: tuple[str, ...]  # names of pieces that the table no longer names afterwards


def prepare(election: Lease, group: str, writes: Sequence[CellWrite], tag: str, attempt: str) -> Prepared:
    """Raises VersionConflict, Overloaded."""
    table = read_table(election)
    version = version_of(election)
    pieces: list[Lease] = []
    replaced: list[str] = []
    roomy = len(_encode(table)) <= TABLE_INLINE_BYTES_MAX
    for write in writes:
        key = key_of(write.name)
        slot = table.get(key, ABSENT)
        if write.expected_version not in (None, slot.version):
            raise VersionConflict(
                f"{write.name[:80]!r} has version {slot.version}, but {write.expected_version} was expected"
            )
        replaced += slot.pieces
        if write.value is None or (roomy and len(write.value) <= INLINE_BYTES_MAX):
            table[key] = CellEntry(version, tag, inline=write.value)
            continue
        made = list(_pieces(group, write.value, attempt, len(pieces)))
        pieces += made
        table[key] = CellEntry(version, tag, pieces=tuple(str(piece["metadata"]["name"]) for piece in made))
    return Prepared(
        _with_names(with_table(election, table), writes),
        tuple(pieces),
        tuple(Cell(write.value, version) for write in writes),
        tuple(replaced),
    )


def settled(
    table: Table, writes: Sequence[CellWrite], tag: str, based_on: int
) -> tuple[Cell, ...] | Literal[False] | None:
    """What became of a step whose answer was lost. `based_on` is the Lease's version at its earliest attempt.

    Returns the cells when the table shows that it was done, False when it was not done, and None when all of its cells were
    overwritten since, so that it cannot be decided."""
    slots = [table.get(key_of(write.name), ABSENT) for write in writes]
    if any(slot.tag == tag for slot in slots):
        version = next(slot.version for slot in slots if slot.tag == tag)
        return tuple(Cell(write.value, version) for write in writes)
    # Only one update of each version succeeds. So a cell that was last written at `based_on` or before was not written by this step.
    return False if any(slot.version <= based_on for slot in slots) else None


def _pieces(group: str, value: bytes, attempt: str, first: int) -> Iterator[Lease]:
    for number, start in enumerate(range(0, max(1, len(value)), PIECE_BYTES_MAX), first):
        part = base64.b64encode(value[start : start + PIECE_BYTES_MAX]).decode()
        yield new_lease(f"{BLOB}{attempt}-{number}", {IN: hashed(group), KIND: "blob"}, {VALUE: part}, {})


def _encode(table: Mapping[str, CellEntry]) -> str:
    return json.dumps({key: _entry(slot) for key, slot in table.items()}, separators=(",", ":"))


def _entry(slot: CellEntry) -> list[object]:
    if slot.pieces:
        return [slot.version, slot.tag, list(slot.pieces)]
    return [slot.version, slot.tag, None if slot.inline is None else base64.b64encode(slot.inline).decode()]


def _slot(entry: Any) -> CellEntry:
    version, tag, kept = entry
    if isinstance(kept, list):
        return CellEntry(version, tag, pieces=tuple(kept))
    return CellEntry(version, tag, inline=None if kept is None else base64.b64decode(kept))
