"""A digest of the machine's whole state, whose cost depends only on what changed. PURE.

Each item of the state (a key, a lease, a kept answer) has a hash. The digest covers the sum of all hashes modulo 2**128. When
an item changes, its old hash is subtracted and its new one added, in any order.

The history for watches does not count, because its length differs between nodes. The sum finds bugs, bad memory and bad
disks. It does not resist an attacker who constructs collisions, and it misses damage in memory to an item that no command changes.
"""

import hashlib
from collections.abc import Callable
from typing import Final

import msgspec

from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import KeyValue, Result

FORMAT: Final = 1
"""Part of each digest, so that two versions with different rules never seem to agree."""
DIGEST_BYTES: Final = 16
TOUCHED_MAX: Final = 4_096
TOUCHED_BYTES_MAX: Final = 1024 * 1024
"""When this many items, or bytes of them, have changed, they are hashed at once. A leader that hashed more at a time could not
send heartbeats meanwhile."""
_MODULUS: Final = 1 << (8 * DIGEST_BYTES)
_encoder: Final = msgspec.msgpack.Encoder()

Item = bytes | LeaseId | tuple[LeaseId, int]
"""A key; a lease; or an answer, as its lease and sequence number."""


def lease_content(lease: LeaseId, ttl_ns: int, left_ns: int, settled: int) -> tuple[int, ...]:
    return lease, ttl_ns, left_ns, settled


def answer_content(lease: LeaseId, sequence: int, answer: Result) -> tuple[int, int, Result]:
    return lease, sequence, answer


def hash_of(content: KeyValue | tuple[object, ...]) -> int:
    """The hash of an item: of its fields as MessagePack, which encodes equal values equally."""
    return int.from_bytes(hashlib.blake2b(_encoder.encode(content), digest_size=DIGEST_BYTES).digest(), "big")


class StateDigest:
    """The sum of all hashes, and the items that changed since it was computed."""

    def __init__(self, content: Callable[[Item], KeyValue | tuple[object, ...] | None]) -> None:
        """`content` returns the present value of an item, None if it does not exist."""
        self.touched: set[Item] = set()
        self._content = content
        self._hashes: dict[Item, int] = {}  # of all items in the sum
        self._sum = 0
        self._bytes = 0

    def touch(self, item: Item, size: int = 0) -> None:
        """This item may have changed. `size`: about how many bytes will be hashed."""
        self.touched.add(item)
        self._bytes += size
        if len(self.touched) > TOUCHED_MAX or self._bytes > TOUCHED_BYTES_MAX:
            self._fold()

    def begin(self, hashes: dict[Item, int]) -> None:
        """Begin with another state, given by the hashes of all its items."""
        self.touched.clear()
        self._bytes = 0
        self._hashes = hashes
        self._sum = sum(hashes.values()) % _MODULUS

    def value(self, revision: Revision, level: int) -> bytes:
        """The digest of the present state."""
        self._fold()
        parts = _encoder.encode((FORMAT, revision, level, self._sum.to_bytes(DIGEST_BYTES, "big")))
        return hashlib.blake2b(parts, digest_size=DIGEST_BYTES).digest()

    def _fold(self) -> None:
        for item in self.touched:
            self._sum -= self._hashes.pop(item, 0)
            content = self._content(item)
            if content is not None:
                self._hashes[item] = new = hash_of(content)
                self._sum += new
        self._sum %= _MODULUS
        self.touched.clear()
        self._bytes = 0
