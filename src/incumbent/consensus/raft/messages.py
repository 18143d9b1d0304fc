"""The messages between Raft voters, and their encoding. PURE.

Names and fields follow the paper (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", extended
version, figure 2). Pre-vote is in section 9.6 of Ongaro's dissertation, read rounds in section 6.4.
"""

import msgspec

from incumbent.consensus.api import LogEntry
from incumbent.consensus.leader_log.messages import InstallSnapshot as InstallSnapshot  # noqa: PLC0414 - part of Raft
from incumbent.consensus.leader_log.messages import InstallSnapshotReply as InstallSnapshotReply  # noqa: PLC0414
from incumbent.consensus.leader_log.messages import TimeoutNow as TimeoutNow  # noqa: PLC0414
from incumbent.consensus.leader_log.messages import (
    WireIndex,
    WireNumber,
    WireTerm,
    check_entries,
    check_snapshot,
    decode_with,
    encode_struct,
)
from incumbent.consensus.leader_log.messages import decode_membership as decode_membership  # noqa: PLC0414
from incumbent.consensus.leader_log.messages import encode_membership as encode_membership  # noqa: PLC0414
from incumbent.ids import Index, NodeId, Term


class PreVote(msgspec.Struct, frozen=True, array_like=True, tag="pv"):
    """Would you vote for the sender in `term`? The question changes nobody's term or vote."""

    term: WireTerm  # the sender's own term + 1, in which it would campaign
    last_index: WireIndex
    last_term: WireTerm


class PreVoteReply(msgspec.Struct, frozen=True, array_like=True, tag="pvr"):
    term: WireTerm  # granted: the term of the request; refused: the voter's own term
    granted: bool


class Vote(msgspec.Struct, frozen=True, array_like=True, tag="v"):
    term: WireTerm
    last_index: WireIndex
    last_term: WireTerm
    # the leader asked for this campaign, so its followers vote although they hear it
    handed_over: bool = False


class VoteReply(msgspec.Struct, frozen=True, array_like=True, tag="vr"):
    term: WireTerm
    granted: bool


class Append(msgspec.Struct, frozen=True, array_like=True, tag="a"):
    """Entries that follow (prev_index, prev_term). Without entries it only asks whether the logs agree there."""

    term: WireTerm
    prev_index: WireIndex
    prev_term: WireTerm
    entries: tuple[LogEntry, ...]
    commit: WireIndex
    sequence: WireNumber  # the reply returns it, so that the leader recognises an old reply


class AppendReply(msgspec.Struct, frozen=True, array_like=True, tag="ar"):
    """Says which entries are durable on the follower, or where the logs may agree."""

    term: WireTerm
    accepted: bool
    # accepted: the last durable index that agrees. refused: first index of the conflicting term, or one past the log's end
    index: WireIndex
    sequence: WireNumber
    conflict_term: WireTerm = Term(0)  # 0: the follower's log is too short
    # the prev_index that was refused, so that the leader recognises an old refusal
    refused_prev: WireIndex = Index(0)


class Heartbeat(msgspec.Struct, frozen=True, array_like=True, tag="h"):
    term: WireTerm
    commit: WireIndex  # the leader's commit index, but at most what the follower is known to have
    round: WireNumber  # of reads: a reply proves that the sender led after this round began
    rank: WireNumber = 0  # the receiver's position in the order of campaigns if the leader's process dies
    # on the sender's clock; the reply returns it. 0: the message only tells the commit index, and wants no reply
    sent_ns: WireNumber = 0
    round_trip_ns: WireNumber = 0  # the longest to any voter, with a margin; 0: unknown


class HeartbeatReply(msgspec.Struct, frozen=True, array_like=True, tag="hr"):
    term: WireTerm
    round: WireNumber
    sent_ns: WireNumber = 0
    priority: WireNumber = 0


RaftMessage = (
    PreVote
    | PreVoteReply
    | Vote
    | VoteReply
    | Append
    | AppendReply
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
)


class HardState(msgspec.Struct, frozen=True, array_like=True):
    term: WireTerm = Term(0)
    vote: NodeId | None = None


_messages: msgspec.msgpack.Decoder[RaftMessage] = msgspec.msgpack.Decoder(RaftMessage)
_hard_states = msgspec.msgpack.Decoder(HardState)


def encode(message: RaftMessage) -> bytes:
    return encode_struct(message)


def is_bulk(message: RaftMessage) -> bool:
    """Whether messages of this kind may be large. The answer depends on the kind alone, so that all appends share a connection
    and keep their order."""
    return isinstance(message, Append | InstallSnapshot)


def decode(data: bytes) -> RaftMessage:
    """Raises msgspec.DecodeError (or its subclass ValidationError) on anything that no correct voter sends."""
    message: RaftMessage = decode_with(_messages, data)
    if isinstance(message, Append):
        check_entries(message.prev_index, message.prev_term, message.entries, message.term)
    elif isinstance(message, InstallSnapshot):
        check_snapshot(message)
    return message


def encode_hard_state(state: HardState) -> bytes:
    return encode_struct(state)


def decode_hard_state(data: bytes | None) -> HardState:
    """Raises msgspec.DecodeError on anything that `encode_hard_state` did not write. None: nothing was saved yet."""
    return HardState() if data is None else decode_with(_hard_states, data)
