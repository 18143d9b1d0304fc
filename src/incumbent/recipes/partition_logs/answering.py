"""A node's clients: it sends them the table, and passes their requests to the partitions that it leads.

A request waits while this node lacks its lease, or has not begun the request's epoch. If it were rejected instead,
the client's next request could overtake the repetition.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from types import CoroutineType
from typing import Final

from incumbent.errors import Compacted, DiskFull, InvalidInput, MemberGone, NotOwner, OutcomeUnknown
from incumbent.recipes.partition_logs.comparing import CheckedPartitions
from incumbent.recipes.partition_logs.frames import (
    BODY_BYTES_MAX,
    AnswerFailed,
    AskAgain,
    BodyRefused,
    ClientAsks,
    NodeStops,
    PartitionAnswer,
    PartitionFrame,
    PartitionRequest,
    Redirected,
    TableNews,
)
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.leading import LedPartitions, NodeStream
from incumbent.recipes.partition_logs.led import LedPartition, PartitionService
from incumbent.recipes.partition_logs.pacing import paced
from incumbent.recipes.partitions.table import encode_partitions
from incumbent.system import callbacks
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

FINISH_S: Final = 0.5
"""How long a planned handover waits for the requests in progress."""
HANDOVER_S: Final = 1.0
"""How long new requests wait for a planned handover. They are executed here if it doesn't happen."""
KEPT_BYTES_MAX: Final = 8 << 20
"""One client's responses that wait for this node's lease to return. Further ones are dropped."""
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
        self._answering = dict[asyncio.Task[None], tuple[NodeStream, PartitionRequest]]()
        self._is_stopped = False

    def client_joined(self, stream: NodeStream, asks: ClientAsks) -> None:
        stream.serves_client = True
        stream.takes_redirects = asks.takes_redirects
        self.clients.add(stream)
        if self._is_stopped and stream.takes_redirects:
            stream.send(NodeStops(()))
        else:
            self.tell(stream)

    async def finish_before_handover(self, numbers: Iterable[int]) -> None:
        """Hold new requests and finish the others, because a change of leader leaves their outcomes unknown."""
        if not self.clients:
            return
        await sleep(0)  # so that the newest long polls have begun, and are ended too
        until = asyncio.get_running_loop().time() + HANDOVER_S
        held = {number for number in numbers if self._can_commit(number)}
        for number in held:
            self._led.led[number]._expect_handover(until)  # noqa: SLF001  - not for services
        if tasks := [task for task, (_, request) in self._answering.items() if request.partition in held]:
            await asyncio.wait(tasks, timeout=FINISH_S)

    def _can_commit(self, number: int) -> bool:
        led = self._led.led.get(number)
        return led is not None and len(led.leader.known.in_sync) >= led.leader.known.minimum

    def stop(self) -> None:
        """The caller must end all leaderships in the same turn of the event loop."""
        self._is_stopped = True
        seen = {stream: list[int]() for stream in self.clients if stream.takes_redirects}
        for task, (stream, request) in self._answering.items():
            task.cancel()
            if stream in seen:
                seen[stream].append(request.id)
        for stream, numbers in seen.items():
            stream.send(NodeStops(tuple(numbers)))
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
        """Send the table if it is new. A slow client gets the newest one when it reads again."""
        table = self._partitions.table
        if stream.told != table.version and not stream.is_slow:
            stream.told = table.version
            stream.send(TableNews(encode_partitions(table)))

    def request(self, stream: NodeStream, request: PartitionRequest) -> None:
        stream.began(1, len(request.body))
        self._dispatch(stream, request)

    def _dispatch(self, stream: NodeStream, request: PartitionRequest) -> None:
        led = self._led.led.get(request.partition)
        if led is not None and led.epoch == request.epoch:
            held_until = led._held_until  # noqa: SLF001  - not for services
            if (
                stream in self._waiting.get(request.partition, ())
                or not self._partitions.is_named
                or stream.is_full  # or it could overtake a request that `_answer` has suspended
                or (held_until and asyncio.get_running_loop().time() < held_until)
            ):
                self._hold(stream, request)
                return
            task = start_task(self._answer(stream, request))
            self._answering[task] = stream, request
            task.add_done_callback(self._answering.pop)
            return
        count = self._partitions.table.rules.partitions
        state = self._partitions.table.at(request.partition)
        if not 0 <= request.partition < count:
            fix = f"pass a number from 0 to {count - 1}"
            _finish(stream, request, BodyRefused(request.id, "partition", "does not exist", fix))
        elif request.epoch > state.epoch or (request.epoch, self._node) == (state.epoch, state.leader):
            self._hold(stream, request)
        else:
            _finish(stream, request, self._redirect(stream, request, was_seen=False))

    def _hold(self, stream: NodeStream, request: PartitionRequest) -> None:
        self._waiting.setdefault(request.partition, {}).setdefault(stream, []).append(request)
        if self._review_timer is None:
            self._review_timer = asyncio.get_running_loop().call_later(REVIEW_S, self._review)

    def _review(self) -> None:
        self._review_timer = None
        for number in tuple(self._waiting):
            self.role_taken(number)

    def _redirect(
        self, stream: NodeStream, request: PartitionRequest, *, was_seen: bool
    ) -> Redirected | AskAgain | None:
        self.tell(stream)
        if stream.takes_redirects:
            return Redirected(request.id, request.epoch, was_seen)
        if self._partitions.table.at(request.partition).epoch > request.epoch:
            return None
        return AskAgain(request.id)

    async def _answer(self, stream: NodeStream, request: PartitionRequest) -> None:
        answer: PartitionFrame | None
        while stream.is_full:
            await stream.writable()
        led = self._led.led.get(request.partition)
        if led is None or led.epoch != request.epoch:
            _finish(stream, request, self._redirect(stream, request, was_seen=False))
            return
        try:
            if led.service is None:
                led.service = callbacks.call("begin", self._begin, led)
            # The InvalidInput of `call_async` would report to the client that nothing was done.
            work: Awaitable[bytes] = led.service.answer(request.body)
            body = await paced(stream, work if type(work) is CoroutineType else _awaiting(work))
            if type(body) is not bytes:
                body = await paced(stream, callbacks.awaited(body))
            _check_response(body)
            try:
                self._partitions.check(led.number, led.epoch)  # the lease may have ended meanwhile
            except NotOwner:
                await self._wait_for_lease(stream, len(body))
                self._partitions.check(led.number, led.epoch)
            answer = PartitionAnswer(request.id, body)
        except NotOwner, OutcomeUnknown:
            answer = self._redirect(stream, request, was_seen=True)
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
                answer = self._redirect(stream, request, was_seen=True)
        except GeneratorExit:
            raise
        except BaseException:  # such as a cancellation of all tasks: `stop` would no longer list this request
            _finish(stream, request, self._redirect(stream, request, was_seen=True))
            raise
        _finish(stream, request, answer)

    async def _wait_for_lease(self, stream: NodeStream, size: int) -> None:
        """If the lease returns, a response of `size` bytes can still be sent."""
        if stream.kept_bytes + size <= KEPT_BYTES_MAX:
            stream.kept_bytes += size
            with suppress(MemberGone):
                await self._partitions.until_named()
            stream.kept_bytes -= size


def _finish(stream: NodeStream, request: PartitionRequest, answer: PartitionFrame | None) -> None:
    if answer is not None:
        stream.send(answer)
    stream.finished(1, len(request.body))


async def _awaiting(work: Awaitable[bytes]) -> bytes:
    return await work


def _check_response(body: bytes) -> None:
    """A client would close the connection at any other response."""
    if not isinstance(body, (bytes, bytearray, memoryview)):
        raise TypeError(f"answer() returned {type(body).__name__}, not bytes")
    if len(body) > BODY_BYTES_MAX:
        raise ValueError(f"answer() returned {len(body)} bytes; the limit is {BODY_BYTES_MAX}")
