"""PURE. What a candidate says of itself, and how it is encoded into the member's value.

A member's value is one of

    name                                 a candidate that says no more; other languages' libraries write this
    name NUL value                       with bytes of its own for observers
    name NUL MARK size info value        with a CandidateInfo: size is two bytes, info is JSON
    name NUL TEXT_MARK size info value   the same as text: size is four hexadecimal digits

A value of the caller's that begins like an info gets an empty info in front, so that it is never taken for one.

Both marks are read. MARK is not UTF-8, so kazoo's `contenders()` fails on it. But releases that know only MARK take TEXT_MARK for
the caller's bytes: their observers would get wrong values, and their candidates would yield to ones that are not eligible. So
TEXT_MARK is only written where neither matters: for a member without a value, whose info has only `gives_up`, `was_skipped`, `since_ms` and its end.

Releases before the one in parentheses ignore these fields of the info: `gives_up`, `since_ms`, `ended` and `ended_ms` (0.4.0),
and `was_skipped` (0.6.0).
"""

from typing import Final

import msgspec

from incumbent.engines.api import MEMBER_VALUE_BYTES_MAX, Entry
from incumbent.errors import InvalidInput

SEPARATOR: Final = b"\0"
MARK: Final = b"\xffincumbent\x01"
SIZE_BYTES: Final = 2
TEXT_MARK: Final = b"\x01incumbent\x02"
TEXT_SIZE_DIGITS: Final = 4
STANDING_BYTES_MAX: Final = 4096
"""Size of an encoded CandidateInfo. The rest of the member's value is the caller's."""
PRIORITY_MAX: Final = 1_000_000
"""Priorities are whole numbers from minus this to this."""


class CandidateInfo(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a candidate says of itself."""

    priority: int = 0
    eligible: bool = True  # False: it waits in the queue and does not lead for now
    tags: dict[str, str] = {}
    ready: str = ""  # the id of the hand-over for which it is warm
    failed: str = ""  # the id of the hand-over for which its warm-up failed
    waits: bool = False  # it is first and does not lead, because the election is paused or it is drained
    gives_up: bool = False  # it may leave instead of waiting; see `giving_up`
    was_skipped: bool = False  # it has lost its place once, so it is not skipped again; see `core.absence`
    since_ms: int | None = None  # when it acquired a lock that has no history, by its wall clock
    ended: str | None = None  # why its term is over; it stays first until its work has stopped
    ended_ms: int | None = None


UNSAID: Final = CandidateInfo()
_encoder: Final = msgspec.json.Encoder()
_decoder: Final[msgspec.json.Decoder[CandidateInfo]] = msgspec.json.Decoder(CandidateInfo)


def member_value(candidate: str, value: bytes, info: CandidateInfo = UNSAID) -> bytes:
    """Encode a member's value. Raises InvalidInput if it is too large."""
    said = b"" if info == UNSAID and not value.startswith((MARK, TEXT_MARK)) else _said(info, value)
    room = MEMBER_VALUE_BYTES_MAX - len(candidate.encode()) - len(SEPARATOR) - len(said)
    if len(value) > room:
        raise InvalidInput(
            "value",
            f"has {len(value)} bytes",
            f"use at most {room}, which is what this candidate's name leaves",
        )
    return candidate.encode() + (SEPARATOR + said + value if said or value else b"")


def read_member(entry: Entry) -> tuple[str, CandidateInfo | None, bytes]:
    """Return a member's name, its info (None: another library's candidate, which has none), and its own bytes."""
    name, _, rest = entry.value.partition(SEPARATOR)
    candidate = name.decode(errors="replace")
    if not entry.ours:
        return candidate, None, rest
    said = _parts(rest)
    if said is None:
        return candidate, UNSAID, rest
    encoded, value = said
    try:
        return candidate, _decoder.decode(encoded), value
    except msgspec.DecodeError:
        # Written by a newer release, or damaged. This candidate may lead, but has no priority.
        return candidate, UNSAID, value


def _parts(rest: bytes) -> tuple[bytes, bytes] | None:
    """Return the encoded info and the caller's bytes behind it, or None if there is no info."""
    if rest.startswith(MARK):
        begin = len(MARK) + SIZE_BYTES
        size = int.from_bytes(rest[len(MARK) : begin], "big")
    elif rest.startswith(TEXT_MARK):
        begin = len(TEXT_MARK) + TEXT_SIZE_DIGITS
        try:
            size = int(rest[len(TEXT_MARK) : begin], 16)
        except ValueError:
            size = 0
    else:
        return None
    return rest[begin : begin + size], rest[begin + size :]


def candidate_of(entry: Entry) -> str:
    """Return a member's name."""
    return entry.value.partition(SEPARATOR)[0].decode(errors="replace")


def _said(info: CandidateInfo, value: bytes) -> bytes:
    encoded = _encoder.encode(info)
    if len(encoded) > STANDING_BYTES_MAX:
        raise InvalidInput(
            "tags",
            f"need {len(encoded)} bytes",
            f"use fewer or shorter tags, up to {STANDING_BYTES_MAX} bytes",
        )
    rest = msgspec.structs.replace(
        info, gives_up=False, was_skipped=False, since_ms=None, ended=None, ended_ms=None
    )
    if not value and rest == UNSAID:
        return b"%s%0*x%s" % (TEXT_MARK, TEXT_SIZE_DIGITS, len(encoded), encoded)
    return MARK + len(encoded).to_bytes(SIZE_BYTES, "big") + encoded
