"""Remember when this process saw each Lease change, by its own clock (P15, P17).

A Lease counts as silent from the moment at which this process first saw its present state. Before a silent session is ended, an
update compares the Lease's version. So a renewal that this process has not seen yet still wins.
"""

from __future__ import annotations

from typing import Final

from incumbent.engines.kubernetes.leases import (
    KIND,
    NS,
    Lease,
    duration_ns,
    is_ending,
    is_free_election,
    labels,
    name_of,
    recently_renewed,
    uid_of,
)
from incumbent.ports import Clock
from incumbent.system.recent import Recent

OBSERVED_MAX: Final = 100_000
"""Leases that are remembered. Beyond that the one that changed longest ago is forgotten, and its time starts again."""
OUTAGES_MAX: Final = 3
"""How often the time of an unchanged Lease starts again. A client can't tell an outage from its own bad connection."""

_Record = tuple[object, ...]


class Observed:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # The state, since when it has lasted, whether it was seen changing, and how many outages it has lasted through.
        self._seen = Recent[str, tuple[_Record, int, bool, int]](OBSERVED_MAX)

    def saw(self, lease: Lease) -> None:
        """To be called with each Lease that arrives, at once."""
        name, record = name_of(lease), _record(lease)
        if is_free_election(lease) or labels(lease).get(KIND) == "member":  # these never expire
            self.forget(name)
            return
        known = self._seen.get(name)
        if known is not None and known[0] == record:
            return
        self._seen[name] = (record, self._clock.now_ns(), known is not None, 0)

    def start_again(self) -> None:
        """Call after an outage, during which nobody could renew."""
        for name, (record, _, _, outages) in tuple(self._seen.items()):
            if outages < OUTAGES_MAX:
                self._seen[name] = (record, self._clock.now_ns(), False, outages + 1)

    def forget_all(self) -> None:
        self._seen.clear()

    def forget(self, name: str) -> None:
        self._seen.pop(name, None)

    def left_ns(self, lease: Lease) -> int:
        """How much of the holder's duration is left. 0 or less: it was silent for all of it."""
        self.saw(lease)
        _, seen_ns, _, _ = self._seen[name_of(lease)]
        return seen_ns + duration_ns(lease) - self._clock.now_ns()

    def expires_in(self, lease: Lease) -> float | None:
        """See `Entry.expires_in`."""
        left_ns = self.left_ns(lease)
        _, _, changed, _ = self._seen[name_of(lease)]
        return None if changed or recently_renewed(lease) else max(0, left_ns) / NS

    def is_over(self, session: Lease) -> bool:
        return is_ending(session) or self.left_ns(session) <= 0


def _record(lease: Lease) -> _Record:
    spec = lease.get("spec") or {}
    fields = ("holderIdentity", "leaseDurationSeconds", "acquireTime", "renewTime", "leaseTransitions")
    return (uid_of(lease), *(spec.get(field) for field in fields))
