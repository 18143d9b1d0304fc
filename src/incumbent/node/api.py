"""The requests that a voter takes, and how each one ends. PURE.

Each request ends exactly once. RequestDone: it was done. RequestRefused: it was certainly not applied, so it is safe to send
it again. RequestUnknown: it may have been applied or not.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from incumbent.consensus.api import CommittedEntry, DurableRecord, Envelope, Leadership, Note, Status
from incumbent.ids import Index, NodeId, RequestId, Revision
from incumbent.kv.api import Change, ReportDigest, Result
from incumbent.node.digests import Digested


class RefusedReason(StrEnum):
    NOT_LEADER = "not_leader"  # send it to `leader`, if that is known
    # `requests_max` requests are open here, or too many entries are not committed yet
    OVERLOADED = "overloaded"
    TRANSFERRING = "transferring"  # the leader is handing leadership over: ask again, or ask the next leader
    LEASE_EXPIRING = "lease_expiring"  # the log has the lease's expiry, which is not applied yet: ask again
    NOT_ALLOWED = "not_allowed"  # no access rule admits this client: asking again does not help
    DIVERGED = "diverged"  # no majority of the nodes has the same state, so nothing is acknowledged any more
    LEVEL = "level"  # a member may be too old to read this command: ask again when all are upgraded
    TOO_LARGE = "too_large"  # the command is larger than `command_bytes_max`
    # Only of membership changes and transfers:
    TRANSFER_FAILED = "transfer_failed"  # the target did not take over in time
    CHANGING = "changing"  # a membership change is not complete yet
    TOO_EARLY = "too_early"  # this leader has not committed an entry of its term yet: ask again
    NOT_CAUGHT_UP = "not_caught_up"  # a new voter must first be a learner that has nearly all entries
    INVALID = "invalid"  # the change or the target does not fit the present membership
    UNSUPPORTED = "unsupported"  # the consensus protocol of this cluster cannot do it at all


@dataclass(frozen=True, slots=True)
class RequestDone:
    """A command was applied, a read was answered, or a renewal was acknowledged (with code OK or LEASE_NOT_FOUND)."""

    result: Result


@dataclass(frozen=True, slots=True)
class RequestRefused:
    reason: RefusedReason
    leader: NodeId | None = None
    detail: str = ""  # for people, where the reason does not say everything


@dataclass(frozen=True, slots=True)
class RequestUnknown:
    """Leadership changed before the command was applied. It may be applied later, or be lost."""


RequestResult = RequestDone | RequestRefused | RequestUnknown


class NodeReady(NamedTuple):
    """Output, in the order of its use: send `now`, persist `record`, send `messages`, call advance()."""

    now: Sequence[Envelope]
    record: DurableRecord | None
    messages: Sequence[Envelope]
    install: bool  # by the time of advance(), the newest stored snapshot must be loaded


class NodeUrgent(NamedTuple):
    """Output that need not wait for an outstanding NodeReady: messages to send, and the results of finished requests."""

    now: Sequence[Envelope]
    outcomes: Sequence[tuple[RequestId, RequestResult]]


class Applied(NamedTuple):
    """What advance() did."""

    outcomes: Sequence[tuple[RequestId, RequestResult]]
    revision: Revision  # of the machine, with everything applied so far
    changes: Sequence[Change]  # what the new entries changed, in order; for watches
    restored: bool  # a snapshot replaced the machine's state, so each watcher must read again
    leadership: Leadership | None  # None: unchanged
    digest: ReportDigest | None  # to be submitted to the leader; it does no harm if that fails
    notes: Sequence[Note]
    committed: Sequence[CommittedEntry] = ()  # the entries that were applied


@dataclass(frozen=True, slots=True)
class NodeStatus:
    replica: Status
    revision: Revision
    leases: int
    requests: int
    agreed: Digested | None  # the newest digest that a majority of the voters with data has
    split: Index | None  # the index at which no digest can reach a majority
    cell_bytes: int = 0  # each of these two is limited by `stored_bytes_max`
    member_bytes: int = 0
