"""The event loop of a voter. It passes events to the pure `Node`, and does what the node returns: send, store, apply, answer.

One round: take all events from the inbox, take one NodeReady, store its record, send its messages, call `advance`. The fsync runs on a
thread of its own. Events that arrive meanwhile share the next fsync (group commit).

The first error stops the driver. After a failed fsync the kernel may have dropped the data and report success the next time, so the disk is
not tried again. After the error nothing is sent or answered, and open requests end as Unknown.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, assert_never

from incumbent.consensus.api import (
    Blob,
    DurableRecord,
    Leadership,
    Membership,
    MembershipChange,
    Message,
    Note,
    ReplicaSummary,
    Snapshot,
)
from incumbent.errors import EngineUnavailable, WatchLost, invariant
from incumbent.ids import Index, LeaseId, NodeId, RequestId, Revision
from incumbent.kv.api import NO_LEASE, Command, Query, Range, ReportDigest, Result
from incumbent.kv.state import LoadedMachine
from incumbent.node.api import (
    Applied,
    NodeStatus,
    RefusedReason,
    RequestRefused,
    RequestResult,
    RequestUnknown,
)
from incumbent.node.digests import Digested
from incumbent.node.machine_snapshots import load_state
from incumbent.node.node import Node
from incumbent.ports import Clock, Storage, Transport
from incumbent.system.threads import DaemonExecutor
from incumbent.system.unmocked import sleep
from incumbent.voter.loop.metrics import DriverMetrics
from incumbent.voter.loop.notes import Notes
from incumbent.voter.loop.watches import WATCHES_MAX, Watches
from incumbent.voter.loop.write_policy import WritePolicy
from incumbent.voter.transport.changed_keys import ChangedKeys
from incumbent.voter.transport.frames import Read, Renew, Request, Submit

INBOX_MAX: Final = 8192
"""The limit of waiting events. Beyond it messages are dropped, which Raft repairs, and requests are refused."""
LEADERLESS_NS_MAX: Final = 2_000_000_000
"""A voter that has no leader for this long ends its watches, because it does not learn of changes."""
ROUND_EVENTS: Final = 32
"""After this many events a read round begins if requests wait for one, even if there are more events."""
WAKING_TURNS: Final = 2
"""Turns of the event loop from waking a watch until its client is told: one for the watch, one for the connection."""
STALL_NS: Final = 20_000_000
"""After a write in the event loop that took this long, waiting messages are handled before the write counts."""
DISK_CLOSE_TIMEOUT_S: Final = 5.0
"""How long the driver waits for a disk that does not answer, when it ends."""


Tell = Callable[[RequestResult], None]
"""Called once with the result of a request."""


@dataclass(frozen=True, slots=True)
class DriverStatus:
    node: NodeStatus
    watches: int
    metrics: DriverMetrics
    counts: Mapping[str, int]  # the number of notes by code
    notes: Sequence[Note]  # the newest notes, oldest first


class Driver:
    """Owns `node` and `storage`, and the callbacks of `transport`. Everything but disk access runs in one thread."""

    def __init__(
        self,
        node: Node,
        storage: Storage,
        transport: Transport,
        clock: Clock,
        notes: Notes | None = None,
        disk: Executor | None = None,
        archive: Executor | None = None,
        watches_max: int = WATCHES_MAX,
        on_membership: Callable[[Membership], None] = lambda _: None,
        on_digest: Callable[[ReportDigest], None] = lambda _: None,
        on_transfer: Callable[[], None] = lambda: None,
        check_room: Callable[[int], None] = lambda _: None,
    ) -> None:
        """`disk` runs the calls to the storage, one after another; by default on a thread of its own. `archive` writes snapshots at the same
        time. `on_membership` is called with each new membership, and with the first one. `on_digest` is called with digests of this
        node's state, which the leader should add to the log. `on_transfer` is called before `transfer` begins. `check_room`
        raises if the disk cannot take a requested snapshot of that many bytes."""
        status = node.status().replica
        self.leadership = Leadership(status.role, status.term, status.leader, status.serving)
        """The newest leadership that this voter knows. It helps to find the leader, and does not prove leadership."""
        self.me = status.me
        self.ended = False
        """The driver has stopped or is stopping. It accepts no more requests."""
        self._node = node
        self._on_membership = on_membership
        self._on_digest = on_digest
        self._on_transfer = on_transfer
        self._check_room = check_room
        self._failure: Exception | None = None  # what ended `run`
        self._membership: Membership | None = None  # the last one that `on_membership` was called with
        self._storage = storage
        self._transport = transport
        self._clock = clock
        self._notes = notes if notes is not None else Notes(status.me, clock)
        self._inbox: deque[Callable[[int], None]] = deque()
        self._waiting: dict[RequestId, Tell] = {}
        self._last_request = 0
        self._watches = Watches(node.machine, watches_max)
        self._leadership_changed = asyncio.Event()  # replaced at each change
        self._metrics = DriverMetrics()
        self._metrics.led(known=self.leadership.leader is not None, now_ns=clock.now_ns())
        self._wake = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._led_ns = clock.now_ns()  # when this voter last knew a leader
        self._timer_ns = 0  # the deadline of the armed timer
        self._write_policy = WritePolicy()
        self._may_write_in_loop = disk is None
        self._woken_early = (
            False  # a watch was woken, and its client must be told before a write blocks the event loop
        )
        self._disk = disk if disk is not None else DaemonExecutor(1, "incumbent-disk")
        self._archive = archive if archive is not None else DaemonExecutor(1, "incumbent-archive")
        self._archiving = False  # a snapshot is being written
        self._archived = asyncio.Event()  # replaced at each snapshot that the log refers to

    async def run(self) -> None:
        """Run until `stop()`, cancellation, or the first error, which is raised: StorageFailed, InvariantViolated or any other. Closes the
        storage at the end."""
        self._transport.start(self._on_message, self._on_peer_lost)
        try:
            await self._drive()
        except Exception as error:
            self._failure = error
            raise
        finally:
            self._end()
            # The same thread may still be writing. It closes the file after that.
            closing = asyncio.get_running_loop().run_in_executor(self._disk, self._storage.close)
            self._disk.shutdown(wait=False)
            self._archive.shutdown(wait=False)
            await asyncio.wait({closing}, timeout=DISK_CLOSE_TIMEOUT_S)
            if closing.done():
                closing.result()

    def stop(self) -> None:
        """Let `run` return after the unfinished write, if there is one."""
        self.ended = True
        self._wake.set()

    # requests: each ends exactly once, perhaps before the call returns. All raise EngineUnavailable after the driver has ended

    def call(self, asked: Request, tell: Tell) -> None:
        """Start a client's request. `tell` is called with the result; it must not raise."""
        metrics, node = self._metrics, self._node
        match asked:
            case Submit(command):
                metrics.commands += 1
                self._ask(node.submit, command, tell)
                if self.leadership.serving and self._watches.count:
                    self._woken_early |= self._watches.wake_early(node.machine.about_to_delete(command))
            case Read(query, lease):
                metrics.reads += 1
                self._ask(partial(node.read, lease=lease), query, tell)
            case Renew(lease, patience_ns):
                metrics.renewals += 1
                self._ask(partial(node.renew, patience_ns=patience_ns), lease, tell)
            case _:
                assert_never(asked)

    def renew_alone(self, lease: LeaseId) -> Result | None:
        """Extend a lease at once, without a turn of the loop and without the other voters. None: use `call`."""
        if self.ended or (result := self._node.renew_alone(lease, self._clock.now_ns())) is None:
            return None
        self._metrics.renewals += 1
        return result

    def submit(self, command: Command) -> asyncio.Future[RequestResult]:
        """Have `command` applied."""
        return self._future(Submit(command))

    def read(self, query: Query, *, lease: LeaseId = NO_LEASE) -> asyncio.Future[RequestResult]:
        """A linearizable read. With `lease`, it is refused while the expiry of that lease is undecided."""
        return self._future(Read(query, lease))

    def renew(self, lease: LeaseId, patience_ns: int = 0) -> asyncio.Future[RequestResult]:
        """Extend a lease by its full TTL, counted from the moment when the leader takes this request. With `patience_ns`, the renewal can
        wait that long for the next heartbeat, and needs no messages of its own."""
        return self._future(Renew(lease, patience_ns))

    def change_membership(self, change: MembershipChange) -> asyncio.Future[RequestResult]:
        """Change the members. Ends when the change is committed; the joint phase ends by itself."""
        future = _unanswered()
        self._ask(self._node.change_membership, change, partial(_end, future))
        return future

    def transfer(self, to: NodeId) -> asyncio.Future[RequestResult]:
        """Make another voter the leader. Ends when `to` leads."""
        future = _unanswered()
        self._on_transfer()
        self._ask(self._node.transfer, to, partial(_end, future))
        return future

    def raise_level(self, level: int) -> None:
        """Every member can read commands up to this level. Does nothing if this voter does not lead."""
        self._put(lambda now_ns: self._node.raise_level(level, now_ns))

    async def take_snapshot(self) -> Snapshot:
        """On the leader, a snapshot of all acknowledged changes; else of the changes applied here. The log before it is deleted. Raises
        EngineUnavailable if there is nothing yet, or the driver has ended; StorageFailed if the disk is too full."""
        # when the leader answers this, it has applied all acknowledged changes
        await self.read(Range(b"", b"\0"))
        wanted = self._node.machine.applied
        if not wanted:
            raise EngineUnavailable("this voter has no data yet, so there is nothing to take a snapshot of")
        while not self.ended:
            newest = self._storage.snapshot
            if newest is not None and newest.index >= wanted:
                return newest
            if self._node.snapshot_index < wanted and not self._archiving:
                self._check_room(self._node.state_bytes)
                self._begin_snapshot()
            await self._archived.wait()
        cause = "" if self._failure is None else f": {self._failure}"
        raise EngineUnavailable(f"the voter stopped before the snapshot was stored{cause}")

    def summary(self) -> ReplicaSummary:
        """A short status of this voter."""
        return self._node.summary()

    def digest(self) -> Digested:
        """The digest of this voter's present state."""
        return self._node.digest()

    # notifications

    def watch(
        self,
        key: bytes,
        end: bytes | None,
        after: Revision,
        *,
        holds_session: bool = True,
        changed: ChangedKeys | None = None,
    ) -> AsyncGenerator[None]:
        """Yield after changes in a key range that are newer than `after`, as THIS voter applies them. Several changes can cause one wake-up,
        but none is missed.

        Raises WatchLost if the history is compacted, if there was no leader for `LEADERLESS_NS_MAX`, if this voter is a witness, or when the
        driver ends; Overloaded if there are too many watches.
        """
        if self.me in self._node.summary().membership.witnesses:
            raise WatchLost("a witness has no data that could change")
        return self._watches.watch(key, end, after, holds_session=holds_session, changed=changed)

    async def leadership_changed(self) -> None:
        """Wait for the next change of `leadership`, or for the end of the driver. Read `leadership` before you wait."""
        if not self.ended:
            await self._leadership_changed.wait()

    def status(self) -> DriverStatus:
        return DriverStatus(
            self._node.status(), self._watches.count, self._metrics, self._notes.counts, self._notes.recent()
        )

    # the loop

    async def _drive(self) -> None:
        while not self.ended:
            self._step_all()
            self._tell_membership()
            ready = self._node.ready(self._clock.now_ns())
            if ready is None:
                await self._sleep()
                continue
            self._transport.send(ready.now)
            if ready.record is not None:
                await self._persist(ready.record)
            self._transport.send(ready.messages)
            stored = self._storage.snapshot
            loaded = await self._load(stored) if ready.install and stored is not None else None
            self._deliver(self._node.advance(self._clock.now_ns(), stored, loaded))
            if self._node.snapshot_due:
                self._begin_snapshot()
            if ready.record is None:
                await sleep(0)  # let the event loop handle sockets, however much there is to do here
            elif ready.record.snapshot is not None:
                self._announce_snapshot()

    def _step_all(self) -> None:
        """Handle all waiting events, then the deadline. After a pause of the process, messages that arrived in time count first."""
        self._wake.clear()
        inbox, clock = self._inbox, self._clock
        stepped = 0
        while inbox:
            inbox.popleft()(clock.now_ns())
            stepped += 1
            if stepped % ROUND_EVENTS == 0 and self._node.round_wanted:
                self._send_urgent()  # the followers confirm these reads while this voter handles the rest
        now_ns = self._clock.now_ns()
        if now_ns >= self._node.deadline_ns:
            self._node.deadline_passed(now_ns)
            self._lose_blind_watches(now_ns)

    def _tell_membership(self) -> None:
        membership = self._node.summary().membership
        if membership is not self._membership:
            self._membership = membership
            self._on_membership(membership)

    def _lose_blind_watches(self, now_ns: int) -> None:
        """A voter without a leader, because it is cut off or was removed, would never wake its watches."""
        standing = self._node.summary()
        if standing.leader is not None:
            self._led_ns = now_ns
        if now_ns - self._led_ns > LEADERLESS_NS_MAX:
            self._watches.lose()

    async def _sleep(self) -> None:
        """Wait for an event, the deadline, or the disk."""
        self._arm_timer()
        await self._wake.wait()

    def _arm_timer(self) -> None:
        """If the deadline moves to a later time, the old timer stays: it fires too early, which does no harm."""
        deadline_ns = self._node.deadline_ns
        if self._timer is not None:
            if self._timer_ns <= deadline_ns:
                return
            self._timer.cancel()
        delay = max(0, deadline_ns - self._clock.now_ns()) / 1e9
        self._timer_ns = deadline_ns
        self._timer = asyncio.get_running_loop().call_later(delay, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._wake.set()

    async def _persist(self, record: DurableRecord) -> None:
        if self._write_policy.in_loop(record):
            if self._woken_early:
                self._woken_early = False
                for _ in range(WAKING_TURNS):
                    await sleep(0)
            took_ns = self._write(record)
            if took_ns >= STALL_NS:
                self._step_all()  # handle messages before this write is committed: a leader with a slow disk must learn that it was replaced
        else:
            self._metrics.writes.begin(self._clock.now_ns())
            write = asyncio.get_running_loop().run_in_executor(self._disk, self._write, record)
            took_ns = await self._meanwhile(write)
        self._metrics.writes.add(took_ns, self._clock.now_ns())
        if self._may_write_in_loop:
            self._write_policy.took(took_ns)

    def _write(self, record: DurableRecord) -> int:
        """Returns the duration."""
        began_ns = self._clock.now_ns()
        self._storage.persist([record])
        return self._clock.now_ns() - began_ns

    async def _load(self, stored: Snapshot) -> LoadedMachine | None:
        """Load a snapshot on a thread. A large one takes seconds, and this voter answers meanwhile."""
        return await self._meanwhile(
            asyncio.get_running_loop().run_in_executor(self._archive, load_state, stored)
        )

    async def _meanwhile[Work](self, work: asyncio.Future[Work]) -> Work:
        """Handle events until a thread is done, and send the messages that need not wait for it."""
        work.add_done_callback(self._on_worked)
        while not work.done():
            await self._sleep()
            self._step_all()
            self._send_urgent()
        return work.result()

    def _send_urgent(self) -> None:
        urgent = self._node.urgent(self._clock.now_ns())
        self._transport.send(urgent.now)
        self._answer(urgent.outcomes)

    def _on_worked(self, work: asyncio.Future[Any]) -> None:
        if not work.cancelled():
            work.exception()  # mark the exception as retrieved, also if no task waits for it any more
        self._wake.set()

    def _begin_snapshot(self) -> None:
        """Have the present state stored on a thread."""
        if self._archiving or (taken := self._node.begin_snapshot()) is None:
            return
        self._archiving = True
        writing = asyncio.get_running_loop().run_in_executor(
            self._archive, self._storage.write_snapshot, taken.index, taken.chunks
        )
        writing.add_done_callback(partial(self._on_archived, taken.index))

    def _on_archived(self, index: Index, writing: asyncio.Future[Blob]) -> None:
        self._on_worked(writing)
        self._archiving = False
        if not writing.cancelled():
            # A failed write of a snapshot is as serious as one of the log: result() raises, and the driver ends.
            self._put(lambda now_ns: self._node.snapshot_taken(index, writing.result(), now_ns))

    def _answer(self, outcomes: Sequence[tuple[RequestId, RequestResult]]) -> None:
        for request, outcome in outcomes:
            tell = self._waiting.pop(request, None)
            if tell is None:
                invariant(False, "a request ends once", request=request, outcome=outcome)
                continue
            if isinstance(outcome, RequestRefused):
                self._metrics.refused[outcome.reason.value] += 1
            tell(outcome)

    def _deliver(self, applied: Applied) -> None:
        self._answer(applied.outcomes)
        self._watches.wake(applied.changes)
        if applied.restored:
            self._watches.wake_all()
        if applied.leadership is not None:
            self.leadership = applied.leadership
            self._metrics.led(known=self.leadership.leader is not None, now_ns=self._clock.now_ns())
            self._announce_leadership()
        if applied.digest is not None:
            self._on_digest(applied.digest)
        self._notes.add(applied.notes)

    def _announce_leadership(self) -> None:
        changed, self._leadership_changed = self._leadership_changed, asyncio.Event()
        changed.set()

    def _announce_snapshot(self) -> None:
        archived, self._archived = self._archived, asyncio.Event()
        archived.set()

    def _end(self) -> None:
        self.ended = True
        if self._timer is not None:
            self._timer.cancel()
        self._inbox.clear()
        waiting, self._waiting = self._waiting, {}
        for tell in waiting.values():
            tell(RequestUnknown())
        self._watches.end()
        self._announce_leadership()
        self._announce_snapshot()

    # arrivals

    def _ask[Asked](self, step: Callable[[RequestId, Asked, int], None], asked: Asked, tell: Tell) -> None:
        if self.ended:
            raise EngineUnavailable("this voter has stopped")
        if len(self._inbox) >= INBOX_MAX:
            self._metrics.dropped["requests"] += 1
            tell(RequestRefused(RefusedReason.OVERLOADED))
            return
        self._last_request += 1
        request = RequestId(self._last_request)
        self._waiting[request] = tell
        self._put(partial(step, request, asked))

    def _future(self, asked: Request) -> asyncio.Future[RequestResult]:
        future = _unanswered()
        self.call(asked, partial(_end, future))
        return future

    def _on_message(self, sender: NodeId, message: Message) -> None:
        if len(self._inbox) >= INBOX_MAX:
            self._metrics.dropped["messages"] += 1
            return
        if sender == self.leadership.leader:
            self._metrics.heard(self._clock.now_ns())
        self._put(partial(self._node.receive, sender, message))

    def _on_peer_lost(self, peer: NodeId) -> None:
        self._put(partial(self._node.peer_lost, peer))

    def _put(self, event: Callable[[int], None]) -> None:
        if not self.ended:
            self._inbox.append(event)
            self._wake.set()


def _unanswered() -> asyncio.Future[RequestResult]:
    return asyncio.get_running_loop().create_future()


def _end(future: asyncio.Future[RequestResult], outcome: RequestResult) -> None:
    if not future.done():  # done: the caller has cancelled it
        future.set_result(outcome)
