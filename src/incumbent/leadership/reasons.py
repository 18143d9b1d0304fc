"""PURE. The states of a candidate, and the reasons for which a term ends."""

from __future__ import annotations

from enum import StrEnum
from typing import Final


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


class Reason(StrEnum):
    """Why a term ended. The values are stable, and the API overview explains each one."""

    RESIGNED = "resigned"  # the program or an operator asked the leader to stop
    BODY_ENDED = "body_ended"  # the leader's work returned, or raised
    CLOSED = "closed"  # the cluster object was closed
    HANDED_OVER = "handed_over"  # leadership was handed over to a named successor
    PREEMPTED = "preempted"  # a candidate with a higher priority took over
    DRAINED = "drained"  # an operator drained this candidate
    EXPIRED = "expired"  # this process did not run until the deadline had passed
    RENEW_TIMEOUT = "renew_timeout"  # renewals were sent, and the engine confirmed none in time
    LOOP_STALL = "loop_stall"  # the event loop was blocked, so no renewal could be sent or received
    SESSION_GONE = "session_gone"  # the engine says that the session is over
    EVICTED = "evicted"  # the member is gone from the queue: an operator removed it, or its session ended
    MAINTENANCE = "maintenance"  # an operator removed this candidate, to work on its host
    FAULTY = "faulty"  # an operator removed this candidate, because its work went wrong
    SUPERSEDED = "superseded"  # the engine says that another member is first
    ENGINE_RESET = "engine_reset"  # the engine was restored or replaced
    REFUSED = "refused"  # the engine does not confirm the leadership any more, or its answers cannot be read
    UNHEALTHY = "unhealthy"  # the program's `healthy` function failed or did not answer in time
    STUCK = "stuck"  # the body did not call `Term.beat()` in time, or held a lock beyond `max_hold`
    BODY_DIED = "body_died"  # the program dropped the block without leaving it
    FORKED = "forked"  # this is a forked child process; the parent leads
    RENEWER_DIED = "renewer_died"  # a bug in incumbent ended the renewals


YIELDED: Final = frozenset({Reason.HANDED_OVER, Reason.PREEMPTED, Reason.DRAINED})
"""The reasons by which a leader made room for another candidate."""
RELEASED: Final = frozenset({Reason.RESIGNED, Reason.BODY_ENDED, Reason.CLOSED}) | YIELDED
"""The reasons for which a leader stopped of its own will. All others are losses."""


EVICTIONS: Final = (Reason.EVICTED, Reason.MAINTENANCE, Reason.FAULTY)
"""The reasons that an operator can give for removing a candidate."""
