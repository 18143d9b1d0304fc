"""The messages between ZAB voters, and their encoding. PURE.

Names follow the paper (Junqueira, Reed and Serafini, "Zab: High-performance broadcast for primary-backup systems"). What travels over
one ordered connection there may be lost, doubled or reordered here. So each follower draws a number when it starts, its `session`.
The leader repeats it in each message, and a follower ignores what was sent to its process before a restart.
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
    check_entries,
    check_snapshot,
    decode_with,
    encode_struct,
)
from incumbent.ids import NodeId, Term


class Notification(msgspec.Struct, frozen=True, array_like=True, tag="n"):
    """Would you follow the sender? The question changes nobody's epoch."""

    epoch: WireTerm  # accepted by the sender; the answer returns it
    # how new the sender's history is: compared in this order
    current_epoch: WireTerm
    last_epoch: WireTerm
    last_index: WireIndex


class CEpoch(msgspec.Struct, frozen=True, array_like=True, tag="ce"):
    """CEPOCH: the answer, with the epoch that the voter has accepted. The next one must be higher."""

    epoch: WireTerm  # of the question
    accepted_epoch: WireTerm
    granted: bool


class NewEpoch(msgspec.Struct, frozen=True, array_like=True, tag="ne"):
    """NEWEPOCH: the sender wants to lead `epoch`."""

    epoch: WireTerm
    established: bool = False  # a quorum has accepted it already, so the receiver may only join
    # the last leader asked for this, so its followers accept although they hear it
    handed_over: bool = False


class AckEpoch(msgspec.Struct, frozen=True, array_like=True, tag="ae"):
    """ACKEPOCH: the sender acknowledges nothing below `epoch` from now on. Its history is as new as these numbers say."""

    epoch: WireTerm
    session: WireNumber
    current_epoch: WireTerm
    last_epoch: WireTerm
    last_index: WireIndex


class EpochRefused(msgspec.Struct, frozen=True, array_like=True, tag="er"):
    """The sender cannot follow in `epoch`, because it has accepted `accepted_epoch`, perhaps from another leader."""

    epoch: WireTerm
    accepted_epoch: WireTerm


class NewLeader(msgspec.Struct, frozen=True, array_like=True, tag="nl"):
    """NEWLEADER: the history up to `previous` is that with which `epoch` begins. Its first entry, a no-op, comes right behind."""

    epoch: WireTerm
    session: WireNumber
    previous: WireIndex
    previous_epoch: WireTerm  # of the entry at `previous`
    commit: WireIndex
    sequence: WireNumber  # a refusal returns it, so that the leader recognises an old one


class Propose(msgspec.Struct, frozen=True, array_like=True, tag="p"):
    """PROPOSE: entries that follow `previous`. Before NEWLEADER they are history. Without entries it only asks whether the histories
    agree there."""

    epoch: WireTerm
    session: WireNumber
    previous: WireIndex
    previous_epoch: WireTerm
    commit: WireIndex
    sequence: WireNumber
    entries: tuple[LogEntry, ...]


class Ack(msgspec.Struct, frozen=True, array_like=True, tag="a"):
    """ACK: the history up to this entry is durable here, and agrees with the leader's."""

    epoch: WireTerm
    session: WireNumber
    index: WireIndex
    entry_epoch: WireTerm


class Mismatch(msgspec.Struct, frozen=True, array_like=True, tag="m"):
    """The entry at `previous` is missing here, or another one. The histories may agree up to `index`."""

    epoch: WireTerm
    session: WireNumber
    sequence: WireNumber
    previous: WireIndex
    index: WireIndex
    entry_epoch: WireTerm


class Commit(msgspec.Struct, frozen=True, array_like=True, tag="c"):
    """COMMIT: everything up to `index` is committed."""

    epoch: WireTerm
    session: WireNumber
    index: WireIndex


class LeaderPing(msgspec.Struct, frozen=True, array_like=True, tag="pi"):
    epoch: WireTerm
    session: WireNumber
    commit: WireIndex
    round: WireNumber  # of reads: an answer proves that the sender led after this round began
    rank: WireNumber  # the receiver's position in the order of campaigns if the leader's process dies
    sent_ns: WireNumber  # on the sender's clock; the answer returns it
    round_trip_ns: WireNumber  # the longest to any voter, with a margin; 0: unknown


class PingAnswer(msgspec.Struct, frozen=True, array_like=True, tag="po"):
    epoch: WireTerm
    session: WireNumber
    round: WireNumber
    sent_ns: WireNumber
    priority: WireNumber


OfALeader = NewLeader | Propose | Commit | LeaderPing
OfAFollower = Ack | Mismatch | PingAnswer
ZabMessage = (
    Notification
    | CEpoch
    | NewEpoch
    | AckEpoch
    | EpochRefused
    | OfALeader
    | OfAFollower
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
)


class Epochs(msgspec.Struct, frozen=True, array_like=True):
    """What a voter never forgets."""

    accepted_epoch: WireTerm = Term(0)
    leader: NodeId | None = None  # of the accepted epoch
    current_epoch: WireTerm = Term(0)


_messages: msgspec.msgpack.Decoder[ZabMessage] = msgspec.msgpack.Decoder(ZabMessage)
_epochs = msgspec.msgpack.Decoder(Epochs)


def encode(message: ZabMessage) -> bytes:
    return encode_struct(message)


def is_bulk(message: ZabMessage) -> bool:
    """Whether messages of this kind may be large. All that carries history shares a connection and keeps its order."""
    return isinstance(message, NewLeader | Propose | InstallSnapshot)


def decode(data: bytes) -> ZabMessage:
    """Raises msgspec.DecodeError (or its subclass ValidationError) on anything that no correct voter sends."""
    message: ZabMessage = decode_with(_messages, data)
    if isinstance(message, Propose):
        check_entries(message.previous, message.previous_epoch, message.entries, message.epoch)
    elif isinstance(message, InstallSnapshot):
        check_snapshot(message)
    return message


def decode_epochs(data: bytes | None) -> Epochs:
    """Raises msgspec.DecodeError on anything else. None: nothing was saved yet."""
    return Epochs() if data is None else decode_with(_epochs, data)
