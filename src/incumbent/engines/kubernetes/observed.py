"""Applies `engines.expiry` to Leases."""

from typing import Final

from incumbent.engines.expiry import Sighting, Sightings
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

OBSERVED_MAX: Final = 100_000
"""Leases that are remembered. Beyond that the one that changed longest ago is forgotten, and its time starts again."""

_Record = tuple[object, ...]


class Observed:
    def __init__(self, clock: Clock) -> None:
        self.now_ns = clock.now_ns
        self.sightings = Sightings[str, _Record, None](OBSERVED_MAX)
        self.forget, self.forget_all = self.sightings.forget, self.sightings.clear

    def saw(self, lease: Lease) -> None:
        """Call this immediately for each Lease that arrives."""
        if is_free_election(lease) or labels(lease).get(KIND) == "member":  # these never expire
            self.forget(name_of(lease))
        else:
            self._see(lease)

    def left_ns(self, lease: Lease) -> int:
        """How much of the holder's duration is left. It has expired at 0."""
        return self._see(lease).ends_ns - self.now_ns()

    def expires_in(self, lease: Lease) -> float | None:
        """See `Entry.expires_in`."""
        is_alive = self._see(lease).was_renewed or recently_renewed(lease)
        return None if is_alive else max(0, self.left_ns(lease)) / NS

    def is_over(self, session: Lease) -> bool:
        return is_ending(session) or self.left_ns(session) <= 0

    def _see(self, lease: Lease) -> Sighting[_Record, None]:
        return self.sightings.see(name_of(lease), state_of(lease), None, duration_ns(lease), self.now_ns())


def state_of(lease: Lease) -> _Record:
    spec = lease.get("spec") or {}
    fields = ("holderIdentity", "leaseDurationSeconds", "acquireTime", "renewTime", "leaseTransitions")
    return (uid_of(lease), *(spec.get(field) for field in fields))
