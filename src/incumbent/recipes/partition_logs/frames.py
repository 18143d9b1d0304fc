"""What the nodes of partitions with logs, and their clients, say to each other."""

from typing import Final

import msgspec

from incumbent.net.framing import FrameCodec
from incumbent.net.streams import MESSAGE_FRAME_BYTES_MAX
from incumbent.recipes.log.messages import LogAcknowledged, LogCut, LogPosition, LogRecords
from incumbent.recipes.partition_logs.local import CopyOutline

VERSION: Final = 1
BODY_BYTES_MAX: Final = MESSAGE_FRAME_BYTES_MAX - 64
"""Of a request or a response."""


class NodeFollows(msgspec.Struct, frozen=True, array_like=True, tag="node"):
    """The first frame of a node that follows the other one, in the partitions that this one leads."""

    version: int
    name: str
    node: str
    disk: str
    id: str  # of its membership: leaders report it by this
    takes_tables: bool = True  # release 0.8.0 sends no TableNews without it
    level: int = 1  # likewise for LogStart, OutlinesWanted and LinkProbe
    peer: str = ""  # the node that it means to reach; empty up to release 0.4.0, which is rejected


class ClientAsks(msgspec.Struct, frozen=True, array_like=True, tag="client"):
    """A client's first frame. The node answers with TableNews, and again at each change."""

    version: int
    name: str
    takes_redirects: bool = False  # Redirected and NodeStops; release 0.8.0 neither sets nor reads it


class Unwelcome(msgspec.Struct, frozen=True, array_like=True, tag="unwelcome"):
    """The last frame before a close."""

    problem: str
    field: str = "name"  # the cause, for a client


class LogStart(msgspec.Struct, frozen=True, array_like=True, tag="start", gc=False):
    """From the leader: it has deleted the records below `start`, all of which were committed."""

    epoch: int
    start: int
    start_epoch: int  # of the last deleted record
    restarts: bool  # the follower's log does not reach `start`, and has to begin again there


class LogFrame(msgspec.Struct, frozen=True, array_like=True, tag="log", gc=False):
    """A message of one partition's log."""

    partition: int
    message: LogPosition | LogAcknowledged | LogCut | LogRecords | LogStart


class OutlinesWanted(msgspec.Struct, frozen=True, array_like=True, tag="compare"):
    """From the coordinator, about partitions without a leader."""

    partitions: tuple[int, ...]


class OutlinesFound(msgspec.Struct, frozen=True, array_like=True, tag="outlines"):
    """The response to OutlinesWanted: see `recovery.DiskReport`."""

    is_complete: bool
    torn: tuple[str, ...]
    nodes: tuple[str, ...]
    copies: dict[int, tuple[int, CopyOutline]]


class LinkProbe(msgspec.Struct, frozen=True, array_like=True, tag="probe"):
    """Sent to followers regularly. They send it back, and also send one when `disk_full` changes."""

    disk_full: bool = False
    # From a follower: it is about to lead again. From the leader: it has finished the requests that this would
    # interrupt. Release 0.8.0 ignores it.
    handover: bool = False


class TableNews(msgspec.Struct, frozen=True, array_like=True, tag="table"):
    """Who leads which partition: an encoded PartitionTable."""

    table: bytes


class PartitionRequest(msgspec.Struct, frozen=True, array_like=True, tag="request", gc=False):
    id: int  # chosen by the client, unique on its connection
    partition: int
    epoch: int  # the one in which the node leads, as far as the client knows
    body: bytes


class PartitionAnswer(msgspec.Struct, frozen=True, array_like=True, tag="answer", gc=False):
    id: int
    body: bytes


class AskAgain(msgspec.Struct, frozen=True, array_like=True, tag="again"):
    """The redirect of release 0.8.0, and for its clients. The request may have been applied.

    It is left out if the table has a newer epoch, because such a client then repeats all its requests.
    """

    id: int


class Redirected(msgspec.Struct, frozen=True, array_like=True, tag="redirected"):
    """The node does not lead the partition in the request's epoch, or lost it before the request was done."""

    id: int
    epoch: int  # of the request
    was_seen: bool  # by the service, so it may have been applied


class NodeStops(msgspec.Struct, frozen=True, array_like=True, tag="stops"):
    """Of this connection's requests without a response, the service has seen only these, and will see no more."""

    seen: tuple[int, ...]


class BodyRefused(msgspec.Struct, frozen=True, array_like=True, tag="refused"):
    """Nothing was done, and the same request will be refused again."""

    id: int
    field: str
    problem: str
    fix: str
    compacted: bool = False
    disk_full: bool = False


class AnswerFailed(msgspec.Struct, frozen=True, array_like=True, tag="failed"):
    """The node's program raised an error: the request may have been done."""

    id: int
    problem: str


PartitionFrame = (
    NodeFollows | ClientAsks | Unwelcome | LogFrame | TableNews | OutlinesWanted | OutlinesFound | LinkProbe
    | PartitionRequest | PartitionAnswer | AskAgain | Redirected | NodeStops | BodyRefused | AnswerFailed
)  # fmt: skip
CODEC: Final = FrameCodec[PartitionFrame](PartitionFrame)
