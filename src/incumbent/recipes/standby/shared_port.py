"""Lets all shards of a node use one port. A connection's first frame names its shard."""

from collections.abc import Callable

from incumbent.errors import ProtocolViolation
from incumbent.net.address import Address
from incumbent.recipes.standby.frames import ClientJoins, JoinRefused, ReplicaJoins, StandbyFrame
from incumbent.recipes.standby.host import ReplicaListener, StandbyHost
from incumbent.recipes.standby.streams import FrameStream


class SharedPort:
    def __init__(self, name: str, host: StandbyHost) -> None:
        self.name, self.host = name, host
        self.shards: dict[str, ShardHost] = {}
        self.listener: ReplicaListener

    def listen(self, address: Address) -> ReplicaListener:
        """The caller must close the result. Raises OSError."""
        self.listener = self.host.listen(
            address, lambda: FrameStream(self._route, on_closed=self.listener.ended)
        )
        return self.listener

    def _route(self, stream: FrameStream, frame: StandbyFrame) -> None:
        if not isinstance(frame, ClientJoins | ReplicaJoins):
            raise ProtocolViolation(f"received an unexpected {type(frame).__name__} message")
        shard = self.shards.get(frame.name)
        if shard is not None and shard.accept is not None:
            shard.streams.add(stream)
            stream.use_callbacks_of(shard.accept())
            stream.take(frame)
            return
        if shard is None:
            problem = f"this node serves {self.name!r} with shards={len(self.shards)}, not {frame.name!r}"
            stream.send(JoinRefused(problem, retry=False, field="name or shards"))
        else:  # closing without a response would look like a TLS mismatch
            stream.send(JoinRefused("the shard's journal is not open yet", retry=True))
        stream.close()


class ShardHost(StandbyHost):
    """One shard's host, which is also its listener."""

    def __init__(self, port: SharedPort, name: str) -> None:
        self.security, self._port = port.host.security, port
        self.accept: Callable[[], FrameStream] | None = None
        self.streams: set[FrameStream] = set()
        port.shards[name] = self

    def listen(self, address: Address, make: Callable[[], FrameStream]) -> ReplicaListener:  # noqa: ARG002
        self.accept = make
        return self

    def introduced(self, stream: FrameStream) -> None:
        self._port.listener.introduced(stream)

    def ended(self, stream: FrameStream) -> None:
        self.streams.discard(stream)
        self._port.listener.ended(stream)

    async def close(self) -> None:
        self.accept = None
        for stream in self.streams:
            stream.close()
