"""PURE. Who led, from when to when, and why it ended: one bounded cell of the election's group.

Each leader writes its own record, after it began and after it ended (`history_writer`). So the history delays no leader, and it
is no proof of who leads: only the engine is. A leader that died wrote no end. Its successor closes the record with a range: the
term ended after the last renewal, and before the next term began. On the same host it can also see whether that process is dead
or paused.

Times are wall clock, in milliseconds since 1970, for people. No decision depends on them.

Releases before the one in parentheses ignore these fields of a `Record`, and drop them when they write the cell:

- `ttl_ms`, `ended_after_ms`, `gap_max_ms`, `error`, `finished`, `restarts`, `restarted_ms`, `restart_error` and
  `pending_reason` (0.4.0)
- `idle_after` (0.5.0)
- `outlasted`, `released_ms` and `forced` (0.9.0)
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from incumbent._public import public
from incumbent.engines.api import Cell
from incumbent.errors import EngineError
from incumbent.leadership.reasons import EVICTIONS, RELEASED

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
CLOCK_SKEW_MS: Final = 500
"""A term may appear to overlap the next by this much, because two hosts' clocks differ."""


@public("incumbent")
class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """One term in an election's history. Times are wall-clock milliseconds since 1970, for display only."""

    token: int
    candidate: str
    began_ms: int
    ended_ms: int | None = None
    """When the term ended, or the latest possible time if `ended_after_ms` is set.

    None if the term continues, or no successor has noticed its end yet.
    """
    reason: str | None = None
    gap_ms: int | None = None
    """The time without a leader before this term. None if that is not known exactly; see `gap_max_ms`."""
    process: str | None = None
    """Identifies the leader's process to its successor, until the record is closed."""
    ttl_ms: int | None = None
    """The leader's TTL, until the record is closed."""
    ended_after_ms: int | None = None
    """The earliest possible end of a term whose leader did not report it."""
    gap_max_ms: int | None = None
    """If `gap_ms` is None, the time without a leader before this term was at most this long."""
    error: str | None = None
    """How the work failed: the exception's type, such as ``"ValueError"``, or ``"exit code 1"``."""
    finished: bool = False
    """Whether the work returned by itself, rather than failing or being stopped."""
    restarts: int = 0
    """How often ``incumbent run --restart`` started a failed command again during this term."""
    restarted_ms: int | None = None
    """When it last did so."""
    restart_error: str | None = None
    """How the command failed before that restart, such as ``"exit code 1"``."""
    pending_reason: str | None = None
    """Holds `reason` in the stored record while the work outlasts its term. Always None in a returned history."""
    idle_after: bool = False
    """Whether a one-off job has finished, so that no further leader is expected."""
    outlasted: bool = False
    """Whether the work continued after the term, and so kept the next leader waiting."""
    released_ms: int | None = None
    """When such work stopped or was forced out, or None if that was not recorded."""
    forced: bool = False
    """Whether an operator removed the leader by force."""

    @property
    def failed(self) -> bool:
        """Whether the term has ended with an error, or for a reason that neither the program nor an operator chose."""
        if self.reason is None:
            return False
        return self.error is not None or not (self.reason in RELEASED or self.reason in EVICTIONS)


class Watched(NamedTuple):
    """The period in which a successor saw a leader's session exist, in milliseconds before its own term."""

    since_ms: int
    until_ms: int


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
    ttl_ms: int | None = None,
    why_gone: Callable[[str | None], str] = lambda _: NOT_KNOWN,
    watched: Mapping[int, Watched] = MappingProxyType({}),
) -> tuple[Record, ...]:
    """Add the start of the term with `token`, and close earlier records that are still open, because those leaders are gone.

    `why_gone` returns the reason for such a record's `process`, and `watched` bounds its end.
    Later leaders may have written first. A record that is older than a full history is left out.
    """
    before: tuple[Record, ...]
    after: tuple[Record, ...]
    if records and records[-1].token < token and records[-1].reason is not None:
        # The usual case: all earlier records are closed.
        before, after = (records, ())
    else:
        before = tuple(
            _closed(record, now_ms, why_gone, watched.get(record.token))
            for record in records
            if record.token < token
        )
        after = records[len(before) :]
    if any(record.token == token for record in after) or (not before and len(records) >= RECORDS_MAX):
        return records
    gap_ms = _gap_ms(before[-1], now_ms) if before else None
    if not after:
        return (*before, Record(token, candidate, now_ms, gap_ms=gap_ms, process=process, ttl_ms=ttl_ms))
    mine = Record(token, candidate, now_ms, after[0].began_ms, NOT_KNOWN, gap_ms)
    return (*before, mine, replace(after[0], gap_ms=None), *after[1:])


def with_end(
    records: tuple[Record, ...],
    token: int,
    reason: str,
    ended_ms: int,
    *,
    error: str | None = None,
    finished: bool = False,
    idle_after: bool = False,
    is_running: bool = False,
    now_ms: int | None = None,
    forced: bool = False,
) -> tuple[Record, ...]:
    """Add the end of the term with `token`, as its leader reports it. This replaces what its successor had inferred.

    If the end is already there, it stays: work can fail, stop or be forced out long after its term. That was at `now_ms`.

    While the work `is_running`, the record stays open. In a paused or drained election, the `evict` of 0.4.0
    would take a member with a closed record for a waiting one, and remove it.
    """
    index = _index_of(records, token)
    if index is None:
        return records
    record, after = records[index], records[index + 1 :]
    if is_running and record.reason is None:
        return (*records[:index], replace(record, ended_ms=ended_ms, pending_reason=reason), *after)
    record = replace(_with_pending_end(record), forced=record.forced or forced)
    if record.outlasted and record.released_ms is None and not is_running:
        record = replace(record, released_ms=now_ms)
    if record.reason not in (None, *WRITTEN_BY_SUCCESSOR):
        return (*records[:index], replace(record, error=record.error or error), *after)
    record = replace(
        record,
        ended_ms=ended_ms,
        reason=reason,
        error=error,
        finished=finished,
        idle_after=idle_after,
        process=None,
        ttl_ms=None,
        ended_after_ms=None,
    )
    if after and after[0].gap_ms is None:
        after = (replace(after[0], gap_ms=_gap_ms(record, after[0].began_ms)), *after[1:])
    return (*records[:index], record, *after)


def with_restart(records: tuple[Record, ...], token: int, error: str, at_ms: int) -> tuple[Record, ...]:
    """Add a failure of the work that did not end the term with `token`."""
    index = _index_of(records, token)
    if index is None or (record := records[index]).reason is not None:
        return records
    if record.restarted_ms is not None and record.restarted_ms >= at_ms:
        return records  # the write was repeated because its response was lost
    record = replace(record, restart_error=error, restarts=record.restarts + 1, restarted_ms=at_ms)
    return (*records[:index], record, *records[index + 1 :])


def as_told(records: tuple[Record, ...], now_ms: int) -> tuple[Record, ...]:
    """Return the records as they are shown: with a range for each time that is not known exactly."""
    told = list[Record]()
    for record in map(_with_pending_end, records):
        gap_ms, gap_max_ms = record.gap_ms, None
        if told:
            before = told[-1] = _ending_by(told[-1], record.began_ms)
            if before.ended_after_ms is not None:
                gap_ms, gap_max_ms = None, record.began_ms - before.ended_after_ms
        told.append(replace(record, process=None, ttl_ms=None, gap_ms=gap_ms, gap_max_ms=gap_max_ms))
    # A successor usually closes its predecessor's record before the predecessor has written why it ended.
    if len(told) > 1 and now_ms - told[-1].began_ms <= SAY_WHY_MS and told[-2].reason == NOT_KNOWN:
        told[-2] = replace(told[-2], reason=None)
    return tuple(told)


def is_open(records: tuple[Record, ...], token: int) -> bool:
    """Return whether the leader with `token` has written its beginning and no end."""
    return any(record.token == token and record.reason is None for record in records)


def _index_of(records: tuple[Record, ...], token: int) -> int | None:
    return next((index for index in reversed(range(len(records))) if records[index].token == token), None)


def _with_pending_end(record: Record) -> Record:
    if record.pending_reason is None:
        return record
    return replace(
        record, reason=record.pending_reason, pending_reason=None, outlasted=True, process=None, ttl_ms=None
    )


def _closed(
    record: Record, by_ms: int, why_gone: Callable[[str | None], str], watched: Watched | None
) -> Record:
    """Close a record that is still open."""
    if (record := _with_pending_end(record)).reason is not None:
        return record
    after_ms = None
    # A session that lasted for more than its TTL while it was watched must have been renewed in that time.
    if watched and record.ttl_ms and (renewed_ago_ms := watched.until_ms + record.ttl_ms) <= watched.since_ms:
        after_ms = max(record.began_ms, by_ms - renewed_ago_ms)
    return replace(
        record,
        ended_ms=by_ms,
        ended_after_ms=after_ms,
        reason=why_gone(record.process),
        process=None,
        ttl_ms=None,
    )


def _ending_by(record: Record, next_began_ms: int) -> Record:
    """Limit a term to the start of the next one, and give it an earliest end unless its leader reported the time."""
    if record.ended_ms is None:
        return record
    # Before 0.4.0, a leader recorded when it reached the engine again, which can be long after its term.
    is_exact = record.reason not in WRITTEN_BY_SUCCESSOR and record.ended_ms <= next_began_ms + CLOCK_SKEW_MS
    ended_ms = min(record.ended_ms, next_began_ms)
    after_ms = None if is_exact else min(record.ended_after_ms or record.began_ms, ended_ms)
    return replace(record, ended_ms=ended_ms, ended_after_ms=after_ms)


def _gap_ms(before: Record, began_ms: int) -> int | None:
    """The difference of two hosts' wall clocks, so it is cut off at 0, and only for people."""
    if before.reason in (None, *WRITTEN_BY_SUCCESSOR) or before.ended_ms is None:
        return None
    return max(0, began_ms - before.ended_ms)
