"""The messages between the voters of Multi-Paxos, and their encoding. PURE.

Names follow Lamport ("Paxos Made Simple"): a proposer sends Prepare and Accept, acceptors answer with Promise and Accepted. A
snapshot and the request to take over travel as in Raft.
"""

import msgspec

from incumbent.consensus.api import LogEntry
from incumbent.consensus.leader_log.messages import (
    InstallSnapshot,
    InstallSnapshotReply,
    TimeoutNow,
    WireIndex,
    WireNumber,
    WireTerm,
    check_snapshot,
    decode_membership,
    decode_with,
    encode_struct,
)
from incumbent.consensus.paxos.values import read_tag
from incumbent.ids import Index, NodeId, Term


class Ask(msgspec.Struct, frozen=True, array_like=True, tag="ask"):
    """Would you promise the sender a new ballot? The question changes nothing."""

    round: WireNumber  # the answer returns it
    first: WireIndex  # the first slot that the sender does not know to be chosen


class AskReply(msgspec.Struct, frozen=True, array_like=True, tag="askr"):
    round: WireNumber
    granted: bool
    promised: WireTerm  # a new ballot must be above it
    at: WireIndex  # the slot of the newest membership that the voter knows to be chosen
    membership: bytes


class Prepare(msgspec.Struct, frozen=True, array_like=True, tag="p"):
    """Promise to accept nothing below `ballot`, and tell what you accepted from slot `first` on."""

    ballot: WireTerm
    first: WireIndex
    handed_over: bool = False  # the leader asked for this, so its followers answer although they hear it


class Promise(msgspec.Struct, frozen=True, array_like=True, tag="pr"):
    ballot: WireTerm
    first: WireIndex  # as in the request
    values: tuple[LogEntry, ...]  # with gaps, where this voter accepted nothing
    chosen: WireIndex  # the voter knows that all its values up to here are chosen
    next: WireIndex  # there are more values from this slot on: ask for them. 0: these are all


class BallotRefused(msgspec.Struct, frozen=True, array_like=True, tag="br"):
    """The answer to a Prepare, Accept or Alive that came too late."""

    ballot: WireTerm  # of the request
    promised: WireTerm


class Accept(msgspec.Struct, frozen=True, array_like=True, tag="a"):
    """Accept values for the slots behind `previous`. Without values it only asks what the acceptor has."""

    ballot: WireTerm
    previous: WireIndex
    values: tuple[LogEntry, ...]
    chosen: WireIndex
    sequence: WireNumber  # the reply returns it, so that the leader recognises an old reply


class Accepted(msgspec.Struct, frozen=True, array_like=True, tag="ad"):
    ballot: WireTerm
    index: WireIndex  # every slot up to here is accepted at this ballot, or known to be chosen, and durable
    complete: bool  # False: an earlier message is missing, because `index` is below the end of the one that is answered
    sequence: WireNumber


class Alive(msgspec.Struct, frozen=True, array_like=True, tag="h"):
    """The leader's heartbeat."""

    ballot: WireTerm
    chosen: WireIndex
    round: WireNumber  # of reads: a reply proves that the sender led after this round began
    rank: WireNumber  # the receiver's position in the order of campaigns if the leader's process dies
    sent_ns: WireNumber  # on the sender's clock; the reply returns it. 0: wants no reply
    round_trip_ns: WireNumber  # the longest to any voter, with a margin; 0: unknown
    confirmed: WireIndex  # a majority of the voters has on disk that all memberships up to here are chosen


class AliveReply(msgspec.Struct, frozen=True, array_like=True, tag="hr"):
    ballot: WireTerm
    round: WireNumber
    sent_ns: WireNumber
    priority: WireNumber
    chosen: WireIndex  # the voter has on disk that every slot up to here is chosen


PaxosMessage = (
    Ask
    | AskReply
    | Prepare
    | Promise
    | BallotRefused
    | Accept
    | Accepted
    | Alive
    | AliveReply
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
)


class AcceptorState(msgspec.Struct, frozen=True, array_like=True):
    """What an acceptor must never forget, beside the values that it accepted."""

    promised: WireTerm = Term(0)  # accepts nothing below this ballot
    to: NodeId | None = None  # the one proposer that has the promise: two nodes may draw the same ballot
    chosen: WireIndex = Index(0)  # the stored values up to here are chosen


_messages: msgspec.msgpack.Decoder[PaxosMessage] = msgspec.msgpack.Decoder(PaxosMessage)
_acceptor_states = msgspec.msgpack.Decoder(AcceptorState)


def encode(message: PaxosMessage) -> bytes:
    return encode_struct(message)


def is_bulk(message: PaxosMessage) -> bool:
    """Whether messages of this kind may be large."""
    return isinstance(message, Accept | Promise | InstallSnapshot)


def decode(data: bytes) -> PaxosMessage:
    """Raises msgspec.DecodeError (or its subclass ValidationError) on anything that no correct voter sends."""
    message: PaxosMessage = decode_with(_messages, data)
    match message:
        case Accept():
            _check_values(message.values, Index(message.previous + 1), message.ballot)
            if message.values and message.values[-1].index != message.previous + len(message.values):
                raise msgspec.ValidationError("the values of an Accept leave a gap")
        case Promise():
            _check_values(message.values, message.first, message.ballot)
        case AskReply():
            decode_membership(message.membership)
        case InstallSnapshot():
            check_snapshot(message)
        case _:
            pass
    return message


def _check_values(values: tuple[LogEntry, ...], first: Index, ballot: Term) -> None:
    """Require that slots rise from `first` on, and that no value has a later ballot than the message."""
    lowest: int = first
    for value in values:
        tag = read_tag(value.tag)
        if value.index < lowest or not value.term <= tag.ballot <= ballot:
            raise msgspec.ValidationError(
                f"slot {value.index} of ballot {tag.ballot} in a message of ballot {ballot}, from {lowest} on"
            )
        if tag.membership:
            decode_membership(tag.membership)
        lowest = value.index + 1


def encode_acceptor_state(state: AcceptorState) -> bytes:
    return encode_struct(state)


def decode_acceptor_state(data: bytes | None) -> AcceptorState:
    """Raises msgspec.DecodeError on anything that `encode_acceptor_state` did not write. None: nothing was saved yet."""
    return AcceptorState() if data is None else decode_with(_acceptor_states, data)
