"""Finds the workers among which a share's keys are divided."""

from collections import Counter
from typing import NamedTuple

from incumbent.leadership.state.control import is_drained
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.state.shares import WorkerReport, read_report
from incumbent.recipes.lasting_member import membership_id


class ShareFleet(NamedTuple):
    workers: dict[str, WorkerReport]  # by the names to pass to `assign`
    own: str | None  # this worker's name, unless it may take no keys now


def fleet_of(state: ElectionState, own_id: str) -> ShareFleet:
    workers = dict[str, WorkerReport]()
    namesakes = Counter[str]()
    own = None
    for entry in state.queue:
        report = read_report(entry.value)
        if report is None or report.is_stopping or is_drained(entry.candidate, state.control):
            continue
        # Not the member's ID, so that a worker with a fixed name gets the same keys after a restart.
        name = f"{namesakes[entry.candidate]} {entry.candidate}"
        namesakes[entry.candidate] += 1
        workers[name] = report
        if membership_id(entry.order, entry.id) == own_id and state.control.paused is None:
            own = name
    return ShareFleet(workers, own)
