"""The machine's state on its way to a stored snapshot and back, in parts. PURE."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from incumbent.consensus.api import Snapshot
from incumbent.ids import Index
from incumbent.kv.state import LoadedMachine, load

PIECE_BYTES: Final = 1024 * 1024
"""A stored state is read in parts of this size."""


class PendingSnapshot(NamedTuple):
    """The machine's state after `index`, in parts. Another thread may read them while the machine goes on."""

    index: Index  # type: ignore[assignment]  # a field, not tuple.index()
    chunks: Iterable[bytes]


def load_state(snapshot: Snapshot) -> LoadedMachine | None:
    """Read the machine's state from a stored snapshot, part by part. Any thread may call this."""
    state = snapshot.state
    return load(state[at : at + PIECE_BYTES] for at in range(0, len(state), PIECE_BYTES))
