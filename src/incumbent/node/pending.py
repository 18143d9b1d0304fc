"""The requests of one node that have no result yet, by what they wait for. PURE."""

from dataclasses import dataclass, field
from typing import Final

from incumbent.ids import Index, LeaseId, RequestId, Term
from incumbent.kv.api import Query


@dataclass(slots=True)
class PendingRenewal:
    request: RequestId
    lease: LeaseId
    received_ns: int


@dataclass(slots=True)
class PendingRead:
    query: Query
    lease: LeaseId  # the read is refused while this lease is expiring
    after: Index  # the read waits until this index is applied


NEVER_NS: Final = 1 << 63


@dataclass(slots=True)
class RequestsInFlight:
    """All requests without a result, by what they wait for."""

    submitted: set[RequestId] = field(default_factory=set)  # proposed, and without an index yet
    placed: dict[Index, tuple[RequestId, Term]] = field(default_factory=dict)
    reads: dict[RequestId, PendingRead] = field(
        default_factory=dict
    )  # until a quorum has confirmed the leader
    readable: list[tuple[Index, RequestId, PendingRead]] = field(
        default_factory=list
    )  # until the index is applied
    renewals: list[PendingRenewal] = field(default_factory=list)  # not in a read round yet
    round_due_ns: int = NEVER_NS  # when the next round for them begins, at the latest
    # by the request that asked for the round
    rounds: dict[RequestId, list[PendingRenewal]] = field(default_factory=dict)
    confirmed: list[tuple[Index, list[PendingRenewal]]] = field(
        default_factory=list
    )  # until the index is applied
    # by the request that proposed the log entry
    logged: dict[RequestId, list[PendingRenewal]] = field(default_factory=dict)
    count: int = 0  # clients' requests among all of these
