"""Every frame that voters and clients can send each other, and its encoding. PURE.

A frame is a 4-byte big-endian length and that many bytes of MessagePack. It is decoded into one of the typed structs below, so no data
from outside can run code, and every size has a limit. Each side sends a Hello first, or answers with Refuse. Unknown fields at the end of
a frame are ignored. Then voters send PeerMessages on the connections that they dialled, and clients send Calls. A Bye says that the
sender closes deliberately. If a peer's connection closes without it, its process has probably died.
`connection` sends and receives frames, `transport` and `calls` handle them.

A voter sends a new Hello when the members or their addresses change, also to its connected clients.
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final, assert_never

import msgspec

from incumbent.errors import (
    IdentityMismatch,
    IncumbentError,
    InvalidInput,
    Overloaded,
    ProtocolViolation,
)
from incumbent.ids import FIRST_PROTOCOL, LeaseId, NodeId, Revision
from incumbent.kv.api import FIRST_LEVEL, NO_LEASE, Command, Query, Result
from incumbent.net.address import Address
from incumbent.net.framing import MALFORMED, FrameCodec
from incumbent.node.api import RefusedReason
from incumbent.voter.transport.operator_frames import OperatorAnswer, OperatorRequest

WIRE_VERSION_MIN: Final = 3
WIRE_VERSION_MAX: Final = 3
"""Both sides use the highest version that both know. Version 3 is that of release 0.4.0 and later."""
FRAME_BYTES_MAX: Final = 8 << 20
HELLO_BYTES_MAX: Final = 16 << 10
"""The largest first frame: a stranger cannot make a node buffer more."""


class SpeakerKind(StrEnum):
    PEER = "peer"
    CLIENT = "client"


class RefuseCode(StrEnum):
    PROTOCOL = "protocol"  # ProtocolViolation
    INPUT = "input"  # InvalidInput: the configuration of one of the two is wrong
    IDENTITY = "identity"  # IdentityMismatch
    OVERLOADED = "overloaded"  # Overloaded: try later


class Hello(msgspec.Struct, frozen=True, array_like=True, tag="hello"):
    """Introduces the sender. `versions` stays the first field for ever, so that every release can tell another one which versions it
    speaks. A client sets only `versions`, `kind`, `cluster` and `secrets`."""

    versions: tuple[int, int]  # the lowest and the highest version that the sender speaks
    kind: SpeakerKind
    cluster: str
    node: str = ""
    disk: str = ""
    names: tuple[str, ...] = ()  # of all configured voters, sorted; empty if an operator forms the cluster
    voters: tuple[NodeId, ...] | None = None  # with which the cluster was formed, sorted; None before that
    witnesses: tuple[NodeId, ...] = ()  # the witnesses among `voters`
    members: tuple[NodeId, ...] = ()  # all present members that the sender knows of, sorted
    addresses: tuple[tuple[str, Address], ...] = ()  # of the nodes that the sender knows, its own first
    secrets: tuple[str, ...] = ()  # of a client: they admit it to elections (see `access`)
    level: int = FIRST_LEVEL  # the highest level of commands that the sender can read (see `levels`)
    bulk: bool = False  # this is a voter's second connection, for large messages
    protocol: str = FIRST_PROTOCOL  # of a voter: the consensus protocol that it runs


class Refuse(msgspec.Struct, frozen=True, array_like=True, tag="refuse"):
    """The last frame before a close. It says what was wrong and how to fix it."""

    code: RefuseCode
    field: str
    problem: str
    fix: str


class Bye(msgspec.Struct, frozen=True, array_like=True, tag="bye"):
    """The sender closes deliberately; its process has not died."""

    # To a client: calls that have no answer by now were never started.
    answered_all: bool = False


class PeerMessage(msgspec.Struct, frozen=True, array_like=True, tag="message"):
    """One message of the consensus protocol, in the protocol's own encoding."""

    payload: bytes


class Submit(msgspec.Struct, frozen=True, array_like=True, tag="submit"):
    command: Command


class Read(msgspec.Struct, frozen=True, array_like=True, tag="read"):
    query: Query
    lease: LeaseId = NO_LEASE
    # For a Range: omit the values, and the keys that the client may not see.
    keys_only: bool = False


class Renew(msgspec.Struct, frozen=True, array_like=True, tag="renew"):
    lease: LeaseId
    patience_ns: int = 0  # how long the renewal may wait for the next heartbeat round


Request = Submit | Read | Renew


class OriginalClient(msgspec.Struct, frozen=True, array_like=True):
    """The credentials that a client showed to the follower that relays its call."""

    names: tuple[str, ...]
    secrets: tuple[str, ...]


class Call(msgspec.Struct, frozen=True, array_like=True, tag="call"):
    id: int  # chosen by the client, unique on its connection
    request: Request
    relay: bool = False  # whether a follower should pass the request to the leader
    origin: OriginalClient | None = None  # set by the follower that relays


class AnswerDone(msgspec.Struct, frozen=True, array_like=True, tag="done"):
    result: Result


class AnswerRefused(msgspec.Struct, frozen=True, array_like=True, tag="refused"):
    """The request was certainly not applied."""

    reason: RefusedReason
    leader: NodeId | None = None
    address: Address | None = None  # of that leader, as the answering node knows it
    detail: str = ""  # more about the reason, for people


class AnswerUnknown(msgspec.Struct, frozen=True, array_like=True, tag="unknown"):
    """The request may have been applied, may still be applied, or may be lost."""


class CallAnswer(msgspec.Struct, frozen=True, array_like=True, tag="answer"):
    id: int
    outcome: AnswerDone | AnswerRefused | AnswerUnknown


class Watch(msgspec.Struct, frozen=True, array_like=True, tag="watch"):
    """A client wants to know of changes in a key range that are newer than `after`."""

    id: int  # chosen by the client, unique on its connection
    key: bytes
    end: bytes | None
    after: Revision
    with_keys: bool = False  # name the changed keys that the client may see


class Unwatch(msgspec.Struct, frozen=True, array_like=True, tag="unwatch"):
    id: int


class WatchWoken(msgspec.Struct, frozen=True, array_like=True, tag="woken"):
    """One or more keys in the watched range have changed."""

    id: int
    keys: tuple[bytes, ...] | None = None  # None: not asked for, too many, or not known


class WatchOver(msgspec.Struct, frozen=True, array_like=True, tag="watch_over"):
    """This watch has ended."""

    id: int
    why: str
    overloaded: bool = False
    not_allowed: bool = False


class Follow(msgspec.Struct, frozen=True, array_like=True, tag="follow"):
    """A client wants to know the leader, now and after each change."""


class LeaderAnnounced(msgspec.Struct, frozen=True, array_like=True, tag="led"):
    """The leader of `term`, as this voter knows it. Clients use it to find the leader; it does not prove leadership."""

    term: int
    leader: NodeId
    address: Address | None
    # The sender is about to transfer its leadership, so it will answer even after another voter leads.
    transferring: bool = False


class Ping(msgspec.Struct, frozen=True, array_like=True, tag="ping"):
    """A client asks whether the voter is alive."""


class Pong(msgspec.Struct, frozen=True, array_like=True, tag="pong"):
    pass


Frame = (
    Hello | Refuse | Bye | PeerMessage | Call | CallAnswer | OperatorRequest | OperatorAnswer
    | Watch | Unwatch | WatchWoken | WatchOver | Follow | LeaderAnnounced | Ping | Pong
)  # fmt: skip
Greeting = Hello | Refuse | Bye


class _Versions(msgspec.Struct, frozen=True, array_like=True, tag="hello"):
    versions: tuple[int, int]


_encoder = msgspec.msgpack.Encoder()
_codec: Final = FrameCodec[Frame](Frame)
_greeting_decoder: msgspec.msgpack.Decoder[Greeting] = msgspec.msgpack.Decoder(Greeting)
_versions_decoder: msgspec.msgpack.Decoder[_Versions | Refuse | Bye] = msgspec.msgpack.Decoder(
    _Versions | Refuse | Bye
)

encode_frame: Final = _codec.encode
decode_frame: Final = _codec.decode


def encode_frames(frames: Iterable[Frame]) -> bytes:
    return b"".join(map(encode_frame, frames))


def encoded_bytes(part: msgspec.Struct) -> int:
    """The encoded size of a part of a frame."""
    return len(_encoder.encode(part))


def decode_greeting(body: bytes) -> Greeting:
    """Decode the first frame of a connection. Raises ProtocolViolation; the message names the versions if they do not match."""
    try:
        first = _versions_decoder.decode(body)
        if isinstance(first, _Versions):
            low, high = first.versions
            if low > WIRE_VERSION_MAX or high < WIRE_VERSION_MIN:
                raise ProtocolViolation(
                    f"the other side speaks versions {low} to {high}, and this side {WIRE_VERSION_MIN} to {WIRE_VERSION_MAX}"
                )
        return _greeting_decoder.decode(body)
    except MALFORMED as error:
        raise ProtocolViolation(f"the first frame is not a hello: {error}") from error


def refusal_error(refuse: Refuse, who: str) -> IncumbentError:
    """The exception for a refusal by `who`."""
    text = f"{refuse.field}: {who} reports: {refuse.problem}; {refuse.fix}"
    match refuse.code:
        case RefuseCode.INPUT:
            return InvalidInput(refuse.field, f"{who} reports: {refuse.problem}", refuse.fix)
        case RefuseCode.IDENTITY:
            return IdentityMismatch(text)
        case RefuseCode.OVERLOADED:
            return Overloaded(text)
        case RefuseCode.PROTOCOL:
            return ProtocolViolation(text)
        case _:
            assert_never(refuse.code)
