"""Connections between simulated processes: bytes arrive once and in order, however late, or the connection breaks."""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from incumbent.ids import NodeId
from incumbent.net.address import Address
from incumbent.recipes.standby.streams import FrameStream
from incumbent.sim.kernel import Kernel
from incumbent.sim.network import MS, SimNetwork
from incumbent.sim.whole.process import Process

RESEND_NS: Final = 30 * MS
BREAK_NS: Final = 900 * MS
"""A connection breaks when its other host acknowledges nothing for this time. Shorter than the longest cuts."""
DIAL_S: Final = 0.5


class OrderedPath:
    """One direction of a connection. What the network loses is sent again, and what comes after it waits."""

    def __init__(
        self,
        kernel: Kernel,
        network: SimNetwork,
        sender: NodeId,
        to: NodeId,
        on_silence: Callable[[], None],
        break_ns: int = BREAK_NS,
    ) -> None:
        self._kernel, self._network = kernel, network
        self._link = sender, to
        self._on_silence = on_silence
        self._break_ns = break_ns
        self._waiting: deque[Callable[[], None]] = deque()
        self._arrives_ns = 0  # when the last one arrives
        self._silent_ns: int | None = None  # since when nothing was acknowledged

    def send(self, arrive: Callable[[], None]) -> None:
        self._waiting.append(arrive)
        if len(self._waiting) == 1:
            self._carry()

    def drop(self) -> None:
        """What has not left does not leave any more."""
        self._waiting.clear()

    def _carry(self) -> None:
        kernel, (sender, to) = self._kernel, self._link
        while self._waiting:
            delays_ns = (0,) if sender == to else self._network.delays_ns(sender, to)
            if not delays_ns:
                if self._silent_ns is None:
                    self._silent_ns = kernel.now_ns
                kernel.after(RESEND_NS, self._carry)
                if kernel.now_ns - self._silent_ns > self._break_ns:
                    self._on_silence()
                return
            self._silent_ns = None
            self._arrives_ns = max(self._arrives_ns, kernel.now_ns + delays_ns[0])
            kernel.after(self._arrives_ns - kernel.now_ns, self._waiting.popleft())


class SimStream(asyncio.Transport):
    """One end of a connection, in one process. The other end hears of its end as soon as the link works."""

    def __init__(self, process: Process, protocol: Callable[[], asyncio.Protocol]) -> None:
        super().__init__()
        self.process = process
        self.path: OrderedPath  # to the peer
        self.peer: SimStream | None = None  # until the other side has taken the connection
        self.ended = False
        self.closing = False
        self._make = protocol
        self._protocol: asyncio.Protocol | None = None  # until it begins
        self._reads = True
        self._held: deque[bytes | None] = deque()

    def begin(self) -> None:
        self._protocol = self._make()
        self._protocol.connection_made(self)

    def arrive(self, data: bytes | None) -> None:
        """From the network. None: the other end has closed."""
        self.process.call(partial(self._take, data))

    def _take(self, data: bytes | None) -> None:
        self._held.append(data)
        self._read()

    def _read(self) -> None:
        while self._reads and self._held and not self.ended:
            data = self._held.popleft()
            if data is None:
                self.closing = True
                self._end()
            elif self._protocol is not None:
                self._protocol.data_received(data)

    def _end(self) -> None:
        if not self.ended:
            self.ended = True
            if self._protocol is not None:
                self._protocol.connection_lost(None)

    def vanish(self) -> None:
        """The process is gone, or the host gave the connection up."""
        self.closing = True
        self.path.drop()
        self._tell(None)

    def _tell(self, data: bytes | None) -> None:
        if self.peer is not None:
            self.path.send(partial(self.peer.arrive, data))

    def break_off(self) -> None:
        if not self.closing:
            self.vanish()
            self.process.call(self._end)

    # asyncio.Transport

    def write(self, data: Any) -> None:
        if self.process.alive and not self.closing:
            self._tell(bytes(data))

    def close(self) -> None:
        if self.process.alive and not self.closing:
            self.closing = True
            self._tell(None)
            self.process.loop.call_soon(self._end)

    def abort(self) -> None:
        if self.process.alive and not self.closing:
            self.vanish()
            self.process.loop.call_soon(self._end)

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self.closing

    def pause_reading(self) -> None:
        self._reads = False

    def resume_reading(self) -> None:
        self._reads = True
        self.process.loop.call_soon(self._read)

    def get_write_buffer_size(self) -> int:
        """The simulated network takes everything at once."""
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None: ...

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return _SocketOptions() if name == "socket" else default


class _SocketOptions:
    def setsockopt(self, *_: int) -> None: ...


class SimListener:
    """Where a process takes connections."""

    def __init__(
        self,
        process: Process,
        make: Callable[[], FrameStream],
        release: Callable[[SimListener], None],
    ) -> None:
        self.process = process
        self._make, self._release = make, release
        self._streams: dict[FrameStream, None] = {}

    def make(self) -> FrameStream:
        stream = self._make()
        self._streams[stream] = None
        return stream

    def introduced(self, stream: FrameStream) -> None: ...

    def ended(self, stream: FrameStream) -> None:
        self._streams.pop(stream, None)

    async def close(self) -> None:
        self._release(self)
        for stream in tuple(self._streams):
            stream.close()
        for stream in tuple(self._streams):
            await stream.closed.wait()


class SimServer(NamedTuple):
    """Accepts connections for as long as its process lives."""

    process: Process
    make: Callable[[], asyncio.Protocol]


class SimConnections:
    """All connections of a world. `homes`: on which host each address is."""

    def __init__(
        self,
        kernel: Kernel,
        network: SimNetwork,
        homes: dict[Address, NodeId],
        *,
        break_ns: int = BREAK_NS,
        dial_s: float = DIAL_S,
        rejects: bool = False,
    ) -> None:
        """`rejects`: a cut link ends its connections and refuses new ones, instead of dropping their packets."""
        self._break_ns = 0 if rejects else break_ns
        self._dial_s = dial_s
        self._rejects = rejects
        self._kernel, self._network, self._homes = kernel, network, homes
        self._listeners: dict[Address, SimListener | SimServer] = {}
        self._streams: dict[Process, list[SimStream]] = {}

    def listen(self, process: Process, address: Address, make: Callable[[], FrameStream]) -> SimListener:
        def release(listener: SimListener) -> None:
            if self._listeners.get(address) is listener:
                del self._listeners[address]

        listener = self._listeners[address] = SimListener(process, make, release)
        return listener

    def serve(self, address: Address, server: SimServer) -> None:
        self._listeners[address] = server

    async def dial(
        self, process: Process, home: NodeId, stream: asyncio.Protocol, address: Address
    ) -> SimStream:
        """Raises OSError."""
        if self._rejects and (home, self._homes[address]) in self._network.cut:
            raise ConnectionRefusedError("a firewall rejects the connection")
        answer: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        caller = SimStream(process, lambda: stream)
        caller.path = self._path(caller, home, self._homes[address])
        caller.path.send(partial(self._ask, caller, home, address, answer))
        try:
            async with asyncio.timeout(self._dial_s):
                await answer
        except BaseException:
            caller.closing = True
            caller.path.drop()
            raise
        return caller

    def ended(self, process: Process) -> None:
        """The process is dead, and its host closes what it had."""
        for stream in self._streams.pop(process, ()):
            if not stream.ended:
                stream.vanish()

    def _path(self, sender: SimStream, home: NodeId, to: NodeId) -> OrderedPath:
        return OrderedPath(self._kernel, self._network, home, to, sender.break_off, self._break_ns)

    def _ask(self, caller: SimStream, home: NodeId, address: Address, answer: asyncio.Future[None]) -> None:
        """The wish to connect has arrived."""
        listener = self._listeners.get(address)
        if listener is None or not listener.process.alive:
            refusal = OrderedPath(self._kernel, self._network, self._homes[address], home, lambda: None)
            refusal.send(lambda: caller.process.call(partial(_refused, answer)))
            return
        called = SimStream(listener.process, listener.make)
        called.path = self._path(called, self._homes[address], home)
        called.peer, caller.peer = caller, called
        for stream in (caller, called):
            here = self._streams.setdefault(stream.process, [])
            here[:] = [one for one in here if not one.ended]
            here.append(stream)
        listener.process.call(called.begin)
        called.path.send(lambda: caller.process.call(partial(_connected, caller, answer)))


def _connected(caller: SimStream, answer: asyncio.Future[None]) -> None:
    if answer.done():  # it took too long
        caller.ended = True
        caller.vanish()
        return
    caller.begin()
    answer.set_result(None)


def _refused(answer: asyncio.Future[None]) -> None:
    if not answer.done():
        answer.set_exception(ConnectionRefusedError("no process listens there"))
