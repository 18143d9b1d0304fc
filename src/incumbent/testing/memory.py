"""An engine in memory, with faults to order: for tests of a program that leads.

It is the cluster engine on a state machine without voters. Every client has to be in the process that made it. Its clock can be
put forward, so a test need not wait for a TTL.
"""

import asyncio
import secrets
import threading
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import Final

from incumbent.client import Client, redirected
from incumbent.durations import Duration, seconds
from incumbent.engines.api import Guarantees
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.ids import Index, LeaseId, Revision, Term
from incumbent.kv.api import (
    NO_LEASE,
    Change,
    Command,
    KvResultCode,
    LeaseExpire,
    LeaseGrant,
    Query,
    Result,
)
from incumbent.kv.machine import Machine
from incumbent.ports import Clock
from incumbent.system import native
from incumbent.system.clock import BoottimeClock, Deadlines
from incumbent.system.unmocked import sleep
from incumbent.voter.loop.watches import Watches

SCHEME: Final = "memory"
ONLY_TERM: Final = Term(1)
NS_PER_S: Final = 1_000_000_000
NS_PER_US: Final = 1_000
BOOTED_AT_NS: Final = native.time.time_ns() - BoottimeClock().now_ns()
"""The wall clock at the boot. It is read on import, because time-machine can change even `native.time` in a test."""


class MemoryEngine:
    """The service behind `url`, and the clock of the processes that use it."""

    def __init__(self) -> None:
        self.url = f"{SCHEME}://{secrets.token_hex(8)}"
        self._real: Final[Clock] = BoottimeClock()
        self._skipped_ns = 0
        self._machine = Machine()
        # A test database outlives this engine, and its fences remember the tokens of earlier tests and runs.
        self._machine.raise_revision(Revision((BOOTED_AT_NS + self._real.now_ns()) // NS_PER_US))
        self._lock = threading.RLock()  # clients of several event loops share the machine
        self._links = list[_MemoryLink]()
        self._redirects = ExitStack()
        self._alarms = list[Deadlines]()
        self._ends_ns = dict[LeaseId, int]()
        self._alarm = self.deadlines()
        _running[self.url] = self

    @contextmanager
    def cut_off(self) -> Iterator[None]:
        """During the block no request of the present clients arrives. Clients that connect later are not cut off."""
        links = list(self._links)
        for link in links:
            link.cut = True
        try:
            yield
        finally:
            for link in links:
                link.mend()

    def pass_time(self, duration: Duration) -> None:
        """Put the clock forward, as if the whole process had been stopped for that time."""
        self._skipped_ns += round(seconds("duration", duration, 0.0) * NS_PER_S)
        self.expire_due()
        for alarm in self._alarms:
            alarm.set(self, 0, lambda: None)  # its thread wakes, and reads the clock anew

    def end_leases(self) -> None:
        """Every client loses its session now, and a leader with it the leadership."""
        for lease in list(self._ends_ns):
            self._expire(lease)

    def redirect(self, client: Client) -> None:
        """Make a client, and the locks and elections that it has created, use this engine until the test ends."""
        if not isinstance(client, Client):
            raise InvalidInput("client", f"has type {type(client).__name__}", "pass an incumbent.Client")
        self._redirects.enter_context(redirected(client, self.url))

    def close(self) -> None:
        self._redirects.close()
        del _running[self.url]
        self._alarm.close()

    # --- for the clients ------------------------------------------------------------------------------------------

    def now_ns(self) -> int:
        return self._real.now_ns() + self._skipped_ns

    def deadlines(self, _: Clock | None = None) -> Deadlines:
        """An alarm that notices when the clock is put forward."""
        self._alarms.append(Deadlines(self))
        return self._alarms[-1]

    def client(self) -> ClusterEngine:
        self._links.append(_MemoryLink(self))
        return _MemoryClient(self._links[-1], cluster=self.url, voters=lambda: {"memory": ("127.0.0.1", 1)})

    def apply(self, command: Command) -> Result:
        with self._lock:
            applied = self._machine.apply(Index(self._machine.applied + 1), ONLY_TERM, command)
            if isinstance(command, LeaseGrant) and applied.result.code is KvResultCode.OK:
                self.renew(command.id)
        for link in self._links:
            link.wake(applied.changes)
        return applied.result

    def renew(self, lease: LeaseId) -> Result:
        with self._lock:
            ttl_ns = self._machine.lease_ttl_ns(lease)
            if ttl_ns is None:
                return Result(KvResultCode.LEASE_NOT_FOUND, self._machine.revision)
            self._ends_ns[lease] = self.now_ns() + ttl_ns
            self._alarm.set(lease, self._ends_ns[lease], self.expire_due)
            return Result(KvResultCode.OK, self._machine.revision)

    def expire_due(self) -> None:
        """Before every request, because the alarm's thread may be late."""
        now_ns = self.now_ns()
        for lease, end_ns in list(self._ends_ns.items()):
            if end_ns <= now_ns:
                self._expire(lease)

    def _expire(self, lease: LeaseId) -> None:
        self._ends_ns.pop(lease, None)
        self.apply(LeaseExpire(lease, ONLY_TERM))

    def query(self, query: Query) -> Result:
        with self._lock:
            return self._machine.query(query)

    def changes(self, key: bytes, end: bytes | None, after: Revision) -> Sequence[Change]:
        with self._lock:
            return self._machine.changes(key, end, after)


class _MemoryClient(ClusterEngine):
    @property
    def guarantees(self) -> Guarantees:
        return replace(super().guarantees, detects_process_death=True)  # the engine dies with it


class _MemoryLink:
    """One client, on its event loop."""

    def __init__(self, service: MemoryEngine) -> None:
        self.cut = False
        self._service = service
        self._loop = asyncio.get_running_loop()
        self._watches = Watches(service)

    async def submit(self, command: Command, *, timeout: float) -> Result:  # noqa: ARG002  - the protocol's
        await self._arrive()
        return self._service.apply(command)

    async def read(self, query: Query, *, lease: LeaseId = NO_LEASE, timeout: float) -> Result:  # noqa: ARG002
        await self._arrive()
        return self._service.query(query)

    async def renew(self, lease: LeaseId, *, patience: float = 0.0, timeout: float) -> Result:  # noqa: ARG002
        await self._arrive()
        return self._service.renew(lease)

    def watch(self, key: bytes, end: bytes | None, after: Revision) -> AsyncIterator[None]:
        return self._watches.watch(key, end, after)

    async def close(self) -> None:
        self._watches.end()

    def wake(self, changes: Sequence[Change]) -> None:
        if not self.cut:
            with suppress(RuntimeError):  # the loop is closed, and the client with it
                self._loop.call_soon_threadsafe(self._watches.wake, changes)

    def mend(self) -> None:
        self.cut = False
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._watches.wake_all)

    async def _arrive(self) -> None:
        await sleep(0)
        if self.cut:
            raise EngineUnavailable("the test has cut off this client")
        self._service.expire_due()


_running: Final = dict[str, MemoryEngine]()


async def connect(url: str) -> ClusterEngine:
    """Raises InvalidInput if no engine in memory has that URL."""
    if url not in _running:
        raise InvalidInput(
            "url",
            "does not refer to an in-memory engine in this process",
            "use the fixture's URL only during its test",
        )
    return _running[url].client()
