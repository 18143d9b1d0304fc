"""PURE. The results of operations and hand-overs, with stable codes for programs and the command line."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class ResultCode(StrEnum):
    """The `code` of an `Outcome` or `Handover`. The values are stable, and the API overview explains each one."""

    DONE = "done"
    ALREADY = "already"  # it was so before
    NO_LEADER = "no_leader"
    NO_CANDIDATE = "no_candidate"  # there is no candidate of that name, or none that could lead
    UNABLE = "unable"  # the candidate is drained or not eligible
    FOREIGN = "foreign"  # another library's candidate is in front and cannot be asked to make room
    PAUSED = "paused"  # the election is paused, so no candidate could follow
    NOT_READY = "not_ready"  # the successor did not warm up in time, or other candidates did not make room
    GONE = "gone"  # the successor left the queue
    BUSY = "busy"  # another hand-over is in progress
    TERM_OVER = "term_over"  # the leader's term was over before it could be handed over
    NOT_YET = "not_yet"  # the leader was asked and has not obeyed in time; it still may


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of an operation."""

    code: ResultCode
    candidate: str = ""
    """The candidate concerned. After a handover, this is the new leader."""

    @property
    def ok(self) -> bool:
        """Whether the election is now in the requested state."""
        return self.code in (ResultCode.DONE, ResultCode.ALREADY)


@dataclass(frozen=True, slots=True, kw_only=True)
class Handover:
    """The result of `Election.handover`. Unless it is `ok`, the handover didn't transfer leadership."""

    code: ResultCode
    successor: str = ""
    leaderless_s: float | None = None
    """An upper bound on the time without a leader, in seconds.

    It runs from the end of this term until this process saw the successor start. It is None if there was no
    handover, or the start was not observed.
    """

    @property
    def ok(self) -> bool:
        """Whether leadership was transferred."""
        return self.code is ResultCode.DONE
