"""A replica's listener: admits followers and clients, and passes their frames to the active replica."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from incumbent.errors import ProtocolViolation
from incumbent.net.address import Address
from incumbent.recipes.log.messages import LogAcknowledged, LogPosition
from incumbent.recipes.standby.active import ActiveReplica
from incumbent.recipes.standby.cell import StandbyCell
from incumbent.recipes.standby.frames import (
    VERSION,
    ApplyReport,
    ClientJoins,
    JoinRefused,
    Orders,
    ReplicaJoins,
    ReplicaLeads,
    SessionCloses,
    SessionOpens,
    SnapshotPart,
    SnapshotReport,
    StandbyFrame,
    Subscribes,
)
from incumbent.recipes.standby.host import ReplicaListener, StandbyHost
from incumbent.recipes.standby.streams import FrameStream

EARLY_FRAMES_MAX: Final = 2
"""A follower says who it is and where its log ends, and then waits."""


class ReplicaServer:
    def __init__(
        self, name: str, host: StandbyHost, cell: Callable[[], StandbyCell], is_elected: Callable[[], bool]
    ) -> None:
        self.active: ActiveReplica | None = None
        self._name, self._host, self._cell, self._is_elected = name, host, cell, is_elected
        self._early: dict[FrameStream, list[StandbyFrame]] = {}  # of followers that read the cell first
        self._clients: dict[FrameStream, None] = {}  # in the order in which they came
        self._listener: ReplicaListener

    def listen(self, address: Address) -> ReplicaListener:
        """The caller must close the result. Raises OSError."""
        self._listener = self._host.listen(address, self._accept)
        return self._listener

    def begin_term(self, active: ActiveReplica) -> None:
        self.active = active
        self._tell_clients()
        early, self._early = self._early, {}
        for stream, frames in early.items():
            stream.take(*frames)

    def end_term(self) -> None:
        """Also for a term in which this replica did not become active."""
        active, self.active = self.active, None
        if active is not None:
            active.end()
            self._tell_clients()
        early, self._early = self._early, {}
        for stream in early:
            stream.close()

    def _accept(self) -> FrameStream:
        return FrameStream(self._take, on_closed=self._closed, on_drained=self._drained)

    def _take(self, stream: FrameStream, frame: StandbyFrame) -> None:
        active, node = self.active, stream.follower
        if active is None and self._is_elected() and isinstance(frame, ReplicaJoins | LogPosition):
            # This replica was written into the cell, and begins in a moment.
            waiting = self._early.setdefault(stream, [])
            if len(waiting) == EARLY_FRAMES_MAX:
                raise ProtocolViolation("a follower sent a message before it was accepted")
            waiting.append(frame)
            return
        match frame:
            case ReplicaJoins():
                problem = (
                    self._host.security.not_a_node(stream)
                    or self._refusal(frame.version, frame.name)
                    or (active.refusal(frame) if active else "")
                )
                if (
                    problem
                    or active is None
                    or frame.epoch != active.epoch
                    or frame.history != self._cell().history
                ):
                    stream.send(
                        JoinRefused(
                            problem or "this replica is not the leader of the requested epoch",
                            retry=not problem,
                        )
                    )
                    stream.close()
                    return
                stream.follower = frame.node
                self._listener.introduced(stream)
                active.follower_joined(stream, frame)
            case ClientJoins():
                if problem := self._refusal(frame.version, frame.name):
                    stream.send(JoinRefused(problem, retry=False))
                    stream.close()
                    return
                self._clients[stream] = None
                self._listener.introduced(stream)
                stream.send(self._leads())
            case LogPosition() | LogAcknowledged() if node and active is not None:
                active.follower_said(node, frame)
            case ApplyReport() if node and active is not None:
                active.follower_applied(node, frame)
            case SnapshotReport() | SnapshotPart() if node and active is not None:
                active.turns.heard(node, frame)
            case SessionOpens() | SessionCloses() | Orders() | Subscribes() if stream in self._clients:
                self._serve_client(stream, frame)
            case _:
                raise ProtocolViolation(f"received an unexpected {type(frame).__name__} message")

    def _serve_client(
        self, stream: FrameStream, frame: SessionOpens | SessionCloses | Orders | Subscribes
    ) -> None:
        """What comes to a replica that is not active is dropped: the client was told, and sends it again to the one that is."""
        active = self.active
        if active is None:
            return
        match frame:
            case SessionOpens():
                active.opens(stream, frame)
            case SessionCloses():
                active.closes(frame)
            case Orders():
                active.orders(stream, frame)
            case Subscribes():
                active.subscribes(stream, frame)

    def _refusal(self, version: int, name: str) -> str:
        if version != VERSION:
            return f"protocol version {version} is not supported, only {VERSION}: use the same release everywhere"
        return "" if name == self._name else f"this is a replica of {self._name!r}, not of {name!r}"

    def _leads(self) -> ReplicaLeads:
        return ReplicaLeads(self.active is not None, self._cell().epoch, self._cell().history)

    def _tell_clients(self) -> None:
        for stream in self._clients:
            stream.send(self._leads())

    def _closed(self, stream: FrameStream) -> None:
        self._listener.ended(stream)
        self._clients.pop(stream, None)
        self._early.pop(stream, None)
        if self.active is not None:
            self.active.client_left(stream)
            if stream.follower:
                self.active.follower_left(stream.follower, stream)

    def _drained(self, stream: FrameStream) -> None:
        if self.active is not None:
            self.active.drained(stream)
