"""The network of one voter: it listens, dials every other voter, and checks the hello of each connection.

A voter sends messages only on connections that it dialled. It dials each peer twice: heartbeats use the first connection, entries and
snapshots use the second one, `bulk`. So a heartbeat does not wait behind a snapshot on a slow link. If the first connection that a peer
dialled closes without Bye, the peer's process has probably died. gRPC and HTTP would hide that.

Messages may get lost: a message without a connection, or that does not fit the buffer, is dropped and counted. Raft sends it again.
The network starts before the cluster is formed, because nodes form a cluster by their hellos (`formation`).
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final, Protocol

import msgspec

from incumbent.consensus.api import Envelope, Message, Note
from incumbent.errors import ProtocolViolation, invariant
from incumbent.ids import NodeId, name_of
from incumbent.net.address import Address
from incumbent.net.connection_slots import ConnectionSlot, ConnectionSlots
from incumbent.net.tls import Tls, accept, dial
from incumbent.system import readiness
from incumbent.system.backoff import Backoff
from incumbent.system.open_files import descriptors_max
from incumbent.system.tasks import gather, start_task
from incumbent.system.unmocked import sleep
from incumbent.voter.transport.certificates import examine_certificate
from incumbent.voter.transport.connection import LIMITS, FrameConnection, NetworkLimits
from incumbent.voter.transport.formation import examine, id_of
from incumbent.voter.transport.frames import (
    Bye,
    Frame,
    Hello,
    PeerMessage,
    Pong,
    Refuse,
    RefuseCode,
    SpeakerKind,
)
from incumbent.voter.transport.liveness import expect_pongs, send_pongs

ACCEPTED_AT_ONCE_MAX: Final = 100
HOSTS_NOTED_MAX: Final = 1024
ACCEPT_PAUSE_S: Final = 0.1
"""How long to accept nothing after the system refused a connection. The usual reason: no free file descriptors."""


class MessageCodec(Protocol):
    """Encodes the messages of the consensus protocol."""

    def encode(self, message: Message, /) -> bytes: ...

    def decode(self, data: bytes, /) -> Message: ...

    def is_bulk(self, message: Message, /) -> bool:
        """Whether the message uses the bulk connection, because it can be large."""
        ...


@dataclass(slots=True)
class PeerLink:
    """The connections to one peer."""

    name: str
    address: Address
    outgoing: FrameConnection | None = None  # the first connection that this node dialled
    incoming: FrameConnection | None = None  # the first connection that the peer dialled
    bulk: FrameConnection | None = (
        None  # the bulk connection that this node dialled; it closes with `outgoing`
    )
    incoming_bulk: FrameConnection | None = (
        None  # the bulk connection that the peer dialled; it closes with `incoming`
    )
    bulk_dialler: asyncio.Task[None] | None = None
    # set when the peer dialled this node: it is alive, so dial it now
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    last_note: tuple[str, str] = ("", "")
    dialled_with: Hello | None = None  # this node's hello when it began the handshake for `outgoing`

    @property
    def hello(self) -> Hello | None:
        """The newest hello of the peer on an open connection."""
        for connection in (self.incoming, self.outgoing):
            if connection is not None and connection.is_open:
                return connection.hello
        return None


class Network:
    """Implements ports.Transport. All callbacks run in the event loop, and none of them during `send`."""

    def __init__(
        self,
        hello: Hello,
        peers: Mapping[str, Address],
        codec: MessageCodec,
        random: Random,
        *,
        on_hello: Callable[[Hello], None],
        on_refused: Callable[[str, Refuse], None],
        on_call: Callable[[FrameConnection, Frame], None],
        on_note: Callable[[Note], None],
        limits: NetworkLimits = LIMITS,
        tls: Tls | None = None,
    ) -> None:
        self.counts: Counter[str] = Counter()
        self._hello = hello
        self._links = {name: PeerLink(name, peers[name]) for name in sorted(peers) if name != hello.node}
        self._codec = codec
        self._random = random
        self._on_hello = on_hello
        self._on_refused = on_refused
        self._on_call = on_call
        self._on_note = on_note
        self._limits = limits
        self._tls = tls
        self._on_message: Callable[[NodeId, Message], None] | None = None
        self._on_peer_lost: Callable[[NodeId], None] | None = None
        self._listener: socket.socket | None = None
        self._introducing: set[asyncio.Task[None]] = set()  # accepted connections in their TLS handshake
        self._dialers: dict[str, asyncio.Task[None]] = {}
        self._connections: set[FrameConnection] = set()
        self._strangers = ConnectionSlots(limits.handshakes_max)  # accepted connections without a hello
        self._guests = ConnectionSlots(limits.clients_max)  # clients that have not renewed a session
        # clients that have renewed a session; newcomers never replace them
        self._members: set[FrameConnection] = set()
        self._noted_s: dict[
            str, float
        ] = {}  # by host, when the next note about a failed handshake is allowed
        self._descriptors_max = descriptors_max() - limits.descriptors_kept
        self._closing = False

    async def open(self, listener: socket.socket) -> None:
        """Accept connections on `listener`, and dial every peer."""
        listener.setblocking(False)
        self._listener = listener
        self._listen()
        for link in self._links.values():
            self._start_dialling(link)

    def set_peers(self, peers: Mapping[str, Address]) -> None:
        """Replace the peers and their addresses. Connections to nodes that are not in `peers` are closed."""
        if self._closing:
            return
        for name in self._links.keys() - peers.keys():
            link = self._links.pop(name)
            self._dialers.pop(name).cancel()
            if link.bulk_dialler is not None:
                link.bulk_dialler.cancel()
            for connection in (link.outgoing, link.bulk, link.incoming):
                if connection is not None:
                    connection.bye()
        for name, address in peers.items():
            known = self._links.get(name)
            if known is None:
                link = self._links[name] = PeerLink(name, address)
                self._start_dialling(link)
            elif known.address != address:
                known.address = address
                known.wake.set()
                if known.outgoing is not None:
                    known.outgoing.bye()  # it is dialled again, at the new address

    def _start_dialling(self, link: PeerLink) -> None:
        self._dialers[link.name] = start_task(self._dial(link), name=f"incumbent dials {link.name}")

    async def close(self) -> None:
        """Say Bye on every connection, then close it. Takes at most `linger_max_s`."""
        self._closing = True
        tasks = self._stop_tasks()
        await asyncio.gather(*tasks, return_exceptions=True)
        ending = list(self._connections)
        for connection in ending:
            connection.bye()
        await gather(*(connection.closed.wait() for connection in ending))

    def abort(self) -> None:
        """Close every connection at once and without Bye, as if this process had died."""
        self._closing = True
        self._stop_tasks()
        for connection in list(self._connections):
            connection.abort()

    def _stop_tasks(self) -> list[asyncio.Task[None]]:
        self._stop_listening()
        seconds = [link.bulk_dialler for link in self._links.values() if link.bulk_dialler is not None]
        tasks = [*self._dialers.values(), *seconds, *self._introducing]
        for task in tasks:
            task.cancel()
        return tasks

    def announce(self, hello: Hello) -> None:
        """Send the new hello to every connected peer and client. It has the members and their addresses."""
        self._hello = hello
        for link in self._links.values():
            for connection in (link.incoming, link.outgoing):
                if connection is not None:
                    connection.send(hello)
        for connection in self._connections:
            if connection.hello is not None and connection.hello.kind is SpeakerKind.CLIENT:
                connection.send(hello)

    def peers(self) -> dict[str, Address]:
        """The addresses of the peers that this node dials."""
        return {name: link.address for name, link in self._links.items()}

    def heard(self) -> dict[str, Hello]:
        """The newest hello of each peer with an open connection."""
        return {name: link.hello for name, link in self._links.items() if link.hello is not None}

    def connected(self) -> dict[str, bool]:
        """Whether each peer can be sent to now, for status output."""
        return {name: link.outgoing is not None for name, link in self._links.items()}

    # ports.Transport

    def start(
        self, on_message: Callable[[NodeId, Message], None], on_peer_lost: Callable[[NodeId], None]
    ) -> None:
        self._on_message = on_message
        self._on_peer_lost = on_peer_lost

    def send(self, envelopes: Sequence[Envelope]) -> None:
        used: set[FrameConnection] = set()
        for to, message in envelopes:
            link = self._links.get(name_of(to))
            connection = None if link is None else link.outgoing
            if link is not None and link.bulk is not None and self._codec.is_bulk(message):
                connection = link.bulk
            if connection is None or connection.hello is None or id_of(connection.hello) != to:
                self.counts["dropped_unconnected"] += 1
                continue
            payload = self._codec.encode(message)
            invariant(
                len(payload) < self._limits.frame_bytes_max - 16, "a message fits a frame", size=len(payload)
            )
            if not connection.send(PeerMessage(payload)):
                self.counts["dropped_full"] += 1
            used.add(connection)
        for connection in used:
            connection.flush()  # write now, so that the followers store the entries while this voter does

    # dialling

    async def _dial(self, link: PeerLink) -> None:
        """Keep one outgoing connection to the peer. The pause between attempts doubles up to a limit, and ends when the peer dials."""
        backoff = Backoff(self._random, min_s=self._limits.backoff_min_s, max_s=self._limits.backoff_max_s)
        backoff.next_s()  # the shortest pause is only for a connection that has worked
        while True:
            link.wake.clear()
            connection = await self._connect(link)
            if connection is not None:
                await connection.closed.wait()
                if connection.hello is not None:
                    backoff.reset()
            try:
                async with asyncio.timeout(backoff.next_s()):
                    await link.wake.wait()
                    # Without this pause, a peer that dials and refuses this node would cause a tight loop.
                    await sleep(self._limits.backoff_min_s)
            except TimeoutError:
                pass

    async def _dial_bulk(self, link: PeerLink, first: FrameConnection) -> None:
        """Keep the bulk connection open for as long as the first one is. Without it, all messages use the first one."""
        while first.is_open:
            connection = await self._connect(link, bulk=True)
            if connection is not None:
                await connection.closed.wait()
            await sleep(self._random.uniform(self._limits.backoff_min_s, self._limits.backoff_max_s))

    async def _connect(self, link: PeerLink, *, bulk: bool = False) -> FrameConnection | None:
        connection = FrameConnection(
            self._limits,
            on_connected=partial(self._on_dialled, link, bulk=bulk),
            on_frame=lambda connection, frame: self._on_dialled_frame(link, connection, frame, bulk=bulk),
            on_closed=lambda connection: self._on_dialled_closed(link, connection),
        )
        try:
            async with asyncio.timeout(self._limits.connect_timeout_s):
                transport = await dial(lambda: connection, link.address, self._tls)
        except (OSError, TimeoutError) as error:
            self._note(link, "unreachable", str(error) or type(error).__name__)
            return None
        if transport.get_extra_info("sockname") == transport.get_extra_info("peername"):
            # The system can choose the dialled port as the local port. Then the socket is connected to itself.
            connection.abort()
        return connection

    def _on_dialled(self, link: PeerLink, connection: FrameConnection, *, bulk: bool) -> None:
        self._connections.add(connection)
        if not bulk:
            link.dialled_with = self._hello
        connection.send(msgspec.structs.replace(self._hello, bulk=bulk))

    def _on_dialled_frame(
        self, link: PeerLink, connection: FrameConnection, frame: Frame, *, bulk: bool
    ) -> None:
        match frame:
            case Hello():
                refuse = examine(self._hello, frame)
                if refuse is None and (refuse := _wrong_name(link, frame)) is not None:
                    # the addresses in this node's own configuration are wrong
                    self._on_refused(link.name, refuse)
                if refuse is None:
                    refuse = examine_certificate(connection.names, frame)
                if refuse is not None:
                    self._refuse_peer(link, connection, refuse)
                    return
                _check_same_owner(connection, frame)
                self._open(connection, frame, expect_pongs)
                if bulk:
                    link.bulk = connection
                    return
                if link.outgoing is not connection:
                    self._keep_bulk(link, connection)
                    if link.dialled_with != self._hello:
                        connection.send(self._hello)  # it was announced during the handshake
                link.outgoing = connection
                self._note(link, "connected", frame.disk)
                self._on_hello(frame)
            case Refuse():
                self._note(link, "refused_there", f"{frame.field}: {frame.problem}; {frame.fix}")
                self._on_refused(link.name, frame)
            case Bye() | Pong():
                pass
            case _:
                raise ProtocolViolation(
                    "the voter sent an unexpected frame on a connection that this node opened"
                )

    def _keep_bulk(self, link: PeerLink, first: FrameConnection) -> None:
        if link.bulk_dialler is not None:
            link.bulk_dialler.cancel()
        dialling = self._dial_bulk(link, first)
        link.bulk_dialler = start_task(dialling, name=f"incumbent dials {link.name} for bulk")

    def _on_dialled_closed(self, link: PeerLink, connection: FrameConnection) -> None:
        self._connections.discard(connection)
        if link.bulk is connection:
            link.bulk = None
        if link.outgoing is connection:
            link.outgoing = None
            if link.bulk is not None:
                link.bulk.bye()
        # After a Bye or Refuse, TLS reports data that was still in flight as an error. The peer was reachable.
        if connection.hello is None and connection.failure and not connection.ended:
            self._note(link, "unreachable", connection.failure)

    # accepting

    def _listen(self) -> None:
        if self._listener is not None:
            readiness.add_reader(self._listener.fileno(), self._on_strangers)

    def _stop_listening(self) -> None:
        listener, self._listener = self._listener, None
        if listener is not None:
            readiness.remove_reader(listener.fileno())
            listener.close()

    def _on_strangers(self) -> None:
        """Accept waiting connections, but only a few in each turn of the event loop, so that open connections are served too."""
        assert self._listener is not None
        for _ in range(ACCEPTED_AT_ONCE_MAX):
            if (wait_s := self._strangers.wait_s()) > 0:
                self._pause_listening(wait_s)
                return
            try:
                sock, address = self._listener.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except (
                OSError
            ) as error:  # usually no file descriptors are free; the connections wait in the kernel's queue
                self._on_note(Note("network_cannot_accept", {"why": str(error)}))
                self._pause_listening(ACCEPT_PAUSE_S)
                return
            sock.setblocking(False)
            connection = FrameConnection(
                self._limits,
                on_connected=self._on_accepted,
                on_frame=self._on_accepted_frame,
                on_closed=self._on_accepted_closed,
            )
            if self._strangers.add(connection, sock, address[0]):
                self.counts["refused_handshakes"] += 1
            task = start_task(self._introduce(connection, sock, address[0]), name="incumbent shakes hands")
            self._introducing.add(task)
            task.add_done_callback(partial(self._introduced, sock))
            if self._is_short_of_descriptors(sock):
                self.counts["refused_descriptors"] += self._guests.close_one() or self._strangers.close_one()
                return  # accept no other one before it is closed

    def _is_short_of_descriptors(self, sock: socket.socket) -> bool:
        """The system gives the lowest free number, so a high number means that few descriptors are left. The log needs some of them."""
        return 0 < self._descriptors_max <= sock.fileno()

    def _pause_listening(self, seconds: float) -> None:
        """New connections wait in the kernel's queue meanwhile."""
        assert self._listener is not None
        loop = asyncio.get_running_loop()
        readiness.remove_reader(self._listener.fileno())
        loop.call_later(seconds, self._listen)

    async def _introduce(self, connection: FrameConnection, sock: socket.socket, host: str) -> None:
        try:
            await accept(lambda: connection, sock, self._tls, self._limits.handshake_timeout_s)
        except OSError as error:
            self._strangers.remove(connection)
            self.counts["refused_tls"] += 1
            self._note_stranger(host, str(error) or type(error).__name__)

    def _introduced(self, sock: socket.socket, task: asyncio.Task[None]) -> None:
        self._introducing.discard(task)
        if task.cancelled():  # possibly before it began, so that no transport owns the socket
            sock.close()

    def _note_stranger(self, host: str, why: str) -> None:
        """Write one note per host and interval: a client without TLS settings dials again and again."""
        now_s = asyncio.get_running_loop().time()
        if now_s < self._noted_s.get(host, 0.0):
            return
        if len(self._noted_s) >= HOSTS_NOTED_MAX:
            self._noted_s.clear()
        self._noted_s[host] = now_s + self._limits.stranger_note_interval_s
        self._on_note(Note("network_refused_stranger", {"host": host, "why": why}))

    def _on_accepted(self, connection: FrameConnection) -> None:
        self._connections.add(connection)
        if self._closing:
            connection.abort()

    def _on_accepted_frame(self, connection: FrameConnection, frame: Frame) -> None:
        match frame:
            case Hello():
                self._on_accepted_hello(connection, frame)
            case PeerMessage():
                self._on_peer_message(connection, frame)
            case Bye() | Refuse():
                pass
            case _ if connection.hello is not None and connection.hello.kind is SpeakerKind.CLIENT:
                self._on_call(connection, frame)
            case _:
                raise ProtocolViolation("a voter sent a client's request on a peer connection")

    def _on_accepted_hello(self, connection: FrameConnection, hello: Hello) -> None:
        _check_same_owner(connection, hello)
        refuse = examine(self._hello, hello) or examine_certificate(connection.names, hello)
        if refuse is not None:
            known = self._links.get(hello.node) if hello.kind is SpeakerKind.PEER else None
            self._refuse_peer(known, connection, refuse)
            return
        if hello.kind is SpeakerKind.PEER:
            self._on_hello(hello)  # an operator may have added this member without telling this node
        link = self._links.get(hello.node) if hello.kind is SpeakerKind.PEER else None
        if connection.hello is None:
            slot = self._strangers.remove(connection)
            if slot is None:
                return  # a newcomer has just replaced this connection
            if hello.kind is SpeakerKind.CLIENT and not self._admit_guest(connection, slot):
                return
            connection.send(self._hello)
        self._open(connection, hello, send_pongs)
        if link is not None and hello.bulk:
            link.incoming_bulk = connection
        elif link is not None:
            former, link.incoming = link.incoming, connection
            if former is not None and former is not connection:
                former.bye()  # the peer dialled again, so the end of its old connection is not a crash
            link.wake.set()

    def _admit_guest(self, connection: FrameConnection, slot: ConnectionSlot) -> bool:
        if self._guests.wait_s() > 0:
            self.counts["refused_clients"] += 1
            connection.refuse(
                Refuse(
                    RefuseCode.OVERLOADED,
                    "clients_max",
                    "this voter has too many clients",
                    "try another voter",
                )
            )
            return False
        if self._guests.add(connection, slot.sock, slot.host):
            self.counts["refused_clients"] += 1
        connection.on_session = partial(self._admit_member, connection)
        return True

    def _admit_member(self, connection: FrameConnection) -> None:
        """A candidate may depend on this connection now. If there are too many such clients, a newcomer can still replace it."""
        if len(self._members) < self._limits.clients_max and self._guests.remove(connection) is not None:
            self._members.add(connection)
            connection.on_session = None

    def _on_peer_message(self, connection: FrameConnection, frame: PeerMessage) -> None:
        hello = connection.hello
        if hello is None or hello.kind is not SpeakerKind.PEER:
            raise ProtocolViolation("a client sent a consensus message, which only voters may send")
        try:
            message = self._codec.decode(frame.payload)
        except (ValueError, RecursionError) as error:
            raise ProtocolViolation(f"a consensus message is malformed: {error}") from error
        if self._on_message is None:
            self.counts["dropped_not_started"] += 1
        else:
            self._on_message(id_of(hello), message)

    def _on_accepted_closed(self, connection: FrameConnection) -> None:
        self._connections.discard(connection)
        self._strangers.remove(connection)
        self._guests.remove(connection)
        self._members.discard(connection)
        hello = connection.hello
        if hello is not None and hello.kind is SpeakerKind.PEER:
            link = self._links.get(hello.node)
            if link is not None and link.incoming_bulk is connection:
                link.incoming_bulk = None
            if link is not None and link.incoming is connection:
                link.incoming = None
                if not connection.ended and not self._closing and self._on_peer_lost is not None:
                    self._note(link, "lost", "closed unexpectedly")
                    self._on_peer_lost(id_of(hello))
                if link.incoming_bulk is not None:
                    link.incoming_bulk.bye()  # messages of a dead leader that are still in the buffer must not look like heartbeats

    # both

    def _open(
        self,
        connection: FrameConnection,
        hello: Hello,
        pongs: Callable[[FrameConnection, NetworkLimits], None],
    ) -> None:
        is_first = connection.hello is None
        connection.opened(hello)
        if is_first and hello.kind is SpeakerKind.PEER:
            pongs(connection, self._limits)

    def _refuse_peer(self, link: PeerLink | None, connection: FrameConnection, refuse: Refuse) -> None:
        self.counts["refused"] += 1
        if link is not None:
            self._note(link, "refused_here", f"{refuse.field}: {refuse.problem}")
        connection.refuse(refuse)

    def _note(self, link: PeerLink, code: str, why: str) -> None:
        """Write a note only if something changed, and not for each failed attempt."""
        if link.last_note != (code, why):
            link.last_note = (code, why)
            self._on_note(Note(f"network_{code}", {"peer": link.name, "why": why}))


def _check_same_owner(connection: FrameConnection, hello: Hello) -> None:
    known = connection.hello
    if known is not None and (known.kind, id_of(known)) != (hello.kind, id_of(hello)):
        raise ProtocolViolation("the other side changed its identity on an open connection")


def _wrong_name(link: PeerLink, hello: Hello) -> Refuse | None:
    if hello.kind is SpeakerKind.PEER and hello.node == link.name:
        return None
    host, port = link.address
    return Refuse(
        RefuseCode.INPUT,
        "peers",
        f"{host}:{port} is configured as node {link.name}, but the node at that address is {hello.node[:64]!r}",
        "correct the address",
    )
