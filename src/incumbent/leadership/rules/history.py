"""PURE. Who led, from when to when, and why it ended: one bounded cell of the election's group.

Each leader writes its own record, after it began and after it ended (`history_writer`). So the history delays no leader, and it
is no proof of who leads: only the engine is. A leader that died wrote no end. Its successor closes the record with what it knows:
the former leader was gone by then. On the same host it can also see whether that process is dead or stopped.

Times are wall clock, in milliseconds since 1970, for people. No decision depends on them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from incumbent.engines.api import Cell
from incumbent.errors import EngineError

HISTORY_CELL: Final = "incumbent.history"
RECORDS_MAX: Final = 64
"""The newest records are kept."""
HISTORY_BYTES_MAX: Final = 16 * 1024
"""Size of the cell. With long names fewer records fit."""
SAY_WHY_MS: Final = 1000
"""A leader that ended has this long to write why. Until then its end is shown without a reason, and after that as "unknown"."""
NOT_KNOWN: Final = "unknown"
"""The reason of an end that its leader did not write."""
PROCESS_DIED: Final = "process_died"
"""The successor found that the leader's process had ended without writing a reason."""
LEASE_EXPIRED: Final = "lease_expired"
"""The successor saw the leader's session run out, or found that its process was stopped."""
WRITTEN_BY_SUCCESSOR: Final = (NOT_KNOWN, PROCESS_DIED, LEASE_EXPIRED)
"""With these reasons, `ended_ms` is only the latest possible time. The leader's own report replaces them."""


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """One term in an election's history. Times are wall-clock milliseconds since 1970, for display only."""

    token: int
    candidate: str
    began_ms: int
    ended_ms: int | None = None
    """When the term ended. None if it continues, or no successor has noticed its end yet."""
    reason: str | None = None
    gap_ms: int | None = None
    """The time without a leader before this term. None if the end of the previous term is unknown."""
    process: str | None = None
    """Identifies the leader's process to its successor, until the record is closed."""


_encoder: Final = msgspec.json.Encoder()
_decoder: Final[msgspec.json.Decoder[tuple[Record, ...]]] = msgspec.json.Decoder(tuple[Record, ...])


def read(cell: Cell) -> tuple[Record, ...]:
    """Return the records, oldest first. Raises EngineError if the cell cannot be decoded."""
    if cell.value is None:
        return ()
    try:
        return _decoder.decode(cell.value)
    except msgspec.DecodeError as error:
        raise EngineError(f"the cell {HISTORY_CELL} cannot be read: {error}") from error


def encode(records: tuple[Record, ...]) -> bytes:
    """Encode the newest of `records` that fit."""
    kept = records[-RECORDS_MAX:]
    while len(encoded := _encoder.encode(kept)) > HISTORY_BYTES_MAX and len(kept) > 1:
        kept = kept[1:]
    return encoded


def with_start(
    records: tuple[Record, ...],
    token: int,
    candidate: str,
    now_ms: int,
    *,
    process: str | None = None,
    why_gone: Callable[[str | None], str] = lambda _: NOT_KNOWN,
) -> tuple[Record, ...]:
    """Add the beginning of the leader with `token`. Earlier records that are still open are closed: those leaders are gone, and
    the time of their end is not known. `why_gone` returns the reason for such a record's `process`.

    Later leaders may have written first. A record that is older than a full history is left out.
    """
    before: tuple[Record, ...]
    after: tuple[Record, ...]
    if records and records[-1].token < token and records[-1].reason is not None:
        # The usual case: all earlier records are closed.
        before, after = (records, ())
    else:
        before = tuple(_closed(record, now_ms, why_gone) for record in records if record.token < token)
        after = records[len(before) :]
    if any(record.token == token for record in after) or (not before and len(records) >= RECORDS_MAX):
        return records
    gap_ms = _gap_ms(before[-1], now_ms) if before else None
    mine = Record(token, candidate, now_ms, gap_ms=gap_ms)
    if not after:
        return (*before, replace(mine, process=process))
    mine = replace(mine, ended_ms=after[0].began_ms, reason=NOT_KNOWN)
    return (*before, mine, replace(after[0], gap_ms=None), *after[1:])


def with_end(records: tuple[Record, ...], token: int, reason: str, now_ms: int) -> tuple[Record, ...]:
    """Add the end of the leader with `token`, as that leader reports it. This replaces what its successor had guessed."""
    if records and records[-1].token == token and records[-1].reason in (None, *WRITTEN_BY_SUCCESSOR):
        # The usual case: there is no successor yet.
        return (*records[:-1], replace(records[-1], ended_ms=now_ms, reason=reason, process=None))
    ended: list[Record] = []
    for record in records:
        before = ended[-1] if ended else None
        if record.token == token and record.reason in (None, *WRITTEN_BY_SUCCESSOR):
            ended.append(replace(record, ended_ms=now_ms, reason=reason, process=None))
        elif before is not None and before.token == token and record.gap_ms is None:
            ended.append(replace(record, gap_ms=_gap_ms(before, record.began_ms)))
        else:
            ended.append(record)
    return tuple(ended)


def as_told(records: tuple[Record, ...], now_ms: int) -> tuple[Record, ...]:
    """Return the records for people. A successor closes its predecessor's record at once, mostly before the predecessor has
    written why it ended."""
    records = tuple(record if record.process is None else replace(record, process=None) for record in records)
    if len(records) < 2 or now_ms - records[-1].began_ms > SAY_WHY_MS or records[-2].reason != NOT_KNOWN:
        return records
    return (*records[:-2], replace(records[-2], reason=None), records[-1])


def is_open(records: tuple[Record, ...], token: int) -> bool:
    """Return whether the leader with `token` has written its beginning and no end."""
    return any(record.token == token and record.reason is None for record in records)


def _closed(record: Record, by_ms: int, why_gone: Callable[[str | None], str]) -> Record:
    """Close a record that is still open."""
    if record.reason is not None:
        return record
    return replace(record, ended_ms=by_ms, reason=why_gone(record.process), process=None)


def _gap_ms(before: Record, began_ms: int) -> int | None:
    """The difference of two hosts' wall clocks, so it is cut off at 0, and only for people."""
    if before.reason in (None, *WRITTEN_BY_SUCCESSOR) or before.ended_ms is None:
        return None
    return max(0, began_ms - before.ended_ms)
