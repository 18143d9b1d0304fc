"""Checks for the arguments of engine calls. Each returns its argument, or raises InvalidInput with the field and the fix. PURE."""

import math
from collections.abc import Sequence
from typing import Final

from incumbent.engines.api import (
    MEMBER_VALUE_BYTES_MAX,
    NAME_BYTES_MAX,
    REF_BYTES_MAX,
    TTL_MAX_S,
    TTL_MIN_S,
    CellWrite,
)
from incumbent.errors import InvalidInput, Overloaded


class NeverUsed(InvalidInput):
    """There is nothing to look at: no program has held elections there, or the URL is misspelt."""

    def __init__(self, place: str) -> None:
        super().__init__(
            "url", f"no program has used {place} for elections yet", "use the same URL as the candidates"
        )


class LimitExceeded(Overloaded):
    """The request would exceed a fixed limit that protects the server. Nothing was done, and waiting alone won't help."""


REQUEST_ID_BYTES_MAX: Final = 128
CELL_WRITES_MAX: Final = 16
"""How many cells one atomic step can write."""


def check_ttl(ttl: float) -> float:
    """Seconds. A TTL that cannot be granted exactly is rejected."""
    return _check_seconds("ttl", ttl, TTL_MIN_S, TTL_MAX_S)


def check_release_delay(release_delay: float) -> float:
    return _check_seconds("release_delay", release_delay, 0.0, TTL_MAX_S)


def check_name(field: str, name: str) -> str:
    """The name of a group or a cell: any text without NUL, within the size limit."""
    if not isinstance(name, str):
        raise InvalidInput(field, f"{name!r} is not a string", "pass a str")
    try:
        size = len(name.encode())
    except UnicodeEncodeError as error:
        raise InvalidInput(field, "cannot be encoded as UTF-8", "remove the lone surrogates") from error
    if not 1 <= size <= NAME_BYTES_MAX:
        raise InvalidInput(field, f"has {size} bytes", f"use 1 to {NAME_BYTES_MAX} bytes of UTF-8")
    if "\0" in name:
        raise InvalidInput(field, f"{name[:40]!r} contains a NUL character", "remove it")
    return name


def prefixed_name(prefix: str, name: object, suffix: str = "") -> str:
    """Return the full name of a recipe's group or cell. If that is too long, the error counts only the user's `name`."""
    size = len(f"{name}".encode(errors="replace"))
    most = NAME_BYTES_MAX - len(prefix + suffix)
    if size > most:
        raise InvalidInput("name", f"has {size} bytes", f"use at most {most} bytes of UTF-8")
    return f"{prefix}{name}{suffix}"


def check_cell_name(cell: str | None) -> str | None:
    """The name of the cell that a claim brings, or None."""
    return cell if cell is None else check_name("cell", cell)


def check_request_id(request_id: str) -> str:
    if not 1 <= len(request_id.encode(errors="replace")) <= REQUEST_ID_BYTES_MAX:
        raise InvalidInput(
            "request_id",
            f"has {len(request_id)} characters",
            f"pass at least 128 random bits, as a string of at most {REQUEST_ID_BYTES_MAX} bytes",
        )
    return request_id


def check_ref(ref: bytes) -> bytes:
    if not 1 <= len(ref) <= REF_BYTES_MAX:
        raise InvalidInput("ref", f"has {len(ref)} bytes", "pass a Session.ref unchanged")
    return ref


def check_value(value: bytes | str) -> bytes:
    """A value for observers, as bytes."""
    if isinstance(value, str):
        return value.encode(errors="surrogateescape")
    if not isinstance(value, (bytes, bytearray, memoryview)):
        raise InvalidInput("value", f"has the type {type(value).__name__}", "pass bytes or a str")
    return bytes(value)


def check_member_value(value: bytes) -> bytes:
    if len(value) > MEMBER_VALUE_BYTES_MAX:
        raise InvalidInput("value", f"has {len(value)} bytes", f"use at most {MEMBER_VALUE_BYTES_MAX} bytes")
    return value


def check_cell_writes(writes: Sequence[CellWrite], cell_bytes_max: int) -> Sequence[CellWrite]:
    if len(writes) > CELL_WRITES_MAX:
        raise InvalidInput(
            "writes", f"include {len(writes)} cells", f"write at most {CELL_WRITES_MAX} cells in one call"
        )
    names = set[str]()
    for write in writes:
        check_name("name", write.name)
        if write.name in names:
            raise InvalidInput("writes", f"{write.name[:40]!r} appears twice", "write each cell once")
        names.add(write.name)
        if write.value is not None and len(write.value) > cell_bytes_max:
            raise InvalidInput(
                "value", f"has {len(write.value)} bytes", f"use at most {cell_bytes_max} bytes"
            )
        if write.expected_version is not None and write.expected_version < 0:
            raise InvalidInput("expected_version", "is negative", "pass a version that was read, or None")
    return writes


def _check_seconds(field: str, seconds: float, least: float, most: float) -> float:
    # NaN compares false with everything, so the range check alone lets it pass.
    if math.isnan(seconds) or not least <= seconds <= most:
        raise InvalidInput(
            field, f"{seconds!r} is not supported by this engine", f"use {least} to {most} seconds"
        )
    return float(seconds)
