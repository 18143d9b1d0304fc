"""References to local sessions: directory, database and session."""

from dataclasses import dataclass
from pathlib import PurePath
from typing import Final

from incumbent.engines.reference import body, not_a_reference, prefix

SCHEME: Final = "local"
_ID_BYTES: Final = 16


@dataclass(frozen=True, slots=True)
class LocalReference:
    uuid: bytes  # of the database
    secret: bytes
    directory: str

    def to_bytes(self) -> bytes:
        return prefix(SCHEME) + self.uuid + self.secret + self.directory.encode(errors="surrogateescape")

    @classmethod
    def from_bytes(cls, ref: bytes) -> LocalReference:
        """Raises InvalidInput(field="ref")."""
        found = body(ref, SCHEME)
        directory = found[2 * _ID_BYTES :].decode(errors="surrogateescape")
        if not PurePath(directory).is_absolute():
            raise not_a_reference(SCHEME)
        return cls(found[:_ID_BYTES], found[_ID_BYTES : 2 * _ID_BYTES], directory)

    def __repr__(self) -> str:
        return f"Reference(directory={self.directory!r})"
