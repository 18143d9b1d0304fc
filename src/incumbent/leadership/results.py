"""PURE. The results of operations and hand-overs, with stable codes for programs and the command line."""

from dataclasses import dataclass
from enum import StrEnum

from incumbent._public import public


@public("incumbent")
class ResultCode(StrEnum):
    """The `code` of an `Outcome` or `Handover`. The values are stable."""

    DONE = "done"  #: The change was made.
    ALREADY = "already"  #: The election was already in the requested state.
    NO_LEADER = "no_leader"  #: There is no leader.
    NO_CANDIDATE = "no_candidate"  #: No candidate has that name, or none can lead.
    UNABLE = "unable"  #: The candidate is drained or not eligible.
    FOREIGN = "foreign"  #: Another library's candidate is in front, and can't be asked to yield.
    PAUSED = "paused"  #: The election is paused. An `anoint` takes effect when it is resumed.
    NOT_READY = "not_ready"  #: The successor didn't warm up in time, or other candidates didn't yield.
    GONE = "gone"  #: The successor left the queue, and wasn't seen to lead.
    BUSY = "busy"  #: Another handover is in progress.
    TERM_OVER = "term_over"  #: The leader's term ended before it could be handed over.
    NOT_YET = "not_yet"  #: The change was not confirmed in time, but may still happen.


@public("incumbent")
@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of an operation."""

    code: ResultCode
    candidate: str = ""
    """The candidate concerned. After a successful handover, this is the new leader."""

    @property
    def ok(self) -> bool:
        """Whether the election is now in the requested state."""
        return self.code in (ResultCode.DONE, ResultCode.ALREADY)


@public("incumbent")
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
        """Whether this term has ended in favour of a ready successor. `leaderless_s` shows whether that one began."""
        return self.code is ResultCode.DONE
