"""Shares few connections between an engine's renewals and its other calls, for servers on which connections are scarce.

Renewals have a reserved connection. Other calls take turns on one, and open more only if that keeps them waiting. While the
server accepts no further connection, both use the one that is open, and a renewal goes first.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from incumbent.errors import EngineUnavailable
from incumbent.net.pool import ConnectionPool
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger(__name__)


WAIT_S_MAX: Final = 0.25
"""How long calls wait for a busy connection within one second, in total, before they open another."""
SPARE_S: Final = 5.0
"""How long extra connections outlast a burst, which continues while calls overlap for WAIT_S_MAX in a second."""
FULL_S: Final = 3.0
"""How long calls use the reserved connection before they try again to open one."""
QUEUED_S: Final = 1.0
"""An attempt to connect that fails or is given up after this long has met a full proxy, or a server that has stalled."""
BORROWED_S_MAX: Final = 2.0
"""How long a renewal that can't connect waits for a call on the reserved connection. That must give up a locked row by then."""


class ConnectionShortage:
    """Decides from the attempts to connect when renewals and other calls may use each other's connection."""

    def __init__(self) -> None:
        self._until_s, self._refusal, self._has_warned = 0.0, "", False
        self._renewed_s = self._silent_since_s = -math.inf

    @contextmanager
    def connecting(self) -> Iterator[None]:
        began_s = _now_s()
        try:
            yield
        except (EngineUnavailable, asyncio.CancelledError) as error:
            if _now_s() <= began_s + QUEUED_S:
                if isinstance(error, asyncio.CancelledError):
                    raise
                self._silent_since_s = -math.inf
            elif self._silent_since_s == -math.inf:
                self._silent_since_s = began_s
            self._refusal, self._until_s = str(error) or "the server does not respond", _now_s() + FULL_S
            raise
        self._until_s, self._silent_since_s, self._has_warned = 0.0, -math.inf, False

    def renewed(self) -> None:
        """The server has responded on the connection for renewals."""
        self._renewed_s = _now_s()

    def connect_next(self) -> None:
        self._until_s = 0.0

    def may_borrow(self, *, urgent: bool) -> bool:
        """During a stall, a call would time out and close the connection that the next renewal needs."""
        return _now_s() < self._until_s and (urgent or self._renewed_s >= self._silent_since_s)

    def warn(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            logger.warning(
                "no further connection can be opened, so renewals share one with other calls: %s",
                self._refusal,
            )


class SharedConnections[C]:
    """`urgent` stands for renewals. Pass each connection from `take` to `give_back` or `drop`."""

    def __init__(self, calls: ConnectionPool[C], reserved: ConnectionPool[C]) -> None:
        self.idle = {False: calls, True: reserved}
        self._busy: dict[C, bool] = {}  # whether each is the reserved one
        self._overlapping: dict[C, float] = {}  # when each was taken, if another call was running
        self._opening, self._waiting = Counter[bool](), Counter[bool]()  # by urgency
        self._changed = asyncio.Event()
        self._second_s = self._waited_s = self._spare_until_s = 0.0
        self._owed_until_s = 0.0  # a renewal has waited in vain, and its next attempt goes first
        self._shortage = ConnectionShortage()

    def is_reserved(self, connection: C) -> bool:
        return self._busy.get(connection, False)

    def is_only_one(self) -> bool:
        """Whether the one busy connection is all that is open. The next renewal may need it."""
        return len(self._busy) == 1 and not any(self.idle[False]) and not any(self.idle[True])

    async def take(self, *, urgent: bool) -> C:
        """Raises what connecting raises."""
        if urgent:
            self._owed_until_s = 0.0
        elif self._waiting[False]:
            await sleep(0)  # those that were woken go first
        try:
            if connection := self._take_idle(urgent) or await self._wait(urgent):
                return connection
            return await (
                self._open_or_reclaim() if urgent and any(self._busy.values()) else self._open(urgent)
            )
        except EngineUnavailable:
            if connection := self._take_idle(urgent) or await self._wait(urgent, was_refused=True):
                return connection
            raise

    def give_back(self, connection: C) -> None:
        if is_reserved := self._busy[connection]:
            self._shortage.renewed()
        self.drop(connection)
        is_spare = not is_reserved and any(self.idle[False]) and _now_s() > self._spare_until_s
        self.idle[is_reserved].give_back(connection, keep=not is_spare)

    def drop(self, connection: C) -> None:
        """The caller closes it."""
        del self._busy[connection]
        if connection in self._overlapping:
            self._waited_s += _now_s() - self._overlapping.pop(connection)
            if self._waited_s >= WAIT_S_MAX:
                self._spare_until_s = _now_s() + SPARE_S
        self._notify()

    def _take_idle(self, urgent: bool) -> C | None:  # noqa: FBT001
        if self._waiting[True] and not urgent:
            return None
        if connection := self.idle[urgent].take_idle():
            if not urgent and not all(self._busy.values()):
                self._overlapping[connection] = self._begin_wait()
            self._busy[connection] = urgent
        elif self._may_borrow(urgent) and (connection := self.idle[not urgent].take_idle()):
            self._busy[connection] = True
            self._shortage.warn()
        return connection

    def _may_borrow(self, urgent: bool) -> bool:  # noqa: FBT001
        is_lent = all(self._busy.values()) and _now_s() >= self._owed_until_s
        return self._shortage.may_borrow(urgent=urgent) and (urgent or is_lent)

    def _begin_wait(self) -> float:
        if (now_s := _now_s()) > self._second_s + 1:
            self._second_s, self._waited_s = now_s, 0.0
        return now_s

    async def _wait(self, urgent: bool, *, was_refused: bool = False) -> C | None:  # noqa: FBT001
        """Wait for a busy connection. A renewal first does so only briefly, because that one may be dead."""
        connection, began_s = None, self._begin_wait()
        is_full = self._shortage.may_borrow(urgent=urgent)
        if urgent:
            patience_s = BORROWED_S_MAX if was_refused and any(self._busy.values()) else WAIT_S_MAX
        else:
            patience_s = FULL_S if is_full else WAIT_S_MAX - self._waited_s

        def is_expected() -> bool:
            if self._waiting[True] and not urgent:
                return True
            if was_refused or (is_full and not urgent):
                return bool(self._busy)
            return bool(self._opening[urgent]) or urgent in self._busy.values()

        self._waiting[urgent] += 1
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(patience_s):
                    while not connection and is_expected():
                        await self._changed.wait()
                        connection = self._take_idle(urgent)
        finally:
            self._waiting[urgent] -= 1
            self._waited_s += _now_s() - began_s
            if urgent:
                self._owed_until_s = _now_s() + 1 if was_refused and not connection else 0.0
                self._notify()
        return connection

    async def _open(self, urgent: bool) -> C:  # noqa: FBT001
        self._opening[urgent] += 1
        try:
            with self._shortage.connecting():
                connection = await self.idle[urgent].take()
        finally:
            self._opening[urgent] -= 1
            self._notify()
        if not urgent and not all(self._busy.values()):
            self._spare_until_s = _now_s() + SPARE_S
        self._busy[connection] = urgent
        return connection

    async def _open_or_reclaim(self) -> C:
        """The reserved connection may be dead, or only slow. A renewal takes it back unless a new one is faster."""
        opening, connection = start_task(self._open(urgent=True)), None
        opening.add_done_callback(lambda _: self._notify())
        self._waiting[True] += 1
        try:
            while connection is None:
                await self._changed.wait()
                connection = opening.result() if opening.done() else self._take_idle(urgent=True)
            return connection
        finally:
            self._waiting[True] -= 1
            self._notify()
            is_open = not opening.cancel() and not opening.cancelled() and opening.exception() is None
            if is_open and connection is None:
                self.give_back(opening.result())

    def _notify(self) -> None:
        if self._waiting.total():
            self._changed.set()
            self._changed = asyncio.Event()


def _now_s() -> float:
    return asyncio.get_running_loop().time()
