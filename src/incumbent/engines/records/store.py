"""The interface that a store implements for `RecordEngine`. Internal, and may change. PURE."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from incumbent.engines.api import Guarantees

VERSION_BYTES: Final = 8
KEY_BYTES_MAX: Final = 255
type KnownRecords = Mapping[bytes, bytes | frozenset[bytes]]
"""By key, when the reader doesn't need a record's content: if it has this version, or contains all of these bytes."""


class VersionedRecord(NamedTuple):
    content: bytes  # empty if the reader already knows it, or has set a lower limit
    version: bytes
    run: bytes | None = None  # of a write: it fails unless the server is still in this run


class StoreResponse(NamedTuple):
    records: Mapping[bytes, VersionedRecord]
    server: str
    """Differs between copies of the data that can diverge, such as a primary and its replica."""
    run: bytes = b""
    """Changes when the server restarts, and rarely otherwise."""
    address: bytes = b""
    """Equal for a server and its replacement. Empty if only an operator may resolve a replacement or a loss of data."""
    server_ms: int = 0
    """The server's wall clock. With 0, sessions allow no marks."""


class RecordStore(Protocol):
    """Records by key. A read includes every write that its server acknowledged before.

    An acknowledged write is durable, and so is everything that could be read before it was sent. Requests may be
    delayed, repeated or cancelled. Methods raise EngineUnavailable if nothing was done, and OutcomeUnknown if a write
    may have been done. `urgent` requests must not wait behind the others.
    """

    @property
    def guarantees(self) -> Guarantees: ...

    @property
    def record_bytes_max(self) -> int: ...

    @property
    def follows_promotions(self) -> bool:
        """Whether a server at another address may take over without an operator raising the incarnation."""
        ...

    async def read(
        self, keys: Sequence[bytes], known: KnownRecords, *, urgent: bool = False
    ) -> StoreResponse:
        """Return the records that exist. Each is read no earlier than those before it."""
        ...

    async def write(
        self,
        server: str,
        key: bytes,
        record: VersionedRecord,
        expected: bytes | None,
        *,
        urgent: bool = False,
    ) -> bool:
        """Write on this server if the record has the `expected` version, or for None, if it is absent.

        A created record gets a new version each time the request is executed. Otherwise late copies of a creation and
        of the next write could bring a deleted record back.

        False can also mean that the request was repeated, and that its first copy succeeded.
        """
        ...

    async def delete(self, server: str, versions: Mapping[bytes, bytes], *, urgent: bool = False) -> int:
        """Delete each record that still has its version on this server, and return how many.

        The comparison and the deletion must be atomic, or a late expiry ends a renewed session and two members lead.
        The conformance suite doesn't check this.
        """
        ...

    async def scan(
        self,
        prefix: bytes,
        after: bytes,
        limit: int,
        bytes_max: int | None = None,
        *,
        containing: bytes = b"",
    ) -> StoreResponse:
        """Return the first records whose keys have the prefix and sort after `after`. No key contains 0xff.

        Contents larger than `bytes_max` are left empty. Records whose contents lack `containing` are skipped.
        """
        ...

    async def check_primary(self) -> bool:
        """Raise EngineUnavailable if the server is known to be a replica. Returns whether it may be one of several primaries."""
        ...

    def is_retired(self, server: str) -> bool:
        """Whether that other primary is known to accept no writes."""
        ...

    def check_address(self, every_s: float) -> None:
        """In the background, and at most this often, leave the current server if its address leads to another."""
        ...

    def reconnect(self) -> None:
        """Stop using the current server, and try the others first."""
        ...

    def disconnect(self) -> None:
        """Close all connections. The next request opens a new one."""
        ...

    async def close(self) -> None: ...
