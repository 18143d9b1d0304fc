"""What replicas and clients of a standby say to each other."""

from typing import Final

import msgspec

from incumbent.net.framing import FrameCodec
from incumbent.recipes.log.messages import LogAcknowledged, LogCut, LogPosition, LogRecords
from incumbent.recipes.standby.sequencer import OrderAnswer

VERSION: Final = 1
ORDER_BYTES_MAX: Final = 1 << 20
NO_DUMP: Final = -1
"""The checksum in a SnapshotReport if the dump raised."""


class ReplicaJoins(msgspec.Struct, frozen=True, array_like=True, tag="joins"):
    """A follower's first frame. A LogPosition follows. The leader responds with an OutputsDigest or a JoinRefused."""

    version: int
    name: str
    node: str
    process: str
    history: int
    epoch: int
    rules_known: int = 1  # the newest version of the state machine's rules that the replica has
    takes_queries: bool = True  # release 0.8.0 sends no ApplyQuery without it
    snapshot_every: int = 0
    address: str = ""  # empty up to release 0.5.0, which is rejected


class ClientJoins(msgspec.Struct, frozen=True, array_like=True, tag="client"):
    """A client's first frame. The replica answers with ReplicaLeads, and again at each change."""

    version: int
    name: str


class ReplicaLeads(msgspec.Struct, frozen=True, array_like=True, tag="leads"):
    """Whether the replica that says it is the active one."""

    leads: bool
    epoch: int
    history: int
    addresses: tuple[str, ...] = ()  # of the replicas that it knows
    lists_all: bool = False  # `addresses` has every replica that can take over
    leaders: tuple[str, ...] | None = None  # the latest ones' random process IDs, which identify the group


class DialReport(msgspec.Struct, frozen=True, array_like=True, tag="dialed"):
    """Whether the leader has reached a follower at the address in its ReplicaJoins."""

    reached: bool


class JoinRefused(msgspec.Struct, frozen=True, array_like=True, tag="refused"):
    """The last frame before a close."""

    problem: str
    retry: bool  # whether the same may be accepted later
    field: str = "name"  # the client's argument that is wrong


class SnapshotPart(msgspec.Struct, frozen=True, array_like=True, tag="part"):
    """A part of a snapshot of the records below `end`. A leader continues with the records from there on."""

    end: int
    epoch: int  # of the last record below
    data: bytes
    last: bool


class ReplicaDigest(msgspec.Struct, frozen=True, array_like=True, tag="digest"):
    """The CRC-32 of the leader's state after the records below `end`."""

    end: int
    crc: int


class OutputsDigest(msgspec.Struct, frozen=True, array_like=True, tag="outputs digest"):
    """The CRC-32 of the leader's outputs for the records between two snapshot positions."""

    start: int
    end: int
    crc: int
    code: int = 0  # the leader's `code_checksum`


class SnapshotTurn(msgspec.Struct, frozen=True, array_like=True, tag="turn"):
    """What a replica does at snapshot positions. At those that neither field covers, it waits."""

    skip_below: int
    dump_through: int


class SnapshotReport(msgspec.Struct, frozen=True, array_like=True, tag="saved"):
    """A follower has stored its own snapshot. It sends this only to a leader that has sent a SnapshotTurn."""

    end: int
    crc: int
    dump_s: float


class SnapshotQuery(msgspec.Struct, frozen=True, array_like=True, tag="fetch"):
    """A follower that still has its snapshot of the records below `end` responds with SnapshotParts."""

    end: int


class ApplyQuery(msgspec.Struct, frozen=True, array_like=True, tag="query"):
    """A follower that has tried the record at `offset` responds with an ApplyReport."""

    offset: int


class ApplyReport(msgspec.Struct, frozen=True, array_like=True, tag="result"):
    offset: int
    raised: bool


class SessionOpens(msgspec.Struct, frozen=True, array_like=True, tag="opens"):
    session: bytes


class SessionCloses(msgspec.Struct, frozen=True, array_like=True, tag="closes"):
    session: bytes


class Orders(msgspec.Struct, frozen=True, array_like=True, tag="orders", gc=False):
    """Consecutive orders of one session."""

    session: bytes
    first: int
    orders: tuple[bytes, ...]


class Answers(msgspec.Struct, frozen=True, array_like=True, tag="answers", gc=False):
    session: bytes
    answers: tuple[OrderAnswer, ...]


class Subscribes(msgspec.Struct, frozen=True, array_like=True, tag="subscribes"):
    """Send all outputs from number `first` on."""

    first: int


class Outputs(msgspec.Struct, frozen=True, array_like=True, tag="outputs", gc=False):
    """`gone`: the outputs below `first` that were asked for are not kept any more."""

    first: int
    token: int
    outputs: tuple[bytes, ...]
    gone: bool = False


StandbyFrame = (
    ReplicaJoins | ClientJoins | ReplicaLeads | JoinRefused | LogPosition | LogAcknowledged | LogCut | LogRecords
    | SnapshotPart | ReplicaDigest | SessionOpens | SessionCloses | Orders | Answers | Subscribes | Outputs
    | ApplyQuery | ApplyReport | OutputsDigest | SnapshotTurn | SnapshotReport | SnapshotQuery | DialReport
)  # fmt: skip

CODEC: Final = FrameCodec[StandbyFrame](StandbyFrame)
