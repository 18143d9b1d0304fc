"""The network of a voter on real sockets: hellos, messages, deaths, strangers. No Raft here."""

import asyncio
import random
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from incumbent.consensus.api import Envelope, Membership, Message, Note
from incumbent.ids import DiskId, NodeId, make_node_id
from incumbent.net.address import Address
from incumbent.net.connection_slots import GRACE_S
from incumbent.net.framing import LENGTH_BYTES, FrameReader
from incumbent.net.tls import Tls
from incumbent.voter.transport.connection import FrameConnection, NetworkLimits
from incumbent.voter.transport.formation import client_hello, peer_hello
from incumbent.voter.transport.frames import (
    Frame,
    Hello,
    PeerMessage,
    Refuse,
    RefuseCode,
    decode_frame,
    encode_frame,
)
from incumbent.voter.transport.network import Network
from tests.net.certificates import Authority
from tests.net.ports import free_addresses

DISKS = {"a": "aaaaaaaaaaaa", "b": "bbbbbbbbbbbb", "c": "cccccccccccc"}
LIMITS = NetworkLimits(handshake_timeout_s=0.1, backoff_max_s=0.05, linger_max_s=0.2)


class BytesCodec:
    """Messages that are bytes already."""

    def encode(self, message: Message, /) -> bytes:
        return bytes(message)

    def decode(self, data: bytes, /) -> Message:
        if data == b"malformed":
            raise ValueError("no message")
        return data

    def is_bulk(self, message: Message, /) -> bool:
        return bytes(message).startswith(b"bulk")


class Peer:
    """One network and everything it reports."""

    def __init__(
        self,
        name: str,
        addresses: dict[str, Address],
        *,
        disk: str | None = None,
        formed: Membership | None = None,
        limits: NetworkLimits = LIMITS,
        tls: Tls | None = None,
    ) -> None:
        self.name = name
        self.id = make_node_id(name, DiskId(disk or DISKS[name]))
        self.messages: list[tuple[NodeId, bytes]] = []
        self.lost: list[NodeId] = []
        self.refused: list[tuple[str, Refuse]] = []
        self.notes: list[Note] = []
        self.hello = peer_hello("app", name, disk or DISKS[name], frozenset(addresses), formed)
        self.network = Network(
            self.hello,
            addresses,
            BytesCodec(),
            Random(7),
            on_hello=lambda _: None,
            on_refused=lambda name, refuse: self.refused.append((name, refuse)),
            on_call=lambda connection, frame: None,
            on_note=self.notes.append,
            limits=limits,
            tls=tls,
        )
        self.address = addresses[name]

    def start(self) -> None:
        self.network.start(lambda sender, message: self.messages.append((sender, message)), self.lost.append)

    async def open(self) -> None:
        listener = socket.create_server(self.address)
        await self.network.open(listener)


async def until(condition: Callable[[], object], seconds: float = 5.0) -> None:
    async with asyncio.timeout(seconds):
        while not condition():
            await asyncio.sleep(0.002)


@asynccontextmanager
async def peers(
    *names: str, formed: bool = True, limits: NetworkLimits = LIMITS
) -> AsyncIterator[list[Peer]]:
    addresses = free_addresses(*names)
    membership = Membership(frozenset(make_node_id(n, DiskId(DISKS[n])) for n in names)) if formed else None
    made = [Peer(name, addresses, formed=membership, limits=limits) for name in names]
    for peer in made:
        await peer.open()
        peer.start()
    await until(lambda: all(all(peer.network.connected().values()) for peer in made))
    try:
        yield made
    finally:
        await asyncio.gather(*(peer.network.close() for peer in made))


async def talk(address: Address, data: bytes, *, half_close: bool = False) -> list[Frame]:
    """As a stranger: write `data`, then read frames until the other side closes."""
    reader, writer = await asyncio.open_connection(*address)
    writer.write(data)
    if half_close:
        writer.write_eof()
    async with asyncio.timeout(5):
        answered = await reader.read()
    writer.close()
    await writer.wait_closed()
    frames = FrameReader(1 << 20)
    frames.feed(answered)
    got = []
    while (body := frames.take()) is not None:
        got.append(decode_frame(body))
    return got


async def test_messages_arrive_with_their_senders() -> None:
    async with peers("a", "b", "c") as (a, b, c):
        a.network.send([Envelope(b.id, b"1"), Envelope(c.id, b"2"), Envelope(b.id, b"3")])
        c.network.send([Envelope(b.id, b"4")])
        await until(lambda: len(b.messages) == 3 and len(c.messages) == 1)
        assert [m for m in b.messages if m[0] == a.id] == [(a.id, b"1"), (a.id, b"3")]
        assert (c.id, b"4") in b.messages
        assert c.messages == [(a.id, b"2")]


async def test_a_message_for_another_disk_is_dropped_and_counted() -> None:
    """P55: a message goes to a voter, not to whoever has its name."""
    async with peers("a", "b") as (a, b):
        a.network.send([Envelope(NodeId("b.dddddddddddd"), b"1"), Envelope(b.id, b"2")])
        await until(lambda: b.messages)
        assert b.messages == [(a.id, b"2")]
        assert a.network.counts["dropped_unconnected"] == 1


async def test_a_full_write_buffer_drops_and_counts() -> None:
    limits = NetworkLimits(write_buffer_bytes_max=10_000, frame_bytes_max=20_000)
    async with peers("a", "b", limits=limits) as (a, b):
        a.network.send([Envelope(b.id, b"x" * 4000)] * 5)
        assert a.network.counts["dropped_full"] == 3
        await until(lambda: len(b.messages) == 2)


async def test_nothing_small_waits_behind_what_is_large() -> None:
    """On a narrow link a leader would hear nobody, and step down. What is large keeps its order."""
    async with peers("a", "b") as (a, b):
        await until(lambda: a.network._links["b"].bulk and b.network._links["a"].incoming_bulk)
        carried = b.network._links["a"].incoming_bulk._transport
        carried.pause_reading()  # as if the link were full
        large = [b"bulk%d" % number + bytes(1 << 20) for number in range(12)]
        a.network.send([Envelope(b.id, message) for message in [*large, b"small"]])
        await until(lambda: b.messages)
        assert b.messages == [(a.id, b"small")]
        carried.resume_reading()
        await until(lambda: len(b.messages) == 13)
        assert [message for _, message in b.messages[1:]] == large


async def test_what_the_dead_sent_last_does_not_look_like_a_sign_of_life() -> None:
    """The first connection says that the process is gone: nothing comes by the second after that."""
    async with peers("a", "b") as (a, b):
        await until(lambda: a.network._links["b"].bulk and b.network._links["a"].incoming_bulk)
        second = b.network._links["a"].incoming_bulk
        second._transport.pause_reading()
        a.network.send([Envelope(b.id, b"bulk")])
        await asyncio.sleep(0)
        a.network._links["b"].outgoing.abort()
        await until(lambda: b.lost)
        second._transport.resume_reading()
        await second.closed.wait()
        assert b.messages == []


async def test_a_death_is_reported_at_once_and_a_goodbye_is_not() -> None:
    """Only an unexpected close is a hint of a death."""
    async with peers("a", "b", "c") as (a, b, c):
        c.network.abort()
        await until(lambda: a.lost and b.lost)
        assert a.lost == b.lost == [c.id]
        await b.network.close()
        await until(lambda: not any(a.network.connected().values()))
        assert a.lost == [c.id]


async def test_a_restarted_peer_is_reached_again() -> None:
    async with peers("a", "b") as (a, b):
        b.network.abort()
        again = Peer("b", {"a": a.address, "b": b.address}, formed=Membership(frozenset({a.id, b.id})))
        await again.open()
        again.start()
        await until(lambda: again.network.connected()["a"] and a.network.connected()["b"])
        a.network.send([Envelope(again.id, b"back")])
        await until(lambda: again.messages)
        await again.network.close()


async def test_hellos_are_known_while_connections_live() -> None:
    async with peers("a", "b", formed=False) as (a, b):
        assert a.network.heard() == {"b": b.hello}
        formed = peer_hello(
            "app", "b", DISKS["b"], frozenset({"a", "b"}), Membership(frozenset({a.id, b.id}))
        )
        b.network.announce(formed)
        await until(lambda: a.network.heard() == {"b": formed})
        await b.network.close()
        await until(lambda: a.network.heard() == {})


async def test_a_hello_that_changes_during_a_handshake_reaches_the_peer() -> None:
    addresses = free_addresses("a", "b")
    a, b = Peer("a", addresses), Peer("b", addresses)
    formed = peer_hello("app", "a", DISKS["a"], addresses, Membership(frozenset({a.id, b.id})))
    b.network._start_dialling = Mock()  # only a dials
    b.network._on_hello = lambda hello: hello == a.hello and a.network.announce(formed)
    async with AsyncExitStack() as stack:
        for peer in (b, a):
            await peer.open()
            stack.push_async_callback(peer.network.close)
        await until(lambda: b.network.heard() == {"a": formed})


async def test_a_wiped_disk_is_refused_and_told_why() -> None:
    """P55: the refusal reaches the one who is wrong, and says which disk the cluster knows."""
    async with peers("a", "b") as (a, b):
        addresses = {"a": a.address, "b": b.address}
        await b.network.close()
        wiped = Peer("b", addresses, disk="dddddddddddd")
        await wiped.open()
        await until(lambda: wiped.refused)
        name, refuse = wiped.refused[0]
        assert (name, refuse.code) == ("a", RefuseCode.IDENTITY)
        assert "the cluster knows node b with disk bbbbbbbbbbbb" in refuse.problem
        assert a.network.connected() == {"b": False}
        await wiped.network.close()


async def test_a_wrong_address_is_named() -> None:
    async with peers("a", "b", "c") as (a, b, c):
        swapped = {"a": a.address, "b": c.address, "c": c.address}
        await a.network.close()
        lost = Peer("a", swapped, formed=Membership(frozenset({a.id, b.id, c.id})))
        await lost.open()
        await until(lambda: any(note.code == "network_refused_here" for note in lost.notes))
        (why,) = {note.facts["why"] for note in lost.notes if note.code == "network_refused_here"}
        assert "'c'" in str(why)
        await lost.network.close()


@pytest.mark.parametrize(
    ("data", "says"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "a frame declares"),
        ((1 << 20).to_bytes(LENGTH_BYTES, "big"), "the limit is 16384"),
        (b"\0\0\0\3\x91\xa1x", "not a hello"),
        (encode_frame(PeerMessage(b"x")), "not a hello"),
        (encode_frame(client_hello("other")), "belongs to cluster 'app'"),
        (encode_frame(client_hello("app")) + encode_frame(PeerMessage(b"x")), "consensus message"),
        (b"", "not received"),
        (b"\0\0", "not received"),
    ],
    ids=["http", "oversized", "malformed", "no hello", "cluster", "client", "silent", "half a length"],
)
async def test_a_stranger_is_told_and_the_cluster_is_not_disturbed(data: bytes, says: str) -> None:
    """P77: one Refuse that says what is wrong, then the end; the voters go on talking and nobody is lost."""
    async with peers("a", "b") as (a, b):
        answer = await talk(a.address, data)
        assert isinstance(answer[-1], Refuse)
        assert says in answer[-1].problem
        assert answer[-1].fix
        b.network.send([Envelope(a.id, b"still here")])
        await until(lambda: a.messages)
        assert a.lost == b.lost == []


async def test_a_peers_malformed_message_ends_its_connection_only() -> None:
    """P77: it is refused and dials again; the receiver goes on."""
    async with peers("a", "b") as (a, b):
        a.network.send([Envelope(b.id, b"malformed")])
        await until(lambda: a.refused)
        assert a.refused[0][1].code is RefuseCode.PROTOCOL
        await until(lambda: a.network.connected()["b"])
        a.network.send([Envelope(b.id, b"fine")])
        await until(lambda: b.messages)
        assert b.lost == []


async def test_fuzzed_conversations_disturb_nothing() -> None:
    """P77: Input from the network never runs code, and never stops a node."""
    rng = random.Random(1)
    async with peers("a", "b") as (a, b):
        for _ in range(60):
            data = bytearray(encode_frame(client_hello("app")) + encode_frame(PeerMessage(rng.randbytes(9))))
            data[rng.randrange(len(data))] = rng.randrange(256)
            await talk(a.address, bytes(data), half_close=True)
        b.network.send([Envelope(a.id, b"still here")])
        await until(lambda: a.messages)
        assert a.lost == b.lost == []


async def test_silent_strangers_make_room_for_newcomers() -> None:
    """There are never more than `handshakes_max`, and the oldest goes first."""
    limits = NetworkLimits(handshakes_max=4, handshake_timeout_s=30.0, linger_max_s=0.1)
    async with peers("a", "b", limits=limits) as (a, b):
        silent = [await asyncio.open_connection(*a.address) for _ in range(6)]
        reader, writer = await asyncio.open_connection(*a.address)
        writer.write(encode_frame(client_hello("app")))
        body = await reader.readexactly(int.from_bytes(await reader.readexactly(LENGTH_BYTES), "big"))
        assert isinstance(decode_frame(body), Hello)
        assert [reader.at_eof() for reader, _ in silent] == [True, True, True, False, False, False]
        assert len(a.network._strangers) == 3
        for each in (writer, *(writer for _, writer in silent)):
            each.close()
            await each.wait_closed()
        assert a.lost == b.lost == []


async def test_a_connection_does_not_change_its_owner() -> None:
    async with peers("a", "b", "c") as (a, b, c):
        pretend = encode_frame(b.hello) + encode_frame(c.hello)
        answer = await talk(a.address, pretend)
        assert isinstance(answer[-1], Refuse)
        assert "identity" in answer[-1].problem


async def test_a_conversation_ends_within_its_linger_though_the_other_never_reads() -> None:
    async with peers("a", "b") as (a, _b):
        _reader, writer = await asyncio.open_connection(*a.address)
        writer.write(b"\xff" * 100)
        await until(lambda: not len(a.network._strangers))
        writer.close()
        await writer.wait_closed()


async def test_a_client_that_forgot_tls_is_noted_once(tmp_path: Path) -> None:
    """Per host and interval: it dials ten times a second."""
    authority = Authority(tmp_path)
    (address,) = free_addresses("a").values()
    alone = Peer("a", {"a": address}, tls=Tls(authority.issue("a.app.incumbent")))
    await alone.open()
    try:
        for _ in range(5):
            await talk(address, encode_frame(client_hello("app")))
        await until(lambda: alone.network.counts["refused_tls"] == 5)
        (note,) = alone.notes
        assert note.code == "network_refused_stranger"
        assert note.facts["host"] == "127.0.0.1"
    finally:
        await alone.network.close()


async def test_a_client_with_a_session_keeps_its_place() -> None:
    """Others come and go, and take each other's."""
    limits = NetworkLimits(clients_max=3, linger_max_s=0.1)
    async with peers("a", limits=limits) as (a,), AsyncExitStack() as stack:

        async def client() -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection(*a.address)
            stack.callback(asyncio.StreamWriter.close, writer)
            writer.write(encode_frame(client_hello("app")))
            body = await reader.readexactly(int.from_bytes(await reader.readexactly(LENGTH_BYTES), "big"))
            assert isinstance(decode_frame(body), Hello)
            return reader

        member = await client()
        (connection,) = a.network._connections
        assert connection.on_session is not None
        connection.on_session()  # as when it has renewed one
        guests = []
        for _ in range(6):
            guests.append(await client())
            await asyncio.sleep(GRACE_S / 2)
        await until(guests[2].at_eof)
        assert [reader.at_eof() for reader in (member, *guests)] == [False] + 3 * [True] + 3 * [False]


async def test_no_connection_takes_the_last_descriptors() -> None:
    """A log that cannot open its next file ends the voter."""
    async with peers("a") as (a,):
        silent = [await asyncio.open_connection(*a.address) for _ in range(10)]
        await until(lambda: len(a.network._strangers) == 10)
        a.network._descriptors_max = 1  # as if there were no more than are taken
        late = [await asyncio.open_connection(*a.address) for _ in range(5)]
        await until(lambda: a.network.counts["refused_descriptors"] == 5)
        await until(lambda: len(a.network._connections) == 10)
        for _, writer in (*silent, *late):
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()


@pytest.mark.parametrize("turns", range(6))
async def test_a_connection_that_arrives_during_close_is_closed(turns) -> None:
    peer = Peer("a", free_addresses("a"))
    await peer.open()
    with socket.create_connection(peer.address, timeout=30) as client:
        peer.network._on_strangers()
        for _ in range(turns):
            await asyncio.sleep(0)
        accepted = [slot.sock for slot in peer.network._strangers._slots.values()]
        await peer.network.close()
        client.shutdown(socket.SHUT_WR)
        await until(lambda: accepted[0].fileno() == -1)


@pytest.mark.parametrize(("deliberate", "notes"), [(True, []), (False, ["network_unreachable"])])
async def test_tls_error_after_a_deliberate_close_is_not_logged(
    *, deliberate: bool, notes: list[str]
) -> None:
    """A rejected node closes its connections as it exits, while a second peer's rejection is still in flight."""
    peer = Peer("a", {"a": ("127.0.0.1", 1), "b": ("127.0.0.1", 2)})
    on_closed = partial(peer.network._on_dialled_closed, peer.network._links["b"])
    connection = FrameConnection(LIMITS, on_connected=Mock(), on_frame=Mock(), on_closed=on_closed)
    connection.connection_made(Mock(get_extra_info={"socket": Mock()}.get))
    if deliberate:
        connection.bye()
    error = ssl.SSLError("application data after close notify")
    error.reason = "APPLICATION_DATA_AFTER_CLOSE_NOTIFY"
    connection.connection_lost(error)
    assert [note.code for note in peer.notes] == notes
