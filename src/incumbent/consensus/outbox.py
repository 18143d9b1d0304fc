"""The output of steps, until `ready()` takes it. Shared by all protocols. PURE."""

from dataclasses import dataclass, field

from incumbent.consensus.api import (
    Envelope,
    Message,
    Note,
    Placed,
    ReadReady,
    ReplicaRefused,
    ReplicaRefusedReason,
    Snapshot,
    SnapshotPiece,
)
from incumbent.ids import NodeId, RequestId


@dataclass(slots=True)
class Outbox:
    now: list[Envelope] = field(default_factory=list)  # true whatever the disk does
    # Sent only after the next record is durable. Only the newest message of each kind is kept for each peer: during a write
    # that hangs, requests keep coming, and their answers would pile up.
    after: dict[tuple[NodeId, str], Message] = field(default_factory=dict)
    placed: list[Placed] = field(default_factory=list)
    refused: list[ReplicaRefused] = field(default_factory=list)
    transferred: list[RequestId] = field(default_factory=list)
    install: Snapshot | None = None  # from another node: the machine is reset to it
    pieces: list[SnapshotPiece] = field(default_factory=list)  # for the next record
    reads: list[ReadReady] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)

    def send_now(self, to: NodeId, message: Message) -> None:
        """Send a message that depends on nothing in the next record: pre-votes, appends, and heartbeats of a durable term."""
        self.now.append(Envelope(to, message))

    def send_after(self, to: NodeId, message: Message) -> None:
        """Send a message after the next record is durable: vote requests, and everything that grants or acknowledges."""
        self.after[to, type(message).__name__] = message

    @property
    def needs_record(self) -> bool:
        """Whether some of this output is part of the next record, or must wait for it."""
        return bool(self.after or self.pieces or self.install)

    def take_after(self) -> list[Envelope]:
        return [Envelope(to, message) for (to, _), message in self.after.items()]

    def refuse(self, request: RequestId, why: ReplicaRefusedReason) -> None:
        self.refused.append(ReplicaRefused(request, why))

    def withdraw(self, kind: type) -> None:
        """Take back the messages of a kind that have not been sent yet, because they are no longer true."""
        self.after = {key: message for key, message in self.after.items() if key[1] != kind.__name__}

    def __bool__(self) -> bool:
        return bool(
            self.now
            or self.after
            or self.placed
            or self.refused
            or self.transferred
            or self.reads
            or self.notes
            or self.install
        )
