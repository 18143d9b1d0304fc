"""A client's requests to one partition: when they are sent, and which of them may be repeated.

All requests that await a response went to one leader in one epoch. Nothing goes to the next leader until each of
those is repeated or given up, which keeps them in order.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Container
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from incumbent.errors import InvalidInput, OutcomeUnknown
from incumbent.net.streams import is_at_limit
from incumbent.recipes.partition_logs.frames import PartitionFrame, PartitionRequest
from incumbent.recipes.partition_logs.leading import NodeStream

ASK_AGAIN_S: Final = 0.02
"""The pause before a redirected request is repeated, unless a new epoch begins sooner."""
FORMER_LEADER_S: Final = 1.0
"""How long a former leader that is still connected has to report which requests its service never saw."""


class AbandonedRequest(NamedTuple):
    """Its caller has given up, but it counts towards the node's limit until it has a response."""

    partition: int
    epoch: int
    size: int


class RequestStream(NodeStream):
    """A client's end of a connection. `on_room` is called when requests that had to wait may fit."""

    def __init__(
        self, on_frame: Callable[[Any, PartitionFrame], None], on_room: Callable[[Any], None]
    ) -> None:
        super().__init__(on_frame, on_drained=on_room)
        self._unanswered = 0
        self._unanswered_bytes = 0
        self.abandoned = dict[int, AbandonedRequest]()
        self.is_busy = False  # from reaching the limit until the requests that waited have had their turn
        self._is_offering = False  # `_offer_room` is scheduled

    def send_request(self, request: PartitionRequest) -> bool:
        """Returns False if the request has to wait."""
        if self.is_busy or self.is_slow or self.closed.is_set():
            return False
        self._unanswered += 1
        self._unanswered_bytes += len(request.body)
        self.is_busy = is_at_limit(self._unanswered, self._unanswered_bytes)
        self.send(request)
        return True

    def request_ended(self, size: int) -> None:
        self._unanswered -= 1
        self._unanswered_bytes -= size
        if self.is_busy and not self._is_offering:
            self._is_offering = True
            asyncio.get_running_loop().call_soon(self._offer_room)

    def responded(self, number: int) -> None:
        if (abandoned := self.abandoned.pop(number, None)) is not None:
            self.request_ended(abandoned.size)

    def _offer_room(self) -> None:
        self._is_offering = False
        self.is_busy = is_at_limit(self._unanswered, self._unanswered_bytes)
        self._on_drained(self)


class LeaderRoute(NamedTuple):
    stream: RequestStream | None  # None without a leader, or without a connection to it
    epoch: int


@dataclass(slots=True, eq=False)
class AskedRequest:
    number: int
    partition: int
    body: bytes
    answer: asyncio.Future[bytes]
    is_idempotent: bool
    may_be_applied: bool = False  # by an earlier attempt
    has_response: bool = False


class RequestQueue:
    def __init__(self, route: LeaderRoute) -> None:
        self.route = route  # of the requests in `_sent`
        self._newest = route  # while it differs, the timer runs
        self._sent = dict[int, AskedRequest]()
        self._returned = dict[int, AskedRequest]()  # to be repeated
        self._unsent = OrderedDict[int, AskedRequest]()
        self._timer: asyncio.TimerHandle | None = None  # nothing is sent while it runs

    def add(self, asked: AskedRequest) -> None:
        if self._unsent or not self._send(asked):
            self._unsent[asked.number] = asked

    def remove(self, number: int) -> bool:
        """Forget a request that has ended. Returns whether any are left."""
        asked = self._sent.get(number)
        stream, epoch = self.route
        if asked is not None and not asked.has_response and stream is not None:
            del self._sent[number]
            stream.abandoned[number] = AbandonedRequest(asked.partition, epoch, len(asked.body))
        elif self._pop_sent(number) is None:
            self._returned.pop(number, None)
            self._unsent.pop(number, None)
        if self._timer is not None:
            self._move_if_settled()
        return bool(self._sent or self._unsent or self._returned)

    def follow(self, route: LeaderRoute) -> None:
        """Call when the table or a connection has changed."""
        if self.route == self._newest != route:
            self._resume_in(FORMER_LEADER_S)
        self._newest = route
        self._move_if_settled()

    def redirected(self, number: int, *, was_seen: bool) -> None:
        if (asked := self._pop_sent(number)) is not None:
            self._take_back(asked, was_seen=was_seen)
            if self._timer is None:
                self._resume_in(ASK_AGAIN_S)
            self._move_if_settled()

    def leader_stopped(self, seen: Container[int]) -> None:
        """The leader will never start any request other than those in `seen`. Call `follow` next."""
        for number, asked in tuple(self._sent.items()):
            self._take_back(asked, was_seen=number in seen)
            self._pop_sent(number)

    def reject(self, error: InvalidInput) -> None:
        """No node accepts this client."""
        for asked in (*self._sent.values(), *self._returned.values(), *self._unsent.values()):
            if not asked.answer.done():
                is_unknown = asked.may_be_applied or asked.number in self._sent
                asked.answer.set_exception(OutcomeUnknown(str(error)) if is_unknown else error)

    def send_waiting(self) -> bool:
        """Send as much as the connection takes. Returns whether that was anything."""
        before = len(self._unsent)
        while self._unsent:
            asked = next(iter(self._unsent.values()))
            if not asked.answer.done() and not self._send(asked):
                break
            del self._unsent[asked.number]
        return len(self._unsent) < before

    def _send(self, asked: AskedRequest) -> bool:
        stream, epoch = self.route
        if self._timer is not None or stream is None:
            return False
        if not stream.send_request(PartitionRequest(asked.number, asked.partition, epoch, asked.body)):
            return False
        self._sent[asked.number] = asked
        return True

    def _pop_sent(self, number: int) -> AskedRequest | None:
        asked = self._sent.pop(number, None)
        if asked is not None and self.route.stream is not None:
            self.route.stream.request_ended(len(asked.body))
        return asked

    def _take_back(self, asked: AskedRequest, *, was_seen: bool) -> None:
        asked.may_be_applied |= was_seen
        if asked.is_idempotent or not asked.may_be_applied:
            self._returned[asked.number] = asked
        elif not asked.answer.done():
            asked.answer.set_exception(
                OutcomeUnknown(
                    f"partition {asked.partition}: the leader did not confirm the request, which may have been "
                    "applied; pass idempotent=True if it is safe to repeat"
                )
            )

    def _move_if_settled(self) -> None:
        """Only requests that cannot simply be repeated are worth a wait for the former leader."""
        if self.route == self._newest:
            return
        stream = self.route.stream
        if stream is None or stream.ending or all(asked.is_idempotent for asked in self._sent.values()):
            self._resume()

    def _resume_in(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(seconds, self._resume)

    def _resume(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        if self.route != self._newest:
            self.leader_stopped(seen=self._sent)
            self.route = self._newest
        if self._returned:
            self._unsent = OrderedDict(sorted((self._returned | self._unsent).items()))
            self._returned.clear()
        self.send_waiting()
