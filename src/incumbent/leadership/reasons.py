"""PURE. The states of a candidate, and the reasons for which a term ends."""

from enum import StrEnum
from typing import Final

from incumbent._public import public


@public("incumbent")
class State(StrEnum):
    """The state of a candidate, as returned by `Term.state`."""

    OUT = "out"
    """Not in the queue."""
    WAITING = "waiting"
    """In the queue, but not known to be first."""
    HELD = "held"
    """Leading, and renewing on time."""
    JEOPARDY = "jeopardy"
    """Still leading, but a renewal is overdue and the deadline is near."""
    LOST = "lost"
    """No longer leading, but still in the queue while the work stops."""


@public("incumbent")
class Reason(StrEnum):
    """Why a term ended. The values are stable."""

    RESIGNED = "resigned"  #: The program or an operator asked the leader to resign.
    BODY_ENDED = "body_ended"  #: The block returned or raised. The history's `error` says which.
    CLOSED = "closed"  #: The client or cluster object was closed.
    HANDED_OVER = "handed_over"  #: Leadership was handed over, or an operator chose another candidate.
    PREEMPTED = "preempted"  #: A candidate with a higher priority was waiting.
    DRAINED = "drained"  #: An operator drained this candidate.
    EXPIRED = "expired"  #: The process was paused, suspended or starved of CPU until after the deadline.
    RENEW_TIMEOUT = "renew_timeout"  #: No renewal was confirmed in time.
    LOOP_STALL = "loop_stall"  #: A blocked event loop could not renew the lease or begin the work.
    SESSION_GONE = "session_gone"  #: The engine ended the session.
    EVICTED = "evicted"  #: An operator removed this candidate, or its session ended.
    MAINTENANCE = "maintenance"  #: An operator removed this candidate to work on its host.
    FAULTY = "faulty"  #: An operator removed this candidate because its work went wrong.
    SUPERSEDED = "superseded"  #: The engine reports that another member is first.
    ENGINE_RESET = "engine_reset"  #: The engine was restored or replaced, or it lost data.
    REFUSED = "refused"  #: The engine's responses no longer confirm the leadership.
    UNHEALTHY = "unhealthy"  #: `healthy` failed or timed out.
    STUCK = "stuck"  #: No progress was reported, or a lock was held beyond `max_hold`.
    BODY_DIED = "body_died"  #: The program dropped the block without leaving it.
    FORKED = "forked"  #: This is a forked child process, and its parent leads.
    RENEWER_DIED = "renewer_died"  #: A bug in incumbent stopped the renewals.


YIELDED: Final = frozenset({Reason.HANDED_OVER, Reason.PREEMPTED, Reason.DRAINED})
"""The reasons by which a leader made room for another candidate."""
RELEASED: Final = frozenset({Reason.RESIGNED, Reason.BODY_ENDED, Reason.CLOSED}) | YIELDED
"""The reasons for which a leader stopped of its own will. All others are losses."""


EVICTIONS: Final = (Reason.EVICTED, Reason.MAINTENANCE, Reason.FAULTY)
"""The reasons that an operator can give for removing a candidate."""
