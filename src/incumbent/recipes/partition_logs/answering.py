"""A node's clients: it sends them the table, and passes their requests to the partitions that it leads."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from typing import Final

from incumbent.errors import Compacted, DiskFull, InvalidInput, NotOwner, OutcomeUnknown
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
from incumbent.recipes.partitions.node import Partitions
from incumbent.recipes.partitions.table import encode_partitions
from incumbent.system import callbacks
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

REQUESTS_MAX: Final = 1024
"""Requests of one client in progress, above which it is not read."""
EARLY_S: Final = 1.0
"""How long a request waits for an epoch that the client has heard of first; at most twice as long."""
EARLY_MAX: Final = 10_000


class PartitionRequests:
    """`begin` creates the service of one partition for one epoch."""

    def __init__(
        self,
        node: str,
        partitions: Partitions,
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
        # by partition, each with the time of its arrival
        self._early = defaultdict[int, list[tuple[NodeStream, PartitionRequest, float]]](list)
        self._early_count = 0
        self._early_timer: asyncio.TimerHandle | None = None  # one for all: a new leader has hundreds of them
        self._told = 0  # the version of the table that clients have
        self._answering = set[asyncio.Task[None]]()

    def cancel(self) -> None:
        for task in self._answering:
            task.cancel()

    def role_taken(self, number: int) -> None:
        """Handle the requests that arrived before this node knew of their epoch."""
        early = self._early.pop(number, ())
        self._early_count -= len(early)
        for stream, request, _ in early:
            self.request(stream, request)

    def tell_clients(self) -> None:
        """At once, so that their requests are here when this node has taken its new roles."""
        if self._told == self._partitions.table.version:
            return
        self._told = self._partitions.table.version
        followers = self._led.hearing() if self._partitions.coordinates else ()
        for stream in (*followers, *self.clients):
            self.tell(stream)
            stream.flush()

    def tell(self, stream: NodeStream) -> None:
        table = self._partitions.table
        if stream.told != table.version:
            stream.told = table.version
            stream.send(TableNews(encode_partitions(table)))

    def request(self, stream: NodeStream, request: PartitionRequest) -> None:
        led = self._led.led.get(request.partition)
        if led is not None and led.epoch == request.epoch:
            stream.requests += 1
            if stream.requests == REQUESTS_MAX:
                stream.pause(reading=False)
            task = start_task(self._answer(stream, led, request))
            self._answering.add(task)
            task.add_done_callback(self._answering.discard)
            return
        count = self._partitions.table.rules.partitions
        if not 0 <= request.partition < count:
            stream.send(
                BodyRefused(request.id, "partition", "does not exist", f"pass a number from 0 to {count - 1}")
            )
            return
        state = self._partitions.table.at(request.partition)
        is_early = request.epoch > state.epoch or (request.epoch, self._node) == (state.epoch, state.leader)
        if is_early and self._early_count < EARLY_MAX:
            loop = asyncio.get_running_loop()
            self._early[request.partition].append((stream, request, loop.time()))
            self._early_count += 1
            if self._early_timer is None:
                self._early_timer = loop.call_later(EARLY_S, self._give_up_early)
            return
        self.tell(stream)
        stream.send(AskAgain(request.id))

    def _give_up_early(self) -> None:
        """Have clients ask again whose requests have waited long enough."""
        loop, self._early_timer = asyncio.get_running_loop(), None
        for waiting in self._early.values():
            while waiting and loop.time() >= waiting[0][2] + EARLY_S:  # the oldest stands first
                stream, request, _ = waiting.pop(0)
                self._early_count -= 1
                stream.send(AskAgain(request.id))
        if self._early_count:
            self._early_timer = loop.call_later(EARLY_S, self._give_up_early)

    async def _answer(self, stream: NodeStream, led: LedPartition, request: PartitionRequest) -> None:
        answer: PartitionFrame
        if (current := self._led.led.get(led.number, led)).epoch == led.epoch:
            led = current
        try:
            if led.service is None:
                led.service = callbacks.call("begin", self._begin, led)
            # The InvalidInput of `call_async` would report to the client that nothing was done.
            body = await callbacks.awaited(await led.service.answer(request.body))
            self._partitions.check(led.number, led.epoch)  # the lease may have ended meanwhile
            answer = PartitionAnswer(request.id, _checked(body))
        except (NotOwner, OutcomeUnknown):
            answer = AskAgain(request.id)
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
                answer = AskAgain(request.id)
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
