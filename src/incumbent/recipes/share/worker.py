"""One call of `Share.run`: it follows the lists of keys and of workers, and starts and stops this worker's keys."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Coroutine
from contextlib import suppress
from typing import Any, Final, Protocol

from incumbent.errors import EngineUnavailable
from incumbent.leadership.campaign.shutdown import CLEAN_UP_S, POLL_S, StoppableRun
from incumbent.leadership.context import ClientContext
from incumbent.leadership.notice import StopNotice, process_stop
from incumbent.leadership.reports.instruments import ShareReports
from incumbent.leadership.state.control import is_drained
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.state.shares import KEYS_NAMED_MAX, WorkerReport
from incumbent.recipes.share.assignment import assign
from incumbent.recipes.share.fleet import ShareFleet, fleet_of
from incumbent.recipes.share.key import KeyRunner, KeyState, SharedKey
from incumbent.recipes.share.key_list import KeyList
from incumbent.recipes.share.member import ShareMember
from incumbent.recipes.share.orphans import OrphanSearch
from incumbent.recipes.tasks import first_end, wait_at_most
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger(__name__)

REPORT_EVERY_S: Final = 1.0
"""A worker publishes its report at most this often, because every other worker then reads the group."""
THREADS_MAX: Final = 500
"""Blocking keys on one worker. On a busy machine, 2,000 threads that wait for the GIL have starved the lease's renewals."""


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
        key_list: KeyList,
        *,
        group: str,
        candidate: str,
        call: CallOnCluster,
        is_blocking: bool,
    ) -> None:
        self._context = context
        self._member = member
        self._runner = runner
        self._group = group
        self._candidate = candidate
        self._list = key_list
        self._call = call
        self._is_blocking = is_blocking
        self._excess = 0  # assigned keys for which it has no thread
        self._keys = dict[str, SharedKey]()
        self._adopted = set[str]()
        self._fleet = ShareFleet({}, None)
        self._state: ElectionState | None = None
        self._assignment: tuple[object, dict[str, set[str]]] = (None, {})  # with its arguments
        self._changed = asyncio.Event()
        self._workers_changed = asyncio.Event()
        self._stop = StopNotice()
        self._is_drained = False
        self._is_leaving = False
        self._instruments = ShareReports(group)

    async def run(self) -> None:
        """Work until cancelled or told by a lifespan, and then give the keys' work its grace period."""
        self._stop.follow_stops()
        try:
            stoppable = StoppableRun(self._context, self._group, exits=False, one_off=False)
            await stoppable.run(self._take_part())
        finally:
            await self._end_keys()

    def report(self) -> WorkerReport:
        by_state = defaultdict[KeyState, list[SharedKey]](list)
        for _, key in sorted(self._keys.items()):
            by_state[key.state].append(key)

        def names(state: KeyState) -> tuple[str, ...]:
            return tuple(key.name for key in by_state[state][:KEYS_NAMED_MAX])

        return WorkerReport(
            listed=len(self._list.keys),
            digest=self._list.digest,
            list_error=self._list.error,
            lag_s=self._list.lag_s,
            adopted=len(self._adopted),
            excess=self._excess,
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
            await self._leave()

    async def _follow(self) -> None:
        # Without a list it would be assigned keys that it can't start.
        await self._list.refresh()
        while not self._list.digest and not self._context.closed:
            self._instruments.tell(self.report())
            await sleep(self._list.refresh_s)
            await self._list.refresh()
        await self._call(self._member.join(self.report()))
        await first_end(
            self._follow_workers(),
            self._follow_keys(),
            self._balance(),
            self._adopt_orphans(),
            self._publish(),
        )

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
                await wait_at_most(process_stop.grace_s + CLEAN_UP_S, self._finish_keys())
        finally:
            self._instruments.tell(WorkerReport(listed=len(self._list.keys), list_error=self._list.error))
            # A lifespan can cancel this task now, and a member that stayed would be assigned keys.
            await asyncio.shield(start_task(self._leave_group()))

    async def _leave_group(self) -> None:
        with suppress(EngineUnavailable):  # the client is closed, and has ended its session
            await self._call(self._member.leave())

    async def _finish_keys(self) -> None:
        with suppress(EngineUnavailable):  # the client is closed, which has ended the terms
            await first_end(self._publish(), self._until_idle())

    async def _until_idle(self) -> None:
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
            await wait_at_most(self._list.refresh_s, self._workers_changed.wait())
            self._workers_changed.clear()
            await self._list.refresh()
            self._changed.set()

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
        self._fleet = fleet_of(state, self._member.id)
        self._is_drained = is_drained(self._candidate, state.control)
        assigned = self._assigned_keys()
        self._adopted -= assigned
        for name, key in self._keys.items():
            if name in assigned:
                key.want()
            elif self._is_drained or name not in self._list.keys:
                key.release()
            elif name not in self._adopted or key.state is not KeyState.WAITING:
                key.offer()
        missing = sorted(assigned - self._keys.keys())
        self._set_excess(max(0, len(assigned) - THREADS_MAX) if self._is_blocking else 0)
        for name in missing[self._excess :]:
            self._start(name)

    def _set_excess(self, excess: int) -> None:
        if excess and not self._excess:
            logger.warning(
                "%s: this worker only runs %d of its keys, because each needs a thread; the others wait for more workers",
                self._group, THREADS_MAX,
            )  # fmt: skip
        self._excess = excess

    def _assigned_keys(self) -> set[str]:
        fleet = self._fleet
        if fleet.own is None:
            return set()
        arguments = (self._list.digest, set(fleet.workers))
        if arguments != self._assignment[0]:
            self._assignment = (arguments, assign(self._list.keys, fleet.workers))
        return self._assignment[1][fleet.own]

    async def _adopt_orphans(self) -> None:
        search = OrphanSearch(lambda keys: self._call(self._member.find_free(keys)))
        while True:
            lags_s = (report.lag_s for report in self._fleet.workers.values())
            await sleep(max(lags_s, default=0) + REPORT_EVERY_S)
            for name in self._adopted:
                self._keys[name].offer()  # if it still waits, another worker was faster
            if not self._may_have_orphans():
                search.interrupt()
                continue
            orphans = await search.round(self._unclaimed_keys())
            if self._may_have_orphans():
                for name in sorted(orphans & self._unclaimed_keys()):
                    self._adopted.add(name)
                    self._start(name)

    def _may_have_orphans(self) -> bool:
        reports = self._fleet.workers.values()
        has_room = self._fleet.own is not None and not (self._is_blocking and len(self._keys) >= THREADS_MAX)
        return has_room and any(report.digest != self._list.digest for report in reports)

    def _unclaimed_keys(self) -> frozenset[str]:
        return self._list.keys.difference(self._keys)

    def _start(self, name: str) -> None:
        def forget(_task: object) -> None:
            del self._keys[name]
            self._adopted.discard(name)
            self._changed.set()  # it may be wanted again

        key = SharedKey(self._context, self._group, name, self._runner)
        self._keys[name] = key
        key.task.add_done_callback(forget)


def _members_of(state: ElectionState) -> list[tuple[str, int]]:
    return [(entry.id, entry.order) for entry in state.queue]
