"""Decides among which workers this one divides its list of keys.

Workers with different lists get different assignments, so each could leave a key to the other. That ends by itself when
both have read the list again. It doesn't if one has an old list permanently, so such a worker is left out. Every key in any
worker's list is then wanted by somebody. Owners only give up keys that they don't want, so few keys move because of this.
"""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from incumbent.leadership.state.control import Control, is_drained
from incumbent.leadership.state.queue import QueueEntry
from incumbent.leadership.state.shares import read_report
from incumbent.recipes.lasting_member import membership_id


class ShareFleet(NamedTuple):
    workers: frozenset[str]  # the names to pass to `assign`
    own: str | None  # this worker's among them
    disagrees: bool  # whether a worker was left out for its list


class SharePeers:
    """Remembers since when each worker has had its list, while that differs from this worker's."""

    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self._differs_s = dict[tuple[str, str], float]()  # by member and digest

    def fleet(
        self, queue: Sequence[QueueEntry], control: Control, *, own_id: str, own_digest: str, now_s: float
    ) -> ShareFleet:
        workers = dict[str, str]()
        namesakes = Counter[str]()
        differs_s = dict[tuple[str, str], float]()
        disagrees = False
        for entry in queue:
            member = membership_id(entry.order, entry.id)
            report = read_report(entry.value)
            if report is None or report.is_stopping or is_drained(entry.candidate, control):
                continue
            if member != own_id and report.digest != own_digest:
                since_s = self._differs_s.get((member, report.digest), now_s)
                differs_s[member, report.digest] = since_s
                if now_s - since_s >= self._patience_s:
                    disagrees = True
                    continue
            # By name, so that a worker with a fixed one gets the same keys after a restart.
            workers[member] = f"{namesakes[entry.candidate]} {entry.candidate}"
            namesakes[entry.candidate] += 1
        self._differs_s = differs_s
        return ShareFleet(frozenset(workers.values()), workers.get(own_id), disagrees)
