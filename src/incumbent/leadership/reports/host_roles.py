"""PURE. Finds out whose work may be running in an election, so that operators know when a host can be switched off."""

import re
from typing import Final

from incumbent.engines.api import Roster
from incumbent.leadership.reports.shares import share_status
from incumbent.leadership.reports.summary import LOCKS, ElectionKind, is_semaphore_queue
from incumbent.leadership.state.control import NOTHING_SAID
from incumbent.leadership.state.names import host_of
from incumbent.leadership.state.queue import possible_holder, queue_of

DRAINED_WITH_HOST: Final = (ElectionKind.ELECTION, ElectionKind.SCHEDULE, ElectionKind.SHARE)
"""The drain of a whole host covers these. Locks come and go, and a data system may need the host's copy."""


def working_candidates(name: str, kind: ElectionKind, roster: Roster) -> list[str]:
    """Return those that may lead, hold a lock or own keys, even after their term. Each node of a data system counts."""
    if kind is ElectionKind.SHARE:
        return [one.name for one in share_status(name, roster, NOTHING_SAID).workers if one.may_work]
    queue = queue_of(roster)
    if has_running_jobs(name):
        return [one.candidate for one in queue]
    if kind is ElectionKind.MEMBERSHIP or is_semaphore_queue(name):
        return []
    if kind in (*DRAINED_WITH_HOST, *LOCKS):
        holder = possible_holder(queue)
        return [] if holder is None else [holder.candidate]
    return [one.candidate for one in queue]


def has_running_jobs(name: str) -> bool:
    """Return whether each member is a former leader whose jobs still run: see `contrib.running_jobs`."""
    return name.startswith("semaphore/") and name.endswith("/running-jobs")


def may_run_on(candidate: str, host: str) -> bool:
    """Return whether a name that a program has set, such as ``web-1-worker``, contains the host's as whole words."""
    is_own_name = host_of(candidate) == candidate != host
    return is_own_name and bool(
        re.search(rf"(?<![^\W_]){re.escape(host)}(?![^\W_])", candidate, re.IGNORECASE)
    )
