"""Asks the leaders of partitions, whichever nodes that are.

It keeps a connection to every node. So it hears of a new leader from that leader itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from itertools import count
from types import TracebackType
from typing import Final, Self

from incumbent.errors import Compacted, DiskFull, InvalidInput, OutcomeUnknown, ProtocolViolation
from incumbent.net.address import Address, address_of
from incumbent.net.failures import NO_LEADER_S, ConnectFailures
from incumbent.net.security import ConnectionSecurity, TlsMismatch
from incumbent.net.tls import TlsFiles
from incumbent.recipes.partition_logs.following import REFUSED_S
from incumbent.recipes.partition_logs.frames import (
    BODY_BYTES_MAX,
    VERSION,
    AnswerFailed,
    AskAgain,
    BodyRefused,
    ClientAsks,
    PartitionAnswer,
    PartitionFrame,
    PartitionRequest,
    TableNews,
    Unwelcome,
)
from incumbent.recipes.partition_logs.leading import NodeStream
from incumbent.recipes.partitions.table import PARTITIONS_MAX, PartitionTable, decode_partitions
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

CONNECT_RETRY_S: Final = 0.02
CONNECT_TIMEOUT_S: Final = 1.0
ASK_AGAIN_S: Final = 0.02


@dataclass(slots=True, eq=False)
class AskedRequest:
    partition: int
    body: bytes
    answer: asyncio.Future[bytes]
    sent: tuple[NodeStream, int] | None = None  # to whom, and in which epoch
    attempts: int = 0


class PartitionClient:
    """A client for `PartitionLogs` that sends each request to the partition's current leader.

    Use it as an async context manager::

        async with PartitionClient("orders", ["127.0.0.1:7001"]) as client:
            response = await client.ask(3, b"...")

    Args:
        name: The name passed to `PartitionLogs`.
        addresses: The ``host:port`` of one or more nodes. The client discovers the others.
        tls: Certificates for mutual TLS.
        node_names: If set, only connect to servers whose certificate has a DNS name that matches one of these
            patterns.

    Raises:
        InvalidInput: An address or TLS setting is invalid.
    """

    def __init__(
        self,
        name: str,
        addresses: Iterable[str],
        *,
        tls: TlsFiles | None = None,
        node_names: Iterable[str] = (),
    ) -> None:
        """Raises InvalidInput."""
        self.table = PartitionTable()
        """The newest partition table that this client has seen."""
        self._name = name
        self._first = tuple(addresses)
        self._failures = ConnectFailures(address_of("addresses", address) for address in self._first)
        self._security = ConnectionSecurity(tls, node_names)
        self._connecting = dict[str, asyncio.Task[None]]()
        self._streams = dict[str, NodeStream]()
        self._asked = dict[int, AskedRequest]()  # in the order in which they were made
        self._numbers = count()
        self._is_rejected = False
        self._news = asyncio.Event()  # set and replaced with each table

    async def __aenter__(self) -> Self:
        for address in self._first:
            self._connect(address)
        self._connecting[""] = start_task(self._warn_without_leader())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for task in self._connecting.values():
            task.cancel()
        await asyncio.gather(*self._connecting.values(), return_exceptions=True)
        self._connecting.clear()
        for asked in self._asked.values():
            if not asked.answer.done():
                asked.answer.set_exception(
                    OutcomeUnknown(
                        "the client was closed before the response arrived; the request may have been applied"
                    )
                )

    async def partitions(self) -> int:
        """Return the number of partitions, waiting until a node has reported it.

        Raises:
            InvalidInput: The nodes reject this client's name or TLS settings.
        """
        while not self.table.version:
            if (error := self._permanent_error()) is not None:
                raise error
            await self._news.wait()
        return self.table.rules.partitions

    async def ask(self, partition: int, request: bytes) -> bytes:
        """Send a request to the partition's leader and return its response.

        The request is retried until there is a response, so set a timeout. More than one leader may execute
        it, so include an ID that lets the service detect duplicates. One client's requests reach a leader in
        the order in which they were made.

        Raises:
            InvalidInput: The request is invalid or too large, or the nodes reject this client's name or TLS
                settings.
            Compacted: The request reads records that have been deleted.
            DiskFull: An append was rejected for lack of disk space.
            OutcomeUnknown: The service failed while handling the request, or a retry found a full disk.
        """
        if not issubclass(type(partition), int) or abs(partition) > PARTITIONS_MAX:
            raise InvalidInput("partition", f"is {partition!r}", "pass the number of a partition")
        if not isinstance(request, bytes | bytearray | memoryview):
            raise InvalidInput("request", f"is {type(request).__name__}", "pass bytes")
        if len(request) > BODY_BYTES_MAX:
            raise InvalidInput("request", f"has {len(request)} bytes", f"send at most {BODY_BYTES_MAX}")
        if self._is_rejected and (error := self._permanent_error()) is not None:
            raise error
        number = next(self._numbers)
        asked = AskedRequest(partition, request, asyncio.get_running_loop().create_future())
        self._asked[number] = asked
        try:
            self._send(number, asked)
            return await asked.answer
        finally:
            del self._asked[number]

    # --- requests

    def _send(self, number: int, asked: AskedRequest) -> None:
        """To the leader, unless it has been sent to this one in this epoch."""
        state = self.table.at(asked.partition)
        leader = self.table.nodes.get(state.leader)
        stream = None if leader is None else self._streams.get(leader.address)
        if stream is not None and asked.sent != (stream, state.epoch):
            asked.sent, asked.attempts = (stream, state.epoch), asked.attempts + 1
            stream.send(PartitionRequest(number, asked.partition, state.epoch, asked.body))

    def _send_all(self) -> None:
        for number, asked in self._asked.items():
            self._send(number, asked)

    def _ask_again(self, number: int, refused: tuple[NodeStream, int]) -> None:
        asked = self._asked.get(number)
        if asked is not None and asked.sent == refused:
            asked.sent = None
            self._send(number, asked)

    async def _warn_without_leader(self) -> None:
        before, is_reported = set[int](), False
        while True:
            await asyncio.sleep(NO_LEADER_S)
            unsent = {
                one.partition for one in self._asked.values() if not one.sent or one.sent[0].closed.is_set()
            }
            if (lasting := sorted(unsent & before)) and not is_reported:
                logger.warning("%s: no leader found for partition %d; still trying", self._name, lasting[0])
            before, is_reported = unsent, bool(lasting)

    # --- connections

    def _connect(self, address: str) -> None:
        if address and address not in self._connecting:
            self._connecting[address] = start_task(self._stay_connected(address))

    async def _stay_connected(self, address: str) -> None:
        target = address_of("addresses", address)
        while True:
            stream = NodeStream(partial(self._take, target))
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await self._security.dial(stream, target)
                await self._use(address, stream)
                await self._security.check_closed(stream, target)
            except TlsMismatch as error:
                self._failures.rejected(target, "tls", str(error))
            except OSError:
                self._failures.unreachable(target)
            self._fail_if_rejected()
            await asyncio.sleep(REFUSED_S if self._failures.is_rejected(target) else CONNECT_RETRY_S)

    async def _use(self, address: str, stream: NodeStream) -> None:
        stream.send(ClientAsks(VERSION, self._name))
        self._streams[address] = stream
        try:
            self._send_all()
            await stream.closed.wait()
        finally:
            del self._streams[address]
            stream.close()

    def _permanent_error(self) -> InvalidInput | None:
        """None while any node accepts this client, which may be one that it has learned of."""
        return None if any(stream.told >= 0 for stream in self._streams.values()) else self._failures.error()

    def _fail_if_rejected(self) -> None:
        error = self._permanent_error()
        self._is_rejected = error is not None
        if error is not None:
            for asked in self._asked.values():
                if not asked.answer.done():
                    asked.answer.set_exception(OutcomeUnknown(str(error)) if asked.attempts else error)
            self._wake()

    def _take(self, target: Address, stream: NodeStream, frame: PartitionFrame) -> None:
        match frame:
            case PartitionAnswer(number, body):
                if (answer := self._answer_to(number)) is not None:
                    answer.set_result(body)
            case AskAgain(number):
                asked = self._asked.get(number)
                if asked is not None and asked.sent is not None and asked.sent[0] is stream:
                    asyncio.get_running_loop().call_later(ASK_AGAIN_S, self._ask_again, number, asked.sent)
            case TableNews(encoded):
                table = decode_partitions(encoded)
                stream.told = table.version
                self._failures.accepted(target)
                self._hear(table)
            case BodyRefused(number, _, problem, disk_full=True):
                if (answer := self._answer_to(number)) is not None:
                    unknown = OutcomeUnknown(f"an earlier attempt may have been applied, but now {problem}")
                    answer.set_exception(unknown if self._asked[number].attempts > 1 else DiskFull(problem))
            case BodyRefused(number, field, problem, fix, compacted):
                if (answer := self._answer_to(number)) is not None:
                    answer.set_exception(
                        Compacted(problem) if compacted else InvalidInput(field, problem, fix)
                    )
            case AnswerFailed(number, problem):
                if (answer := self._answer_to(number)) is not None:
                    answer.set_exception(OutcomeUnknown(f"the service on the leader failed: {problem}"))
            case Unwelcome(problem, field):
                self._failures.rejected(target, field, problem)
            case _:
                raise ProtocolViolation(f"a client received an unexpected {type(frame).__name__} message")

    def _answer_to(self, number: int) -> asyncio.Future[bytes] | None:
        asked = self._asked.get(number)
        return None if asked is None or asked.answer.done() else asked.answer

    def _hear(self, table: PartitionTable) -> None:
        if table.version <= self.table.version:
            return
        self.table = table
        for node in table.nodes.values():
            self._connect(node.address)
        self._send_all()
        self._wake()

    def _wake(self) -> None:
        news, self._news = self._news, asyncio.Event()
        news.set()
