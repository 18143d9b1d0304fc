"""Limits the engine calls in flight, so that a burst of campaigns waits in this process.

Inside the engine's client, the wait would age every claim until none is fresh enough to lead on, and would delay
everything else. Each kind of call has its own lane, so a release never waits behind a join. Renewals need no turn.

The right limit depends on the engine and its distance. It grows while more calls do not delay the responses, as
with a distant server, and halves when responses are slow. On a nearby server, more calls would only wait for the CPU.
"""

import asyncio
import math
from collections import OrderedDict
from typing import Final

from incumbent.ports import Clock

IN_FLIGHT_MIN: Final = 4
IN_FLIGHT_START: Final = 16
IN_FLIGHT_MAX: Final = 64
"""Calls in flight in one lane. More would lengthen each pass of the event loop, which delays renewals."""
RELEASE_SHARE: Final = 2
"""Releases get this many times the limit, so that they keep up with joins."""
ADMISSION_SHARE: Final = 2
"""The number of campaigns that wait for a turn to join, as a multiple of the limit. They keep that lane full."""
SLOW_PARTS: Final = 10
SLOW_S_MAX: Final = 0.5
"""A response is slow after TTL/10 or this time, whichever is less. A claim is useless after TTL/3."""
QUEUED_FACTOR: Final = 2
"""A response that takes this many times as long as the lane's fastest has mostly waited for other calls."""
FAILING_MAX: Final = 256
"""Calls of one lane that are retried without a turn. Further ones keep theirs, so an outage starts no storm of retries."""


class Turns:
    """The lanes for either the locks or the elections of one cluster object. Use it on the event loop."""

    def __init__(self, clock: Clock, ttl: float, outage_s: float) -> None:
        self.now_ns = clock.now_ns
        self.limit = IN_FLIGHT_START
        self.admissions = Lane(self, ADMISSION_SHARE)  # of campaigns, until they first get to join
        self.joins = Lane(self)
        self.claims = Lane(self)  # of candidates that are already in a queue
        self.checks = Lane(self)  # of leaders
        self.releases = Lane(self, RELEASE_SHARE)
        self.slow_ns = round(min(ttl / SLOW_PARTS, SLOW_S_MAX) * 1e9)
        self._outage_s = outage_s
        self._halved_ns: int | None = None

    def patience_s(self) -> float:
        """Return how much longer to wait before assuming an outage: until `outage_s` after a burst last advanced."""
        times = [lane.advanced_ns for lane in (self.joins, self.claims) if lane.advanced_ns is not None]
        return self._outage_s - (self.now_ns() - max(times)) / 1e9 if times else 0.0

    def adjust(self, began_ns: int, now_ns: int, fastest_ns: float) -> None:
        """Adapt the limit to a response that other calls were waiting for."""
        if self._halved_ns is not None and began_ns < self._halved_ns:
            return  # sent under the previous limit
        if now_ns - began_ns > self.slow_ns:
            self.limit, self._halved_ns = max(IN_FLIGHT_MIN, self.limit // 2), now_ns
        elif self.limit >= IN_FLIGHT_START and now_ns - began_ns > QUEUED_FACTOR * fastest_ns:
            self.limit = max(IN_FLIGHT_START, self.limit - 1)
        elif now_ns - began_ns < self.slow_ns // 2:
            self.limit = min(IN_FLIGHT_MAX, self.limit + 1)


class Lane:
    """Hands out turns in order: ``with await lane.turn():`` around one call and its retries."""

    def __init__(self, turns: Turns, share: int = 1) -> None:
        self.advanced_ns: int | None = None  # the last response while others waited
        self.failing = 0  # calls that are retried without a turn
        self._turns = turns
        self._share = share
        self._in_flight = 0
        self._fastest_ns = math.inf
        self._starting = OrderedDict[asyncio.Future[None], None]()
        self._continuing = OrderedDict[asyncio.Future[None], None]()

    async def turn(self, *, continues: bool = False) -> LaneTurn:
        """`continues`: a later step of a request, which goes first. Otherwise no request of a burst would finish until all
        others had reached the same step."""
        if not (self._continuing or self._starting) and self._in_flight < self._share * self._turns.limit:
            self._in_flight += 1
        else:
            granted = asyncio.get_running_loop().create_future()
            waiting = self._continuing if continues else self._starting
            waiting[granted] = None
            try:
                await granted
            except asyncio.CancelledError:
                waiting.pop(granted, None)
                if granted.done() and not granted.cancelled():
                    self.give_back(None)
                raise
        return LaneTurn(self, self._turns.now_ns())

    def set_aside(self, began_ns: int) -> bool:
        """End the turn of a call that has been failing for a while. Returns False if it keeps the turn."""
        if self.failing >= FAILING_MAX or self._turns.now_ns() - began_ns <= self._turns.slow_ns:
            return False
        self.failing += 1
        self.give_back(None)
        return True

    def give_back(self, began_ns: int | None) -> None:
        """End a turn. `began_ns` is None unless the engine has responded."""
        self._in_flight -= 1
        waiting = self._continuing or self._starting
        if began_ns is not None:
            now_ns = self._turns.now_ns()
            # It may rise while the lane is idle, because the server can move further away.
            ceiling_ns = self._fastest_ns if self._in_flight or waiting else 2 * self._fastest_ns + 1
            self._fastest_ns = min(ceiling_ns, now_ns - began_ns)
            if waiting:
                self.advanced_ns = now_ns
                self._turns.adjust(began_ns, now_ns, self._fastest_ns)
        while waiting and self._in_flight < self._share * self._turns.limit:
            granted, _ = waiting.popitem(last=False)
            waiting = self._continuing or self._starting
            if not granted.done():
                self._in_flight += 1
                granted.set_result(None)


class LaneTurn:
    """Ends with its ``with`` block, or when `end` is called."""

    __slots__ = ("_is_aside", "_lane", "began_ns")

    def __init__(self, lane: Lane, began_ns: int) -> None:
        self._lane: Lane | None = lane
        self._is_aside = False
        self.began_ns = began_ns

    def __enter__(self) -> LaneTurn:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        if error is not GeneratorExit:  # an abandoned coroutine is closed after its event loop
            self.end(answered=error is None)

    def failed(self) -> None:
        """The call will be retried. The failure may concern only its own name, so others must not wait for it."""
        if self._lane is not None and not self._is_aside:
            self._is_aside = self._lane.set_aside(self.began_ns)

    def end(self, *, answered: bool) -> None:
        lane, self._lane = self._lane, None
        if lane is None:
            return
        if self._is_aside:
            lane.failing -= 1
        else:
            lane.give_back(self.began_ns if answered else None)
