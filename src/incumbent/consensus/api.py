"""The one interface of every consensus protocol. PURE: time comes in, deadlines go out, what must be done comes out as data.

The driver's loop, in this order and no other::

    step* → ready → send `now` → persist `record` → send `messages` → apply `committed` → reads → leadership → advance

`step` may be called between `ready()` and `advance()`, that is, during the fsync. The transport may lose, delay,
duplicate and reorder, also across restarts. Times are integers in nanoseconds of one suspend-aware clock.

It was tried on Raft, Multi-Paxos and ZAB. Records are atomic, because an epoch that was durable before the history it belongs to lost
committed entries. Truncation is explicit, because "a put deletes what follows" breaks Multi-Paxos, and its absence breaks Raft.

The driver's duties:

- Pass all pending events to `step`, call `ready()`, handle its fields in the order above, call `advance()`, and read
  `deadline_ns` again.
- Persist each `record` atomically, and in order. After a disk error, stop the process and never call `advance()`.
- Send `messages` only after the record is durable. Those in `now` may be sent immediately.
- Send `urgent().now` during a long write, or the other voters consider this one dead. Use a separate connection for
  large messages (`is_bulk`). While a write hangs, only `summary().role` shows that the replica has stepped down.
- Record `placed` before applying `committed`, because one `Ready` may contain both. The entry that is applied at that
  index decides the request's outcome: see `Placed`. A request in `refused` was never accepted.
- Act as the leader only while `Leadership.serving`, and confirm that with a read round before granting time.
- Validate `timing` and `limits`, never reuse a request number, and limit how long a caller waits.

tests/consensus/stranger.py is a complete driver in one process.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from random import Random
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from incumbent.consensus.blob import Blob as Blob  # noqa: PLC0414 - part of this interface
from incumbent.consensus.blob import ReceivedBytes as ReceivedBytes  # noqa: PLC0414
from incumbent.consensus.blob import SnapshotPiece as SnapshotPiece  # noqa: PLC0414
from incumbent.consensus.membership import Membership as Membership  # noqa: PLC0414 - part of this interface
from incumbent.consensus.membership import MembershipChange as MembershipChange  # noqa: PLC0414
from incumbent.ids import Index, NodeId, RequestId, Term

# A message of the protocol in use. Only the protocol and its codec look inside.
Message = Any


class LogEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One entry as it is stored, by its index. gc=False, because there are many and they hold no cycles."""

    index: Index
    # of the leader that first proposed the value; a protocol that proposes it again keeps it
    term: Term
    data: bytes | None  # None: no command, for example the no-op that begins a term
    tag: bytes = b""  # belongs to the protocol; stored, never given to the machine


class CommittedEntry(NamedTuple):
    """One committed entry as the replicated machine gets it. It is the same on every node, and terms never fall from one index to
    the next.

    Multi-Paxos can choose a value of a former leader behind an entry of a later term. The machine must not get that value: its
    proposer was told that it is lost. It is given as `data` None with a term that no leader has, above that of the entry before
    it, because `Placed` compares the terms.
    """

    index: Index  # type: ignore[assignment]  # a field, not tuple.index()
    term: Term
    data: bytes | None


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The machine's state after `index`. It replaces all entries up to `index`."""

    index: Index
    term: Term  # of the CommittedEntry at `index`
    membership: Membership  # in force at `index`
    state: Blob  # only the machine looks inside; empty on a witness


@dataclass(frozen=True, slots=True)
class DurableRecord:
    """One atomic write: after a crash, the disk has all of it or nothing. Records become durable in the order of their
    `ready()`."""

    hard_state: bytes | None = None  # belongs to the protocol; in Raft, term and vote
    truncate_from: Index | None = None  # delete every stored entry from this index on
    # written last; an entry replaces the stored one of its index and deletes no other
    entries: Sequence[LogEntry] = ()
    # written before the entries; replaces the snapshot before it, and deletes every stored entry up to its index
    snapshot: Snapshot | None = None
    # written first, each behind the one before it; lost when the process ends
    pieces: Sequence[SnapshotPiece] = ()


@dataclass(frozen=True, slots=True)
class Saved:
    """What the storage gives back at start: the effect of all durable records."""

    hard_state: bytes | None = None
    # may have gaps: a protocol such as Multi-Paxos stores entries out of order
    entries: Mapping[Index, LogEntry] = field(default_factory=dict)
    snapshot: Snapshot | None = None


class Envelope(NamedTuple):
    to: NodeId
    message: Message


class Role(StrEnum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Placed(NamedTuple):
    """A proposal has an index in the log. Once that index is applied here, its term tells what became of the proposal. The same
    term: it is committed. Another term: it was overwritten and never will be. If this node never applies the index, nobody
    can tell."""

    request: RequestId
    index: Index  # type: ignore[assignment]  # a field, not tuple.index()
    term: Term


class ReplicaRefusedReason(StrEnum):
    """Why the replica did not accept a request."""

    NOT_LEADER = "not_leader"
    OVERLOADED = "overloaded"  # too many entries are not committed yet, or too many reads wait
    TRANSFERRING = "transferring"  # the leader is handing leadership over: ask again, or ask the next leader
    TRANSFER_FAILED = "transfer_failed"  # the target did not take over in time
    CHANGING = "changing"  # a membership change is not complete yet
    TOO_EARLY = "too_early"  # the leader has not committed an entry of its own term yet
    NOT_CAUGHT_UP = "not_caught_up"  # a new voter must first be a learner that has nearly all entries
    INVALID = "invalid"  # the change or the target does not fit the present membership
    UNSUPPORTED = "unsupported"  # this protocol cannot do it at all, for example have witnesses


class ReplicaRefused(NamedTuple):
    """This node never accepted `request`, so it is safe to send it again."""

    request: RequestId
    why: ReplicaRefusedReason


class ReadReady(NamedTuple):
    """Answer `request` from the machine as soon as `index` is applied."""

    request: RequestId
    index: Index  # type: ignore[assignment]  # a field, not tuple.index()


class Leadership(NamedTuple):
    role: Role
    term: Term
    leader: NodeId | None
    serving: bool
    """True when this node leads `term`, and the no-op with which it began the term is committed and applied here. So the machine
    holds everything that earlier leaders committed. Act on it after applying the `committed` of the same Ready. At most one
    node ever serves a term. The news may come late, so a lease also needs a confirmed read round, or `led_ns`."""


class Note(NamedTuple):
    """Which branch the protocol took and why, for people, traces and tests. No code may depend on it.

    A voter's metrics count some codes, so they mean the same in every protocol: CAMPAIGN_NOTES and SERVING_NOTE.
    """

    code: str
    facts: Mapping[str, object]


CAMPAIGN_NOTES: Final = ("campaign_timeout", "campaign_hint")
"""This voter began a campaign, because it did not hear a leader or because the leader's connection closed."""
SERVING_NOTE: Final = "serving"
"""This voter leads and serves from here on."""


@dataclass(frozen=True, slots=True)
class Ready:
    """All output since the last Ready. Many steps share one Ready, and so one fsync (group commit)."""

    now: Sequence[Envelope] = ()  # true whatever the disk does: may be sent before or during the write
    # to be persisted; after a disk error the process stops and does not call advance()
    record: DurableRecord | None = None
    messages: Sequence[Envelope] = ()  # these may depend on this record: send them only after it is durable
    install: Snapshot | None = None  # reset the machine to this snapshot, as it was stored, before applying
    # without gaps from applied + 1, or from `install`; durable on this node by then
    committed: Sequence[CommittedEntry] = ()
    placed: Sequence[Placed] = ()
    refused: Sequence[ReplicaRefused] = ()  # this node never proposed them
    transferred: Sequence[RequestId] = ()  # the targets of these transfers lead now
    reads: Sequence[ReadReady] = ()  # answer these after applying `committed`
    leadership: Leadership | None = None  # None: unchanged; act on it after applying `committed`
    notes: Sequence[Note] = ()


class Received(NamedTuple):
    sender: NodeId
    message: Message


class Proposed(NamedTuple):
    request: RequestId
    data: bytes


class ReadRequested(NamedTuple):
    """Ask for a linearizable read. It ends as ReadReady or as ReplicaRefused, and always ends."""

    request: RequestId


class DeadlinePassed(NamedTuple):
    """`deadline_ns` was reached. Calling it too early does nothing."""


class PeerLost(NamedTuple):
    """The connection from `peer`'s process closed. This is only a hint: it may be late, wrong or missing."""

    peer: NodeId


class SnapshotTaken(NamedTuple):
    """`state` is the machine's state after `index`, and `index` is applied. The replica may delete the entries up to there."""

    index: Index  # type: ignore[assignment]  # a field, not tuple.index()
    state: Blob


class MembershipProposed(NamedTuple):
    """Change the membership. The request ends as Placed or as ReplicaRefused. A placed change completes by itself once it is
    committed."""

    request: RequestId
    change: MembershipChange


class TransferRequested(NamedTuple):
    """Hand leadership over to a named voter. The request ends in `transferred` or as ReplicaRefused."""

    request: RequestId
    to: NodeId


Event = (
    Received
    | Proposed
    | ReadRequested
    | DeadlinePassed
    | PeerLost
    | SnapshotTaken
    | MembershipProposed
    | TransferRequested
)


MIB: Final = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """Intervals of the protocol. Each election timeout is drawn at random from [min, max).

    With `ranked`, the followers of a leader that falls silent campaign in the order that it told them, and not by chance. So no
    two split the votes, and the first one never waits long. If nobody wins, the next timeouts are random.

    If `adaptive_max_ns` is above the minimum timeout, the leader measures round trips and stretches heartbeat and timeouts
    together: the minimum becomes ten round trips, up to `adaptive_max_ns`. With 0 they stay as they are.

    Waits that include a write always stretch with the time that writes take. See leader_log/slow_disks.py.
    """

    heartbeat_ns: int = 50_000_000
    election_timeout_min_ns: int = 300_000_000
    election_timeout_max_ns: int = 600_000_000
    adaptive_max_ns: int = 0
    ranked: bool = False
    # how long a follower may wait for the next append to tell it that an entry is committed
    commit_delay_ns: int = 0
    # how long a leader keeps leadership from a voter of higher priority
    preemption_delay_ns: int = 10_000_000_000


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaLimits:
    """Bounds of one replica, and the sizes of what it sends."""

    append_entries_max: int = 512
    append_bytes_max: int = MIB  # one append holds at most this much, or a single larger entry
    in_flight_appends_max: int = 64  # to one follower, without an answer
    in_flight_bytes_max: int = 8 * MIB  # to one follower, without an answer; or a single larger append
    uncommitted_entries_max: int = 65_536
    uncommitted_bytes_max: int = 256 * MIB
    committed_max: int = 4096  # per Ready, so that applying a long log does not delay heartbeats
    snapshot_chunk_bytes: int = MIB
    snapshot_bytes_max: int = 4096 * MIB  # a larger one is refused
    # entries kept behind a snapshot, so that a slightly slow follower does not need the snapshot
    compaction_tail: int = 1024
    promotion_lag_max: int = 512  # a learner with at most this many entries missing may become a voter


class Urgent(NamedTuple):
    """Output that need not wait for the disk. Answer the reads once their index is applied, as those of a Ready."""

    now: Sequence[Envelope]
    reads: Sequence[ReadReady]


class ReplicaSummary(NamedTuple):
    """A few values that the simulator's predicates compare after every step: applied <= commit <= last_index."""

    term: Term
    role: Role
    leader: NodeId | None
    commit: Index
    applied: Index
    # On a leader, the last entry that it proposed in its term: some reads wait until that is applied. An entry that it stores
    # from an earlier term and does not propose again must not count.
    last_index: Index
    membership: Membership


@dataclass(frozen=True, slots=True)
class Status:
    """One replica at one moment, for people and checks."""

    me: NodeId
    role: Role
    term: Term
    leader: NodeId | None
    serving: bool
    last_index: Index
    commit: Index
    applied: Index
    first_index: Index  # of the log; earlier entries are in the snapshot
    membership: Membership
    transferring_to: NodeId | None = None
    peers: Mapping[NodeId, Mapping[str, object]] = field(default_factory=dict)


class Replica(Protocol):
    """One voter of one protocol.

    A constructor takes ``(me, membership, saved, *, random, now_ns, timing, limits, priority)``. `membership` is the first
    membership of the cluster; a later one in `saved` replaces it. A replica always starts as a follower, also when it led
    before. `random` must give other numbers after each restart, or voters repeat a split vote.
    """

    @property
    def deadline_ns(self) -> int:
        """When to step DeadlinePassed. It always has a value, and may change with every step and advance."""
        ...

    def step(self, event: Event, now_ns: int) -> None:
        """Take one event. Does no I/O and never blocks. The output comes with the next ready()."""
        ...

    def ready(self) -> Ready | None:
        """Take the output so far. None when there is none, or when the last Ready has not been advanced yet."""
        ...

    def urgent(self) -> Urgent:
        """Output that need not wait for an outstanding Ready: heartbeats and their answers, appends, pre-votes, and confirmed
        reads. Call it after each step during a write. Otherwise a leader with a slow write sends no heartbeats, and the
        others take it for dead."""
        ...

    def advance(self, stored: Snapshot | None = None, now_ns: int = 0) -> None:
        """The last Ready is durable, sent and applied. From here on this node's own copy of the entries counts for their quorum,
        if the log still has what was written: in Raft the same (index, term), in Multi-Paxos the same ballot, because a value
        that is proposed again keeps its term. `stored`: the snapshot of the record, if it had one, with a state that can be
        read. `now_ns` tells how long the write took; without it, the time of the last step counts."""
        ...

    def summary(self) -> ReplicaSummary: ...

    def led_ns(self, term: Term) -> int:
        """A time of this node's clock at which it certainly led `term`, and no later leader had been elected. 0 if there is none, or
        if it no longer leads that term."""
        ...

    def status(self) -> Status: ...

    def invariants(self) -> None:
        """Raises InvariantViolated when the state contradicts itself. The simulator calls it after every step."""
        ...

    def invariants_at_rest(self) -> None:
        """Like `invariants`, for checks that are too slow to run after every step."""
        ...


class ReplicaMaker(Protocol):
    """The constructor of a replica, see there."""

    def __call__(
        self,
        me: NodeId,
        membership: Membership,
        saved: Saved,
        *,
        random: Random,
        now_ns: int,
        timing: Timing,
        limits: ReplicaLimits,
        priority: int,
    ) -> Replica: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsensusProtocol:
    """All that the rest of the package takes from one protocol. `protocols.py` lists them by name."""

    replica: ReplicaMaker
    encode: Callable[[Message], bytes]
    # Raises msgspec.DecodeError (or its subclass ValidationError) on anything that no correct voter sends.
    decode: Callable[[bytes], Message]
    # Whether messages of this kind may be large. The answer depends on the kind alone, so that they keep their order.
    is_bulk: Callable[[Message], bool]
    # The hard state of a disk that begins with a snapshot of this term, as after a restore.
    hard_state_at: Callable[[Term], bytes]
    notes: type[StrEnum]  # the codes of all notes
    changes_membership: Callable[[LogEntry], bool]  # whether a stored entry holds a membership
    # Whether a member can vote without data. If not, a membership with a witness is refused as UNSUPPORTED.
    witnesses: bool = True
    # The term of a stored entry as the machine sees it, given that of the one before. It acts only if that is its own.
    term_after: Callable[[Term, LogEntry], Term] = lambda _, entry: entry.term
