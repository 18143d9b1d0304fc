"""What one node holds at most."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from incumbent.consensus.api import ReplicaLimits
from incumbent.kv.machine import HISTORY_BYTES_MAX, HISTORY_CHANGES_MAX


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Bounds of one node."""

    requests_max: int = 65_536  # open requests of all kinds
    # of one encoded command: sixteen cells of the smallest limit, with their names
    command_bytes_max: int = 5 * 1024 * 1024
    snapshot_entries: int = 100_000  # after this many applied entries, a snapshot is due
    snapshot_bytes: int = 256 * 1024 * 1024  # after applied commands of this size, a snapshot is due
    history_changes: int = HISTORY_CHANGES_MAX  # changes kept for watches; may differ between nodes
    history_bytes: int = HISTORY_BYTES_MAX  # of the keys and values in these changes
    sessions_max: int = 20_000  # in the state; renewals and releases go on beyond it
    stored_bytes_max: int = 96 * 1024 * 1024  # for cells, and separately for members; see `capacity`
    watches_max: int = 10_000  # of the clients of this node
    # each node takes a digest at every multiple of this index, so the value must be the same on all
    digest_entries: int = 16_384
    replica: ReplicaLimits = ReplicaLimits()


SETTABLE_LIMITS: Final = (
    "sessions_max", "stored_bytes_max", "watches_max", "snapshot_entries", "snapshot_bytes", "log_tail_entries",
    "history_changes", "history_bytes",
)  # fmt: skip
"""Settings of `incumbent serve`, and URL options of an embedded voter."""


def limits_from(settings: Mapping[str, int]) -> Limits:
    """The limits named in `settings`, with defaults for the rest. Other keys are ignored."""
    values = {name: settings[name] for name in SETTABLE_LIMITS if name in settings}
    tail = values.pop("log_tail_entries", ReplicaLimits().compaction_tail)
    return Limits(replica=ReplicaLimits(compaction_tail=tail), **values)
