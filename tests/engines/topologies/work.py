"""Judges the record of the application's work. It knows nothing about terms, and reads no report of the library.

An overlap needs an excuse. The scenario states those, from what it has done to the servers. All times are those of
`time.monotonic()`, which the processes of a host share.
"""

import math
from dataclasses import dataclass, field
from itertools import pairwise

SURVIVED = 0.6
"""The share of its TTL for which a holder can always be out of touch. A lease counts from the last renewal."""
RESPONSE_S = 1.0
"""A block can begin this long after the server has admitted it."""


@dataclass
class Piece:
    """One block, or one leader's worker."""

    work: str
    process: str
    ttl_s: float
    steps: list[float] = field(default_factory=list)
    """When it was running. The first is its start."""
    has_ended: bool = False
    stop: float | None = None
    """When a leader's stop began."""
    was_lost: bool = False
    """Whether leaving the block raised LeadershipLost."""

    @property
    def start(self):
        return self.steps[0]


def parse(lines):
    """The pieces that have begun, in that order."""
    pieces = {}
    for line in lines:
        at, event, work, process, number, ttl_s = line.split()
        piece = pieces.setdefault((process, number), Piece(work, process, float(ttl_s)))
        if event in ("step", "end"):
            piece.steps.append(float(at))
        elif event == "stop":
            piece.stop = float(at)
        piece.has_ended |= event == "end"
        piece.was_lost |= event == "lost"
    return sorted((each for each in pieces.values() if each.steps), key=lambda each: each.start)


@dataclass(frozen=True)
class LostWrites:
    """Between `since` and `until`, the scenario has discarded what was written after `written_since`."""

    since: float
    until: float
    written_since: float = -math.inf

    def excuses(self, holder, second):
        return self.written_since <= holder.start <= self.until + RESPONSE_S and second.start >= self.since


class Bump(LostWrites):
    """An operator has run `engine bump`, which revokes every place."""


@dataclass(frozen=True)
class CutOff:
    """A primary was running and others could reach it, but this process could not."""

    process: str
    since: float
    until: float

    def excuses(self, holder, second):
        apart_s = min(self.until, second.start) - max(self.since, holder.start)
        return holder.process == self.process != second.process and apart_s >= SURVIVED * holder.ttl_s


@dataclass(frozen=True)
class SlowResponses(CutOff):
    """A lease needs responses within a third of its TTL. Without them, its holder is as good as cut off."""

    delay_s: float

    def excuses(self, holder, second):
        return self.delay_s > holder.ttl_s / 3 and super().excuses(holder, second)


@dataclass(frozen=True)
class Deposed:
    """The process used a former primary that could still commit, so all that it wrote there is lost."""

    process: str
    since: float
    until: float

    def excuses(self, holder, second):
        return holder.process != second.process and any(
            each.process == self.process and self.since <= each.start <= self.until + RESPONSE_S
            for each in (holder, second)
        )


def overlaps(pieces, excuses):
    """Rule 1: two pieces of the same work never run at the same time."""
    running = []
    for second in pieces:
        running = [each for each in running if each.steps[-1] > second.start]
        for holder in running:
            # A busy machine can pause a process, which then reaches no server.
            pauses = (CutOff(holder.process, *gap) for gap in pairwise(holder.steps))
            if holder.work == second.work and not any(e.excuses(holder, second) for e in (*excuses, *pauses)):
                yield (
                    f"{second.work}: {second.process} began at {second.start:.1f} while {holder.process} was "
                    f"working, from {holder.start:.1f} to {holder.steps[-1]:.1f}"
                )
        running.append(second)


def unfinished_stops(pieces, now, bound_s):
    """Rule 1, continued: no excuse covers a worker that is never stopped."""
    for piece in pieces:
        if piece.stop is not None and (piece.steps[-1] if piece.has_ended else now) > piece.stop + bound_s:
            yield f"{piece.work}: the stop that {piece.process} began at {piece.stop:.1f} did not finish"


def times_of(pieces, work, process, since):
    """When the process began this work after `since`. With the process None: when any leader was working."""
    of_work = [each for each in pieces if each.work == work]
    if process is None:
        times = [at for each in of_work for at in each.steps if at < (each.stop or math.inf)]
    else:
        times = [each.start for each in of_work if each.process == process]
    return sorted(at for at in times if at > since)


def stalls(pieces, expected, since, now, bound_s):
    """Rules 2 and 3: after `since`, each expected pair of work and process never waits for longer than the bound."""
    for work, process in expected:
        for begin, end in pairwise([since, *times_of(pieces, work, process, since), now]):
            if end - begin > bound_s:
                yield f"{work}: {process or 'the leader'} made no progress for {bound_s:g} s after {begin:.1f}"


def losses(pieces, locks):
    for piece in pieces:
        if piece.work in locks and piece.was_lost:
            yield f"{piece.work}: {piece.process} lost the lock that it took at {piece.start:.1f}"


def replication_errors(servers):
    """Rule 3: nothing that the library has written stops a replica."""
    try:
        servers.until_replicated()
    except TimeoutError as error:
        yield f"replication has stopped: {error}"
