"""Reads and writes the state of a file's fence: one JSON object. Tokens are text, because JSON numbers may lose digits."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown, Overloaded, StorageCorrupt
from incumbent.fencing.rule import HighestToken, parse_token
from incumbent.system.atomic_file import RenameNotDurable, write_atomically
from incumbent.text import describe_damage

FORMAT: Final = 1
NAMES_MAX: Final = 1000
"""Elections whose fences one file can have."""


@dataclass(frozen=True, slots=True)
class StoredFence:
    """The stored state of one election's fence."""

    seen: HighestToken = field(default_factory=HighestToken)
    refused: int = 0

    def raised(self, token: int, holder: str) -> StoredFence:
        return replace(self, seen=self.seen.raised(token, holder))

    def refused_once(self) -> StoredFence:
        return replace(self, refused=self.refused + 1)


def read_fences(path: Path) -> dict[str, StoredFence]:
    """The fences in the file, by the election's key; empty without a file.

    Raises StorageCorrupt when the file is damaged: then no write is accepted until a person has restored it. EngineUnavailable.
    """
    try:
        text = path.read_bytes()
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise EngineUnavailable(f"{path} cannot be read: {error}") from error
    try:
        kept = json.loads(text)
        if kept["format"] != FORMAT:
            raise ValueError(f"it has format {kept['format']!r}, but this version reads format {FORMAT}")
        return {key: _held(key, fields) for key, fields in kept["fences"].items()}
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        raise StorageCorrupt(
            f"{path} is damaged ({describe_damage(error)}); restore it with a token that is not lower than before"
        ) from error


def _held(key: str, fields: Mapping[str, Any]) -> StoredFence:
    try:
        holder, refused = fields["holder"], fields["refused"]
        if not isinstance(holder, str) or not isinstance(refused, int):
            raise TypeError("`holder` must be a string, and `refused` an integer")
        return StoredFence(HighestToken(parse_token(fields["token"]), holder), refused)
    except (KeyError, TypeError, InvalidInput) as error:
        raise ValueError(f"in the fence {key[:80]!r}: {describe_damage(error)}") from error


def write_fences(path: Path, fences: Mapping[str, StoredFence]) -> None:
    """Replace the file durably.

    Raises Overloaded and EngineUnavailable: the file is unchanged. OutcomeUnknown: the file is replaced, perhaps not durably.
    """
    if len(fences) > NAMES_MAX:
        raise Overloaded(f"{path}: one file can hold the fences of at most {NAMES_MAX} elections")
    kept = {
        key: {"token": str(held.seen.token), "holder": held.seen.holder, "refused": held.refused}
        for key, held in fences.items()
    }
    try:
        write_atomically(path, json.dumps({"format": FORMAT, "fences": kept}, indent=1).encode() + b"\n")
    except RenameNotDurable as error:
        raise OutcomeUnknown(f"{path} was written, but the change may not be durable: {error}") from error
    except OSError as error:
        raise EngineUnavailable(f"{path} cannot be written: {error}") from error
