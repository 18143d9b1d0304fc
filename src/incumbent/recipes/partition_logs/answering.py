"""A node's clients: it sends them the table, and passes their requests to the partitions that it leads.

A request waits while this node lacks its lease, or has not begun the request's epoch. If it were rejected instead,
the client's next request could overtake the repetition.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from incumbent.errors import Compacted, DiskFull, InvalidInput, MemberGone, NotOwner, OutcomeUnknown
from incumbent.recipes.partition_logs.comparing import CheckedPartitions
from incumbent.recipes.partition_logs.frames import (
    BODY_BYTES_MAX,
    AnswerFailed,
    AskAgain,
    BodyRefused,
    PartitionAnswer,
    PartitionFrame,
    PartitionRequest,
    TableNews,
)
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.leading import LedPartitions, NodeStream
from incumbent.recipes.partition_logs.led import LedPartition, PartitionService
from incumbent.recipes.partitions.table import encode_partitions
from incumbent.system import callbacks
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

REQUESTS_MAX: Final = 1024
"""Requests of one client that are waiting or in progress, above which it is not read."""
REVIEW_S: Final = 0.25
"""How often waiting requests are reviewed. A lease can return, and an epoch can pass, without a new role."""


class PartitionRequests:
    """`begin` creates the service of one partition for one epoch."""

    def __init__(
        self,
        node: str,
        partitions: CheckedPartitions,
        led: LedPartitions,
        journal: SharedJournal,
        begin: Callable[[LedPartition], PartitionService],
    ) -> None:
        self._node = node
        self._partitions = partitions
        self._led = led
        self._journal = journal
        self._begin = begin
        self.clients = set[NodeStream]()
        self._waiting = dict[int, dict[NodeStream, list[PartitionRequest]]]()  # by partition, oldest first
        self._review_timer: asyncio.TimerHandle | None = (
            None  # one for all: a new leader has hundreds of them
        )
        self._told = 0  # the version of the table that clients have
        self._answering = set[asyncio.Task[None]]()

    def cancel(self) -> None:
        for task in self._answering:
            task.cancel()
        self._waiting.clear()

    def role_taken(self, number: int) -> None:
        """Handle the partition's waiting requests, in their order."""
        for stream, requests in self._waiting.pop(number, {}).items():
            if not stream.closed.is_set():
                for request in requests:
                    self._dispatch(stream, request)

    def tell_clients(self) -> None:
        """At once, so that their requests are here when this node has taken its new roles."""
        if self._told == self._partitions.table.version:
            return
        self._told = self._partitions.table.version
        followers = self._led.followers.values() if self._partitions.coordinates else ()
        for stream in (*followers, *self.clients):
            self.tell(stream)
            stream.flush()

    def tell(self, stream: NodeStream) -> None:
        table = self._partitions.table
        if stream.told != table.version:
            stream.told = table.version
            stream.send(TableNews(encode_partitions(table)))

    def request(self, stream: NodeStream, request: PartitionRequest) -> None:
        stream.requests += 1
        if stream.requests == REQUESTS_MAX:
            stream.pause(reading=False)
        self._dispatch(stream, request)

    def _dispatch(self, stream: NodeStream, request: PartitionRequest) -> None:
        led = self._led.led.get(request.partition)
        if led is not None and led.epoch == request.epoch:
            if stream in self._waiting.get(request.partition, ()) or not self._partitions.is_named:
                self._hold(stream, request)
                return
            task = start_task(self._answer(stream, led, request))
            self._answering.add(task)
            task.add_done_callback(self._answering.discard)
            return
        count = self._partitions.table.rules.partitions
        state = self._partitions.table.at(request.partition)
        if not 0 <= request.partition < count:
            fix = f"pass a number from 0 to {count - 1}"
            _finish(stream, BodyRefused(request.id, "partition", "does not exist", fix))
        elif request.epoch > state.epoch or (request.epoch, self._node) == (state.epoch, state.leader):
            self._hold(stream, request)
        else:
            _finish(stream, self._redirect(stream, request))

    def _hold(self, stream: NodeStream, request: PartitionRequest) -> None:
        self._waiting.setdefault(request.partition, {}).setdefault(stream, []).append(request)
        if self._review_timer is None:
            self._review_timer = asyncio.get_running_loop().call_later(REVIEW_S, self._review)

    def _review(self) -> None:
        self._review_timer = None
        for number in tuple(self._waiting):
            self.role_taken(number)

    def _redirect(self, stream: NodeStream, request: PartitionRequest) -> AskAgain | None:
        """A client repeats its requests when it learns of a new epoch. AskAgain would make it do so twice."""
        self.tell(stream)
        if self._partitions.table.at(request.partition).epoch > request.epoch:
            return None
        return AskAgain(request.id)

    async def _answer(self, stream: NodeStream, led: LedPartition, request: PartitionRequest) -> None:
        answer: PartitionFrame | None
        if (current := self._led.led.get(led.number, led)).epoch == led.epoch:
            led = current
        try:
            if led.service is None:
                led.service = callbacks.call("begin", self._begin, led)
            # The InvalidInput of `call_async` would report to the client that nothing was done.
            body = await callbacks.awaited(await led.service.answer(request.body))
            try:
                self._partitions.check(led.number, led.epoch)  # the lease may have ended meanwhile
            except NotOwner:
                with suppress(MemberGone):
                    await self._partitions.until_named()  # if the lease returns, nothing needs to be repeated
                self._partitions.check(led.number, led.epoch)
            answer = PartitionAnswer(request.id, _checked(body))
        except NotOwner, OutcomeUnknown:
            answer = self._redirect(stream, request)
        except Compacted as error:
            answer = BodyRefused(request.id, "offset", str(error), "read from a later offset", compacted=True)
        except DiskFull as error:
            answer = BodyRefused(request.id, "records", str(error), "then retry", disk_full=True)
            if self._led.led.get(led.number) is led:  # the service may have noted the records as appended
                self._led.led[led.number] = led._replace()
        except InvalidInput as error:
            answer = BodyRefused(request.id, error.field, error.problem, error.fix)
        except Exception as error:
            logger.exception("partition %d: the service failed to handle a request", led.number)
            answer = AnswerFailed(request.id, repr(error)[:200])
            if self._journal.read_error is not None:  # this node stops, and the next leader can respond
                answer = self._redirect(stream, request)
        _finish(stream, answer)


def _finish(stream: NodeStream, answer: PartitionFrame | None) -> None:
    if answer is not None:
        stream.send(answer)
    stream.requests -= 1
    if stream.requests == REQUESTS_MAX // 2:
        stream.pause(reading=True)


def _checked(body: bytes) -> bytes:
    """A client would close the connection at any other response, and repeat the request forever."""
    if not isinstance(body, (bytes, bytearray, memoryview)):
        raise TypeError(f"answer() returned {type(body).__name__}, not bytes")
    if len(body) > BODY_BYTES_MAX:
        raise ValueError(f"answer() returned {len(body)} bytes; the limit is {BODY_BYTES_MAX}")
    return body
