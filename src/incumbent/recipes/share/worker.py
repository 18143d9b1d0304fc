"""One call of `Share.run`: it follows the lists of keys and of workers, and starts and stops this worker's keys."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, Protocol

from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.leadership.campaign.shutdown import CLEAN_UP_S, POLL_S, StoppableRun
from incumbent.leadership.context import ClientContext
from incumbent.leadership.hosts.body import ERROR_CHARS_MAX
from incumbent.leadership.notice import StopNotice, process_stop
from incumbent.leadership.reports.instruments import ShareReports
from incumbent.leadership.state.control import is_drained
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.state.shares import KEYS_NAMED_MAX, WorkerReport
from incumbent.recipes.share.assignment import assign, digest
from incumbent.recipes.share.key import KeyRunner, KeyState, SharedKey
from incumbent.recipes.share.member import ShareMember
from incumbent.recipes.share.peers import SharePeers
from incumbent.recipes.tasks import first_end, wait_at_most
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger(__name__)

REPORT_EVERY_S: Final = 1.0
"""A worker publishes its report at most this often, because every other worker then reads the group."""
PATIENCE_REFRESHES: Final = 3
"""A worker is left out once it has kept a different list for this many refreshes and reports."""


class CallOnCluster(Protocol):
    """Awaits a coroutine on the cluster's event loop."""

    def __call__[T](self, work: Coroutine[Any, Any, T], /) -> Awaitable[T]: ...


class ShareWorker:
    """Runs on the application's event loop if the work is async, and otherwise on the cluster's."""

    def __init__(
        self,
        context: ClientContext,
        member: ShareMember,
        runner: KeyRunner,
        *,
        group: str,
        candidate: str,
        read_keys: Callable[[], Awaitable[frozenset[str]]],
        refresh_s: float,
        call: CallOnCluster,
    ) -> None:
        self._context = context
        self._member = member
        self._runner = runner
        self._group = group
        self._candidate = candidate
        self._read_keys = read_keys
        self._refresh_s = refresh_s
        self._call = call
        self._peers = SharePeers(PATIENCE_REFRESHES * (refresh_s + REPORT_EVERY_S))
        self._keys = dict[str, SharedKey]()
        self._listed = frozenset[str]()
        self._digest = ""  # of that list, once there is one
        self._list_error = ""
        self._disagrees = False
        self._state: ElectionState | None = None
        self._assignment: tuple[object, dict[str, set[str]]] = (None, {})  # with its arguments
        self._changed = asyncio.Event()
        self._workers_changed = asyncio.Event()
        self._stop = StopNotice()
        self._is_drained = False
        self._is_leaving = False
        self._instruments = ShareReports(group)

    async def run(self) -> None:
        """Work until cancelled, and then give the keys' work its grace period."""
        self._stop.follow_stops()
        try:
            stoppable = StoppableRun(self._context, self._group, exits=False, one_off=False)
            await stoppable.run(self._take_part())
            await asyncio.Event().wait()  # a lifespan is stopping, and cancels this next
        finally:
            await self._end_keys()

    def report(self) -> WorkerReport:
        by_state = defaultdict[KeyState, list[SharedKey]](list)
        for _, key in sorted(self._keys.items()):
            by_state[key.state].append(key)

        def names(state: KeyState) -> tuple[str, ...]:
            return tuple(key.name for key in by_state[state][:KEYS_NAMED_MAX])

        return WorkerReport(
            listed=len(self._listed),
            digest=self._digest,
            list_error=self._list_error,
            disagrees=self._disagrees,
            is_stopping=self._is_leaving or self._is_drained,
            owned=len(by_state[KeyState.OWNED]),
            failing=len(by_state[KeyState.FAILING]),
            waiting=len(by_state[KeyState.WAITING]),
            stuck=len(by_state[KeyState.STUCK]),
            failing_keys={key.name: key.error for key in by_state[KeyState.FAILING][:KEYS_NAMED_MAX]},
            waiting_keys=names(KeyState.WAITING),
            stuck_keys=names(KeyState.STUCK),
        )

    async def _take_part(self) -> None:
        try:
            await first_end(self._follow(), self._stop.wait())
        finally:
            with suppress(EngineUnavailable):  # the client is closed, and has ended its session
                await self._leave()

    async def _follow(self) -> None:
        # Without a list it would be assigned keys that it can't start.
        await self._refresh()
        while not self._digest and not self._context.closed:
            self._instruments.tell(self.report())
            await sleep(self._refresh_s)
            await self._refresh()
        await self._call(self._member.join(self.report()))
        await first_end(self._follow_workers(), self._follow_keys(), self._balance(), self._publish())

    async def _leave(self) -> None:
        """Its report makes the next owners queue up. It stays in the group meanwhile, so that operators see its work."""
        self._is_leaving = True
        for key in self._keys.values():
            if self._stop.is_given:
                key.abandon()
            else:
                key.release()
        try:
            if self._is_working():
                await wait_at_most(
                    process_stop.grace_s + CLEAN_UP_S, first_end(self._publish(), self._finish())
                )
        finally:
            self._instruments.tell(WorkerReport(listed=len(self._listed)))
            await self._call(self._member.leave())

    async def _finish(self) -> None:
        while self._is_working():
            await sleep(POLL_S)

    def _is_working(self) -> bool:
        return any(key.is_working for key in self._keys.values())

    async def _end_keys(self) -> None:
        """A thread that hangs is left behind. It keeps its key until it ends."""
        for key in self._keys.values():
            key.end()
        if tasks := [key.task for key in self._keys.values()]:
            await asyncio.wait(tasks, timeout=CLEAN_UP_S)

    # --- the two lists --------------------------------------------------------------------------------------------

    async def _follow_workers(self) -> None:
        while True:
            state = await self._call(self._member.next_state())
            if state is None:
                continue  # during an outage, the leases decide
            if self._state is not None and _members_of(state) != _members_of(self._state):
                self._workers_changed.set()
            self._state = state
            self._changed.set()

    async def _follow_keys(self) -> None:
        """All workers also read the list when one joins or leaves, because that is when they have to agree."""
        while True:
            await wait_at_most(self._refresh_s, self._workers_changed.wait())
            self._workers_changed.clear()
            await self._refresh()
            self._changed.set()

    async def _refresh(self) -> None:
        try:
            listed = await self._read_keys()
        except Exception as error:
            if isinstance(error, InvalidInput) and not self._digest:
                raise
            self._report_list_error(error)
            return
        self._list_error = ""
        if listed != self._listed or not self._digest:
            self._listed = listed
            self._digest = digest(listed)

    def _report_list_error(self, error: Exception) -> None:
        effect = "the last list stays" if self._digest else "this worker waits for it"
        kind = type(error).__name__[:ERROR_CHARS_MAX]
        traceback = None if kind == self._list_error else error
        logger.error(
            "%s: cannot get the list of keys, so %s: %r", self._group, effect, error, exc_info=traceback
        )
        self._list_error = kind

    async def _publish(self) -> None:
        """The metrics have their own loop, because an outage delays the engine's copy."""
        await first_end(self._tell_instruments(), self._tell_engine())

    async def _tell_instruments(self) -> None:
        while True:
            self._instruments.tell(self.report())
            await sleep(REPORT_EVERY_S)

    async def _tell_engine(self) -> None:
        published = None
        while True:
            if (report := self.report()) != published:
                await self._call(self._member.publish(report))
                published = report
            await sleep(REPORT_EVERY_S)

    # --- the keys -------------------------------------------------------------------------------------------------

    async def _balance(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            if self._state is not None and not self._stop.is_given:
                self._apply(self._state)

    def _apply(self, state: ElectionState) -> None:
        wanted = self._wanted_keys(state)
        self._is_drained = is_drained(self._candidate, state.control)
        for name, key in self._keys.items():
            if name in wanted:
                key.want()
            elif self._is_drained or name not in self._listed:
                key.release()
            else:
                key.offer()
        for name in sorted(wanted - self._keys.keys()):
            self._start(name)

    def _wanted_keys(self, state: ElectionState) -> set[str]:
        fleet = self._peers.fleet(
            state.queue,
            state.control,
            own_id=self._member.id,
            own_digest=self._digest,
            now_s=self._context.engine_status.now_s(),
        )
        self._disagrees = fleet.disagrees
        if fleet.own is None or state.control.paused is not None:
            return set()
        arguments = (self._digest, fleet.workers)
        if arguments != self._assignment[0]:
            self._assignment = (arguments, assign(self._listed, fleet.workers))
        return self._assignment[1][fleet.own]

    def _start(self, name: str) -> None:
        def forget(_task: object) -> None:
            del self._keys[name]
            self._changed.set()  # it may be wanted again

        key = SharedKey(self._context, self._group, name, self._runner)
        self._keys[name] = key
        key.task.add_done_callback(forget)


def _members_of(state: ElectionState) -> list[tuple[str, int]]:
    return [(entry.id, entry.order) for entry in state.queue]
