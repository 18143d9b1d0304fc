"""A connection to one server, attached to one session.

Attaching renews a session; a write alone does not. A server reports the activity of its sessions to the ensemble's leader only every half
tick, so a write may be committed while the leader still counts from an older sign of life. But for an attachment the server asks the
leader at once, and the leader then starts to count anew. So each renewal attaches and then writes: the commit proves that a quorum still
followed that leader.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Iterator
from itertools import count
from typing import Final

from incumbent.engines.zookeeper import wire
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.refusals import refusal
from incumbent.engines.zookeeper.settings import Address, ZooKeeperSettings
from incumbent.errors import EngineUnavailable, OutcomeUnknown, ProtocolViolation, SessionGone, Unsupported
from incumbent.net.dialing import open_streams
from incumbent.net.sockets import configure_socket, limit_reads

STREAM_BYTES_MAX: Final = 1 << 20


def fresh_xids() -> Iterator[int]:
    """Request numbers for one session. They start at random, so that two processes with one session hardly use the same ones."""
    return count(1 + secrets.randbelow(wire.XID_FIRST_MAX))


class SessionConnection:
    """Created by `attach`. For one task at a time.

    The numbers of its requests come from `xids`, which all connections of a session share. A server takes a request for committed when one
    with the same session and number is committed. Example: request 1 was sent over a lost connection and is committed late. If the new
    connection started at 1 again, its first request would be answered too early, and with the other's result (ZOOKEEPER-2684).
    """

    def __init__(
        self,
        address: Address,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        attached: wire.SessionGrant,
        xids: Iterator[int],
        login: str | None = None,
    ) -> None:
        self.login = login
        self.address = address
        self.attached = attached
        self.xids = xids
        self._reader = reader
        self._writer = writer

    async def ask(self, *requests: wire.Request) -> list[wire.WireAnswer | OutcomeUnknown]:
        """Send the requests together, and return the answers in their order. When the connection ends, the rest of the answers are
        OutcomeUnknown."""
        sent, frames = list[tuple[int, int]](), bytearray()
        for request in requests:
            xid = next(self.xids)
            sent.append((xid, request.kind))
            frames += wire.framed(wire.request(xid, request))
        self._writer.write(frames)
        answers = list[wire.WireAnswer | OutcomeUnknown]()
        try:
            await self._writer.drain()
            for xid, kind in sent:
                answers.append(await self._answer(xid, kind))
        except (OSError, EOFError, ProtocolViolation) as error:
            lost = OutcomeUnknown(f"the connection was closed before the response arrived: {error}")
            answers += [lost] * (len(sent) - len(answers))
        return answers

    async def _answer(self, xid: int, kind: int) -> wire.WireAnswer:
        frame = await _frame(self._reader)
        while wire.is_of_login(frame):
            _, login = wire.answer(frame, wire.AUTH)
            if login.error != wire.OK:
                return login  # and the server closes the connection
            frame = await _frame(self._reader)
        found, answer = wire.answer(frame, kind)
        if found != xid:
            raise ProtocolViolation(f"expected the response to request {xid}, but got the one to {found}")
        return answer

    @property
    def peer(self) -> str:
        """The server's IP address, since a name may have several."""
        return str(self._writer.get_extra_info("peername")[0])

    @property
    def over(self) -> bool:
        """Whether the server is known to have closed the connection."""
        return self._reader.at_eof() or self._writer.is_closing()

    def close(self) -> None:
        """Close the connection. The session goes on."""
        self._writer.close()

    def end(self) -> None:
        """Close the connection and ask for the end of the session, without waiting for the answer."""
        if not self.over:
            self._writer.write(wire.framed(wire.request(next(self.xids), wire.Request(wire.CLOSE))))
        self._writer.close()


async def attach(
    settings: ZooKeeperSettings,
    address: Address,
    timeout_ms: int,
    session: int,
    password: bytes,
    xids: Iterator[int] | None = None,
) -> SessionConnection:
    """Connect to that server and attach to the session, or open a new one when `session` is 0. `xids` are the session's request numbers.

    Raises EngineUnavailable when it could not attach, SessionGone when there is no such session, Unsupported.
    """
    return await attach_over(
        await dial(settings, address), settings, address, timeout_ms, session, password, xids
    )


async def attach_over(
    connection: tuple[asyncio.StreamReader, asyncio.StreamWriter],
    settings: ZooKeeperSettings,
    address: Address,
    timeout_ms: int,
    session: int,
    password: bytes,
    xids: Iterator[int] | None = None,
) -> SessionConnection:
    """As `attach`, over a new connection."""
    reader, writer = connection
    try:
        login = settings.current_login()
        writer.write(wire.framed(wire.connect(timeout_ms, session, password)))
        attached = wire.attached(await _frame(reader))
    except (OSError, EOFError, ProtocolViolation) as error:
        writer.close()
        raise EngineUnavailable(f"{address[0]}:{address[1]} is not serving requests: {error}") from error
    except BaseException:
        writer.close()
        raise
    if attached.timeout_ms <= 0:
        writer.close()
        raise SessionGone("the session has ended")
    if login is not None:  # sent after the attachment: servers on Netty may answer out of order
        writer.write(wire.framed(wire.login(login)))
    made = SessionConnection(address, reader, writer, attached, fresh_xids() if xids is None else xids, login)
    if session and attached.session != session:
        made.end()
        raise Unsupported(
            f"{address[0]}:{address[1]} opens a new session when it is asked to continue one, so no lease can be "
            "renewed; use Apache ZooKeeper (ClickHouse Keeper has this limitation)"
        )
    return made


async def dial(
    settings: ZooKeeperSettings, address: Address, at: str | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a connection. `at` is the IP address, when the host has several. Raises EngineUnavailable."""
    host, port = address
    context = None if settings.tls is None else settings.tls.context()
    try:
        reader, writer = await open_streams(
            lambda to: asyncio.open_connection(
                to,
                port,
                ssl=context,
                server_hostname=None if context is None else host,
                limit=STREAM_BYTES_MAX,
            ),
            at or host,
        )
        configure_socket(writer.transport)
        limit_reads(writer.transport)
    except OSError as error:  # ssl.SSLError is one
        raise EngineUnavailable(f"{host}:{port} cannot be reached: {error}") from error
    return reader, writer


async def end_session(settings: ZooKeeperSettings, address: Address, reference: ZooKeeperReference) -> bool:
    """End the session through that server: attach, log in and close, sent together. Returns False when it had ended already.

    Raises EngineUnavailable when nothing was sent, OutcomeUnknown when the answer was lost, NotAllowed.
    """
    reader, writer = await dial(settings, address)
    frames = [wire.connect(reference.timeout_ms, reference.session, reference.password)]
    if settings.login is not None:  # servers may demand a login for every request, also for this
        frames.append(wire.login(settings.login))  # ending a session needs no right, so any password does
    frames.append(wire.request(wire.XID_OF_CLOSE, wire.Request(wire.CLOSE)))
    try:
        writer.write(b"".join(map(wire.framed, frames)))
        await writer.drain()
        error = await _ended(reader)
    except (OSError, EOFError, ProtocolViolation) as problem:
        raise OutcomeUnknown(f"the connection was closed before the response arrived: {problem}") from problem
    finally:
        writer.close()
    if error == wire.SESSION_EXPIRED:
        return False
    refused = refusal(error)
    if refused is not None:
        raise refused
    return True


async def _ended(reader: asyncio.StreamReader) -> int:
    """ZooKeeper's answer to the end of a session, as an error code. Servers on Netty may answer out of order."""
    attached, closed = False, False
    while not (attached and closed):
        try:
            frame = await _frame(reader)
        except OSError, EOFError:
            if closed:
                break
            raise
        if wire.is_plain_answer(frame):
            _, answer = wire.answer(frame, wire.CLOSE)
            if answer.error != wire.OK:
                return answer.error
            closed = closed or not wire.is_of_login(frame)
        elif wire.attached(frame).timeout_ms > 0:
            attached = True
        else:
            return wire.SESSION_EXPIRED
    return wire.OK


async def _frame(reader: asyncio.StreamReader) -> bytes:
    with contextlib.suppress(asyncio.IncompleteReadError):
        length = wire.frame_length(await reader.readexactly(4))
        return await reader.readexactly(length)
    raise EOFError("closed by the server")
