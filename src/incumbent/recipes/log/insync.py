"""Which replicas have every committed record: what the engine's cell says. PURE.

The cell is written by compare-and-set, and only while its writer leads the election. So two leaders never change one set.
"""

from collections.abc import Collection, Mapping
from typing import Final, Self

import msgspec

from incumbent.errors import InvalidInput

FORMAT: Final = 1
REPLICAS_MAX: Final = 16
"""One leader sends every record to each of the others."""


type ProcessId = str
"""Drawn when a replica's process starts. Its journal keeps those of the processes before."""


class InSyncSet(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The leader of a replicated log, and the replicas that have every committed record."""

    format: int = FORMAT
    history: int = 1
    """Increases only when a replica is forced to lead, so acknowledged records may have been lost."""
    epoch: int = 0
    """The leader's fencing token."""
    leader: str = ""
    """The leader's name, or an empty string if there is none."""
    address: str = ""
    """Where the leader listens, as ``host:port``."""
    minimum: int = 1
    """The number of in-sync replicas needed to commit a record."""
    in_sync: dict[str, ProcessId] = {}
    """Maps the name of each in-sync replica to the ID of its process or disk."""
    eligible: dict[str, ProcessId] = {}
    """Replicas that left the set while fewer than `minimum` remained.

    Nothing has been committed since, so they have every committed record and can lead. They become ordinary
    followers when the set is large enough again.
    """

    def without(self, name: str) -> Self:
        """The replica called `name` does not count any more."""
        if name not in self.in_sync:
            return self
        left = _less(self.in_sync, name)
        eligible = self.eligible
        if len(left) < self.minimum:
            eligible = {**eligible, name: self.in_sync[name]}
        return msgspec.structs.replace(self, in_sync=left, eligible=eligible)

    def having(self, name: str, process: ProcessId) -> Self:
        """The replica has every committed record, and counts from now on."""
        in_sync = {**self.in_sync, name: process}
        eligible = _less(self.eligible, name) if len(in_sync) < self.minimum else {}
        return msgspec.structs.replace(self, in_sync=in_sync, eligible=eligible)

    def led_by(self, name: str, process: ProcessId, *, epoch: int, address: str) -> Self:
        """A new leader takes over. The former one leaves the set; the others stay in it."""
        before = self.without(self.leader) if self.leader != name else self
        return msgspec.structs.replace(
            before.having(name, process), leader=name, epoch=epoch, address=address
        )

    def may_lead(self, name: str, processes: Collection[ProcessId]) -> bool:
        """Whether the replica whose journal names these `processes` has every committed record.

        The journal of an empty disk, or of a copy that is older than the registered process, does not name that process.

        Before `minimum` replicas were in sync for the first time nothing was acknowledged, so there is nothing to lack. Example: the
        first replica ever dies before the second one has joined. From then on both sets together never have fewer than `minimum`.
        """
        if self.epoch and self.history == 1 and len(self.in_sync | self.eligible) < self.minimum:
            return True
        return (self.in_sync.get(name) or self.eligible.get(name)) in processes


def _less(processes: Mapping[str, ProcessId], name: str) -> dict[str, ProcessId]:
    return {other: process for other, process in processes.items() if other != name}


def encode_set(value: InSyncSet) -> bytes:
    return msgspec.json.encode(value)


def decode_set[S: InSyncSet](value: bytes, kind: type[S] = InSyncSet) -> S:  # type: ignore[assignment]
    """Raises InvalidInput when the cell holds something else, or comes from a later release."""
    try:
        found = msgspec.json.decode(value, type=kind)
    except msgspec.MsgspecError as error:
        raise InvalidInput(
            "name", f"the data stored under this name is not an in-sync set ({error})", "use another name"
        ) from error
    if found.format != FORMAT:
        raise InvalidInput(
            "name",
            f"the stored in-sync set has the unknown format {found.format}",
            "use the release that wrote it",
        )
    return found
