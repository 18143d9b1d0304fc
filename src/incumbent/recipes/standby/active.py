"""The active replica: it sequences orders, sends them to the others, and answers once they are committed."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Final

from msgspec.structs import replace

from incumbent.errors import IncumbentError
from incumbent.recipes.log.insync import REPLICAS_MAX, ProcessId
from incumbent.recipes.log.leader import LogLeader
from incumbent.recipes.log.messages import FollowerMessage, first_that_fit
from incumbent.recipes.standby.answers import AnswerQueue
from incumbent.recipes.standby.cell import StandbyCell, shortage
from incumbent.recipes.standby.frames import (
    ApplyQuery,
    ApplyReport,
    Orders,
    Outputs,
    ReplicaJoins,
    SessionCloses,
    SessionOpens,
    Subscribes,
)
from incumbent.recipes.standby.rejections import OrderRejections
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.sequencer import OrderAnswer, RecordKind, encode_record
from incumbent.recipes.standby.streams import FrameStream
from incumbent.recipes.standby.turns import SnapshotTurns
from incumbent.system.clock import wall_ms
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

NOTICE_S: Final = 0.005
"""How long an idle follower waits to hear that the commit point moved."""
ALONE_S: Final = 3.0
"""How long fewer replicas than the minimum are in sync before that is logged."""
SET_LOOK_S: Final = 0.05
"""How often the active replica looks whether a follower fell behind."""
BACKLOG_RECORDS_MAX: Final = 100_000
"""Records that are not applied yet, above which clients are not read."""
OUTPUTS_SENT_MAX: Final = 1024
RULES_WAIT_S: Final = 300.0
"""How long new rules wait for a replica that is away, and may only be restarting."""


class ActiveReplica:
    """One term. `write_set` writes the cell and returns what it is known to hold then.

    Fewer than `batch_records` commands wait for the commit in progress, so that they share the next disk write.
    """

    def __init__(
        self,
        state: ReplicaState,
        node: str,
        known: StandbyCell,
        write_set: Callable[[StandbyCell], Awaitable[StandbyCell]],
        patience_s: float,
        ttl_s: float,
        *,
        batch_records: int = 1,
    ) -> None:
        self.epoch = known.epoch
        self.on_set_changed: Callable[[], None] = lambda: None
        self._state = state
        self._node = node
        self._known = known
        self._write_set = write_set
        self._patience_s, self._batch_records = patience_s, batch_records
        self._batch: list[bytes] = []
        opening = encode_record(RecordKind.LEADER_BEGAN, wall_ms(), number=not state.outputs.is_enabled)
        self._leader = LogLeader(
            node, state.log, known, opening, stored=state.journal.stored, committed=state.committed
        )
        self._followers: dict[str, FrameStream] = {}
        self._rules_known = {node: state.sequencer.rules_known}
        self._rules_version = state.sequencer.rules_version  # or a later one that is on its way
        self.listed: list[str] | None = None  # the replicas that were not removed, once they are read
        self._absent, self._absent_s = set[str](), 0.0  # those that new rules wait for, and since when
        self._sending: dict[str, asyncio.Task[None]] = {}  # snapshots
        self._seen: dict[str, tuple[int, float]] = {}  # a follower's last progress, and when it was seen
        self._began_s = asyncio.get_running_loop().time()
        self._owners: dict[bytes, FrameStream] = {}  # of sessions: where answers go
        self._subscribers: dict[FrameStream, int] = {}  # the number of the next output
        self._paused: set[FrameStream] = set()
        self._answers: dict[FrameStream, AnswerQueue] = {}
        # Clients' frames that are not applied yet: their end in the log, their records and their bytes.
        self._in_progress = deque[tuple[int, FrameStream, int, int]]()
        self._enough_s: float | None = (
            self._began_s
        )  # when enough replicas were in sync last; None: it was logged
        self._set_due = asyncio.Event()
        self._pumping = self._noticing = False
        self._dropped: dict[str, tuple[ProcessId, int]] = {}  # with the commit point when each left the set
        self._rejections = OrderRejections(state, self._append, self._query, self._began_s)
        state.on_stored, state.on_applied = self._stored, self._applied
        self.turns = SnapshotTurns(state, lambda: self._known, ttl_s, self._rejections.record_applied)
        self._appended()

    async def keep_set(self, minimum: int | None = None) -> None:
        """Add complete followers, remove those that delay commits, and apply `minimum`. Runs until cancelled,
        and raises when another replica leads."""
        while True:
            self._change_rules()
            self._rejections.check(self._known, asyncio.get_running_loop().time())
            self.turns.check(asyncio.get_running_loop().time())
            wanted = self._wanted() or self._known.with_minimum(minimum or self._known.minimum)
            if wanted is None:
                self._report_waiting()
                try:
                    async with asyncio.timeout(SET_LOOK_S):
                        await self._set_due.wait()
                except TimeoutError:
                    pass
                self._set_due.clear()
                continue
            self._leader.intends(wanted)
            before, self._known = self._known.members, await self._write_set(wanted)
            if dropped := sorted(before.items() - self._known.members.items()):
                self._dropped |= {node: (process, self._leader.committed) for node, process in dropped}
                self._leader.announce(
                    self._known.lineage.last.changes, encode_record(RecordKind.SET_CHANGED, 0)
                )
                self._appended()
            self._leader.knows(self._known)
            self._commit()
            self.on_set_changed()

    @property
    def known(self) -> StandbyCell:
        return self._known

    def followers_with(self, end: int) -> set[str]:
        """The connected followers that have stored the records below `end`."""
        return {node for node in self._followers if self._leader.acknowledged(node) >= end}

    def lag(self) -> dict[str, int]:
        """How many committed records each follower of this term lacks, if it is outside the in-sync set."""
        behind = {node: self._leader.committed - self._leader.acknowledged(node) for node in self._seen}
        return {
            node: count for node, count in behind.items() if count > 0 and node not in self._known.in_sync
        }

    def _report_waiting(self) -> None:
        """Nothing is committed with too few replicas, and clients wait without an answer: say once why."""
        now, known = asyncio.get_running_loop().time(), self._known
        if len(known.in_sync) >= known.minimum:
            self._enough_s = now
        elif self._enough_s is not None and now - self._enough_s > ALONE_S:
            self._enough_s = None
            logger.warning(
                "writes are blocked with only %s; %s",
                " and ".join(sorted(known.in_sync)), shortage(len(known.in_sync), known.minimum),
            )  # fmt: skip

    def end(self) -> None:
        """Another replica leads, or none."""
        self._state.on_stored, self._state.on_digest = lambda _: None, lambda _end, _crc: None
        self._state.on_applied, self._state.on_position = lambda _: None, lambda _: None
        for stream in (*self._followers.values(), *self._paused):
            stream.close()
        self._finish_below(self._state.log.end + len(self._batch))

    # --- followers

    def refusal(self, joins: ReplicaJoins) -> str:
        """Why this replica may not follow; "" if it may."""
        if joins.node not in self._followers:
            full = len(self._followers) + 1 >= REPLICAS_MAX
            return f"the limit of {REPLICAS_MAX} replicas is reached; stop one first" if full else ""
        if self._leader.process_of(joins.node) == joins.process:
            return ""
        # The two would push each other out for ever.
        return f"another process is running as {joins.node!r}; use a unique name for each replica"

    def follower_joined(self, stream: FrameStream, joins: ReplicaJoins) -> None:
        former = self._followers.get(joins.node)
        if former is not None:
            former.close()
        self._followers[joins.node] = stream
        self._seen[joins.node] = (0, asyncio.get_running_loop().time())
        self._leader.joined(joins.node, joins.process)
        self._rules_known[joins.node] = joins.rules_known
        logger.info(
            "standby %s: %s follows, with rules_version %d", joins.name, joins.node, joins.rules_known
        )
        self.turns.joined(stream, joins)

    def follower_applied(self, node: str, result: ApplyReport) -> None:
        self._rejections.results[node] = result
        self.turns.caught_up(node)
        self._set_due.set()

    def _query(self, node: str, offset: int) -> None:
        if node in self._followers:
            self._pump(node, notices=True)
            self._followers[node].send(ApplyQuery(offset))

    def follower_said(self, node: str, message: FollowerMessage) -> None:
        stream = self._followers[node]
        cut = self._leader.heard(node, message)
        if cut is not None:
            stream.send(cut)
            return
        self._commit()
        if self._leader.needs_snapshot(node):
            self._leader.installed(node, None)
            self._sending[node] = start_task(self._send_snapshots(node, stream))
        self._pump(node)
        if node not in self._known.in_sync:
            self._set_due.set()

    def follower_left(self, node: str, stream: FrameStream) -> None:
        if self._followers.get(node) is stream:
            del self._followers[node], self._rules_known[node]
            self.turns.left(node)
            self._set_due.set()

    def _pump(self, node: str, *, notices: bool = False) -> None:
        stream = self._followers[node]
        while (
            not stream.is_slow and (records := self._leader.next_records(node, notices=notices)) is not None
        ):
            stream.send(records)

    async def _send_snapshots(self, node: str, stream: FrameStream) -> None:
        """As a rule one. While a large one is on its way, the log may forget the records after it: then the next one."""
        try:
            while self._followers.get(node) is stream and not stream.ending:
                end = await self._send_snapshot(stream)
                self._leader.installed(node, end)
                if not self._leader.needs_snapshot(node):
                    self._pump(node)
                    return
        except IncumbentError as error:
            logger.warning("could not send a snapshot to %s: %s", node, error)
            stream.close()  # it will ask again

    async def _send_snapshot(self, stream: FrameStream) -> int:
        found = await self._state.journal.saved_snapshot()
        assert found is not None  # the log begins behind a snapshot
        await stream.send_snapshot(*found)
        return found[0]

    def _change_rules(self) -> None:
        """Use the newest rules that all have: those that follow, and those that may lead next although they are away."""
        replicas = {*self._rules_known, *self._known.in_sync, *self._known.eligible}
        newest = min(self._rules_known.get(node, 0) for node in replicas)
        if newest <= self._rules_version or self.listed is None:
            self._absent = set()
            return
        now, absent = asyncio.get_running_loop().time(), set(self.listed) - replicas
        if absent and absent != self._absent:
            names = ", ".join(sorted(absent))
            logger.warning(
                "version %d of the rules waits up to %g s for %s to return", newest, RULES_WAIT_S, names
            )
            self._absent_s = now
        self._absent = absent
        if not absent or now - self._absent_s > RULES_WAIT_S:
            logger.info("version %d of the rules begins; the replicas have %s", newest, self._rules_known)
            self._rules_version = newest
            self._append([encode_record(RecordKind.RULES_CHANGED, wall_ms(), number=newest)])

    def _wanted(self) -> StandbyCell | None:
        """The set as it should be, when it is not."""
        wanted, now = self._known, asyncio.get_running_loop().time()
        for node, process in self._leader.joinable().items():
            # One that hangs may have all that is committed, and would leave the set at once.
            if node in self._followers and self._idle_s(node, now) <= self._patience_s:
                wanted = wanted.having(node, process)
        for node in self._known.in_sync:
            if (
                node != self._node
                and wanted.in_sync.get(node) == self._known.in_sync[node]
                and self._is_silent(node, now)
            ):
                wanted = wanted.without(node)
        if wanted == self._known and len(wanted.in_sync) < wanted.minimum:
            # The commit point cannot move now. Replicas that left since it last moved can still take over.
            complete = {
                node: process
                for node, (process, committed) in self._dropped.items()
                if committed == self._leader.committed and node not in wanted.in_sync
            }
            wanted = replace(wanted, eligible=complete | wanted.eligible)
        return None if wanted == self._known else wanted

    def _is_silent(self, node: str, now: float) -> bool:
        """Whether a replica holds the commit point back for too long. One that ended gets no patience. The next process
        of that replica has SET_LOOK_S to catch up, and joins later otherwise."""
        if node not in self._followers:
            return node in self._seen or now - self._began_s > self._patience_s
        if self._leader.process_of(node) != self._known.in_sync[node]:
            return now - self._seen[node][1] > SET_LOOK_S
        return self._idle_s(node, now) > self._patience_s

    def _idle_s(self, node: str, now: float) -> float:
        """How long ago a follower last went forward, or had everything."""
        has, since = self._seen[node]
        end = self._leader.acknowledged(node)
        if end > has or end >= self._leader.stored:
            self._seen[node] = (end, now)
            return 0.0
        return now - since

    # --- clients

    def opens(self, stream: FrameStream, opens: SessionOpens) -> None:
        self._owners[opens.session] = stream
        self._append([encode_record(RecordKind.SESSION_OPENED, wall_ms(), opens.session)])
        self._begin(stream, 1, 0)

    def closes(self, stream: FrameStream, closes: SessionCloses) -> None:
        self._append([encode_record(RecordKind.SESSION_CLOSED, wall_ms(), closes.session)])
        self._begin(stream, 1, 0)

    def orders(self, stream: FrameStream, orders: Orders) -> None:
        self._owners[orders.session] = stream
        at_ms = wall_ms()
        self._batch += [
            encode_record(RecordKind.ORDER, at_ms, orders.session, number, order)
            for number, order in enumerate(orders.orders, orders.first)
        ]
        self._begin(stream, len(orders.orders), sum(map(len, orders.orders)))
        if len(self._batch) >= self._batch_records or self._leader.committed == self._state.log.end:
            self._append([])
        if self._state.log.end - self._state.applied > BACKLOG_RECORDS_MAX:
            self._paused.add(stream)
            stream.pause(reading=False)

    def _begin(self, stream: FrameStream, count: int, size: int) -> None:
        """Charge the newest records to their client until they are applied."""
        if count:
            self._in_progress.append((self._state.log.end + len(self._batch), stream, count, size))
            stream.began(count, size)

    def _finish_below(self, end: int) -> None:
        while self._in_progress and self._in_progress[0][0] <= end:
            _, stream, count, size = self._in_progress.popleft()
            stream.finished(count, size)

    def subscribes(self, stream: FrameStream, subscribes: Subscribes) -> None:
        self._subscribers[stream] = subscribes.first
        self.drained(stream)

    def drained(self, stream: FrameStream) -> None:
        """The other side reads again: send what it missed."""
        if stream in self._answers:
            self._answers[stream].send()
        if stream in self._subscribers:
            self._publish(stream)
        for node, follower in tuple(self._followers.items()):
            if follower is stream:
                self._pump(node)

    def client_left(self, stream: FrameStream) -> None:
        self._subscribers.pop(stream, None)
        self._answers.pop(stream, None)
        self._paused.discard(stream)
        for session in [session for session, owner in self._owners.items() if owner is stream]:
            del self._owners[session]

    def _append(self, records: list[bytes]) -> None:
        batch, self._batch = self._batch, []
        self._leader.append(batch + records)
        self._appended()

    def _appended(self) -> None:
        """What comes in one turn of the event loop leaves together."""
        if not self._pumping:
            self._pumping = True
            asyncio.get_running_loop().call_soon(self._pump_all)

    def _pump_all(self) -> None:
        self._pumping = False
        self._state.changed()
        for node in self._followers:
            self._pump(node)

    # --- commits

    def _stored(self, end: int) -> None:
        self._leader.disk_has(end)
        self._commit()

    def _commit(self) -> None:
        if self._leader.committed > self._state.committed:
            if self._batch:
                self._append([])
            self._state.commit(self._leader.committed)
            if not self._noticing:
                self._noticing = True
                asyncio.get_running_loop().call_later(NOTICE_S, self._notice)

    def _notice(self) -> None:
        self._noticing = False
        for node in self._followers:
            self._pump(node, notices=True)

    def _applied(self, told: list[tuple[bytes, OrderAnswer]]) -> None:
        self._rejections.has_responded |= bool(told)
        if self._state.raised is not None:
            self._set_due.set()
        by_session: dict[bytes, list[OrderAnswer]] = {}
        for session, answer in told:
            by_session.setdefault(session, []).append(answer)
        for session, answers in by_session.items():
            if (owner := self._owners.get(session)) is not None:
                if owner not in self._answers:
                    self._answers[owner] = AnswerQueue(owner)
                self._answers[owner].add(session, answers)
        self._finish_below(self._state.applied)
        for stream in tuple(self._subscribers):
            self._publish(stream)
        if self._paused and self._state.log.end - self._state.applied < BACKLOG_RECORDS_MAX // 2:
            for stream in self._paused:
                stream.pause(reading=True)
            self._paused.clear()

    def _publish(self, stream: FrameStream) -> None:
        if not self._state.is_verified:
            return
        sequencer = self._state.sequencer
        while not stream.is_slow and (first := self._subscribers[stream]) < sequencer.outputs_end:
            begin = max(first, sequencer.outputs_start)
            outputs = first_that_fit(_outputs_from(sequencer.outputs, begin - sequencer.outputs_start))
            stream.send(Outputs(begin, self.epoch, tuple(outputs), begin > first))
            self._subscribers[stream] = begin + len(outputs)


def _outputs_from(window: deque[bytes], place: int) -> tuple[bytes, ...]:
    """The next frame's outputs. A deque has to be walked, so start at the nearer end."""
    behind = len(window) - place
    if place < behind:
        return tuple(islice(window, place, place + OUTPUTS_SENT_MAX))
    newest_first = islice(reversed(window), max(0, behind - OUTPUTS_SENT_MAX), behind)
    return tuple(newest_first)[::-1]
