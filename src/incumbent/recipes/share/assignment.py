"""PURE. Decides which worker should own each key: rendezvous hashing with a bounded load.

Workers of different releases must get the same result, so the hashes and the limit must never change.
"""

from collections.abc import Collection
from hashlib import blake2b
from typing import Final

LOAD_PERCENT_MAX: Final = 115
"""Of the fair part. A tighter limit would move more keys whenever a worker joins or leaves."""
_MASK: Final = 2**64 - 1


def assign(keys: Collection[str], workers: Collection[str]) -> dict[str, set[str]]:
    """Return each worker's keys. Each key goes to the worker that it prefers among those that have room."""
    assigned = {worker: set[str]() for worker in workers}
    if not workers:
        return assigned
    load_max = -(-LOAD_PERCENT_MAX * len(keys) // (100 * len(assigned)))
    with_room = {worker: _hash(worker) for worker in assigned}
    for key_hash, key in sorted((_hash(key), key) for key in keys):
        worker = _preferred(key_hash, with_room)
        assigned[worker].add(key)
        if len(assigned[worker]) == load_max:
            del with_room[worker]
    return assigned


def digest(keys: Collection[str]) -> str:
    """Return a short text that is equal for equal sets of keys."""
    return blake2b("\0".join(sorted(keys)).encode(), digest_size=8).hexdigest()


def _preferred(key_hash: int, worker_hashes: dict[str, int]) -> str:
    return min((_mix(key_hash ^ each), worker) for worker, each in worker_hashes.items())[1]


def _hash(text: str) -> int:
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest())


def _mix(bits: int) -> int:
    """Spread every bit over the result. This is several times faster than hashing each pair."""
    bits = (bits * 0x9E3779B97F4A7C15) & _MASK
    return ((bits ^ (bits >> 32)) * 0xD6E8FEB86659FD93) & _MASK
