"""What voters of every protocol say alike: parts of a snapshot, the request to take over, and memberships in the log. PURE."""

from typing import Annotated, Final

import msgspec

from incumbent.consensus.api import LogEntry, Membership
from incumbent.ids import Index, NodeId, Term

NUMBER_MAX: Final = 2**63 - 1
WireNumber = Annotated[int, msgspec.Meta(ge=0, le=NUMBER_MAX)]
WireTerm = Annotated[Term, msgspec.Meta(ge=0, le=NUMBER_MAX)]
WireIndex = Annotated[Index, msgspec.Meta(ge=0, le=NUMBER_MAX)]


class InstallSnapshot(msgspec.Struct, frozen=True, array_like=True, tag="is"):
    """A part of the leader's snapshot (Raft section 7, figure 13)."""

    term: WireTerm
    index: WireIndex
    index_term: WireTerm
    membership: Membership
    size: WireNumber  # of the whole state, in bytes
    state_crc: WireNumber  # CRC-32 of the whole state
    offset: WireNumber
    chunk: bytes
    chunk_crc: WireNumber  # CRC-32 of the chunk


class InstallSnapshotReply(msgspec.Struct, frozen=True, array_like=True, tag="isr"):
    """The follower has this many bytes of the snapshot. When the snapshot is installed, the follower acknowledges its index."""

    term: WireTerm
    index: WireIndex
    offset: WireNumber


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag="tn"):
    """The leader asks the receiver to campaign at once (dissertation 3.10)."""

    term: WireTerm


class _Members(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A membership as it stands in the log. A field that this version does not know is an error: a voter that ignored it would
    count other majorities than the rest."""

    voters: tuple[NodeId, ...]
    outgoing: tuple[NodeId, ...]
    learners: tuple[NodeId, ...]
    learners_next: tuple[NodeId, ...]
    witnesses: tuple[NodeId, ...]


_encoder = msgspec.msgpack.Encoder(order="sorted")
_members = msgspec.msgpack.Decoder(_Members)


def encode_struct(struct: msgspec.Struct) -> bytes:
    return _encoder.encode(struct)


def decode_with[T](decoder: msgspec.msgpack.Decoder[T], data: bytes) -> T:
    # msgspec raises this for text that is not UTF-8
    try:
        return decoder.decode(data)
    except UnicodeDecodeError as error:
        raise msgspec.DecodeError(str(error)) from error


def check_entries(previous: Index, previous_term: Term, entries: tuple[LogEntry, ...], sender: Term) -> None:
    """Require that indexes rise by one, and that terms do not fall or exceed the sender's."""
    index: int = previous
    term: int = previous_term
    for entry in entries:
        if entry.index != index + 1 or not term <= entry.term <= sender:
            raise msgspec.ValidationError(
                f"entry {entry.index} of term {entry.term} after {index} of term {term}"
            )
        if entry.tag:
            decode_membership(entry.tag)
        index, term = entry.index, entry.term


def check_snapshot(message: InstallSnapshot) -> None:
    _check_membership(message.membership)
    if message.index_term > message.term:
        raise msgspec.ValidationError(
            f"a snapshot of term {message.index_term} from a leader of term {message.term}"
        )
    if message.offset + len(message.chunk) > message.size or message.index < 1:
        raise msgspec.ValidationError(f"a chunk at {message.offset} of a snapshot of {message.size} bytes")


def encode_membership(membership: Membership) -> bytes:
    return _encoder.encode(
        _Members(
            tuple(sorted(membership.voters)),
            tuple(sorted(membership.outgoing)),
            tuple(sorted(membership.learners)),
            tuple(sorted(membership.learners_next)),
            tuple(sorted(membership.witnesses)),
        )
    )


def decode_membership(data: bytes) -> Membership:
    """Raises msgspec.DecodeError on anything that is not a valid membership."""
    found = decode_with(_members, data)
    membership = Membership(
        frozenset(found.voters),
        frozenset(found.outgoing),
        frozenset(found.learners),
        frozenset(found.learners_next),
        frozenset(found.witnesses),
    )
    _check_membership(membership)
    return membership


def _check_membership(membership: Membership) -> None:
    fault = membership.faults()
    if fault is not None:
        raise msgspec.ValidationError(f"no membership: {fault}")
