"""One simulated voter: the pure node, its disk and clock, and the steps of the driver, with time between them.

A crash may come at any point: before, during or after a write, before its messages are sent, or before advance(). A pause
stops the process, but not its disk.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Final, Protocol

from incumbent.consensus.api import DurableRecord, Envelope, Membership, Message, ReplicaSummary, Timing
from incumbent.errors import invariant
from incumbent.ids import DEFAULT_PROTOCOL, NodeId, RequestId
from incumbent.node.api import Applied, NodeReady, RequestResult
from incumbent.node.limits import Limits
from incumbent.node.node import Node
from incumbent.sim.disk import SimDisk
from incumbent.sim.kernel import START_NS, Kernel

LATE_ADVANCE: Final = 0.06
"""The share of Readies after which other events come before advance()."""
LATE_ADVANCE_MAX_NS: Final = 2_000_000
MILLION: Final = 1_000_000


class VoterObserver(Protocol):
    """Is told what happens to voters. It must not change anything."""

    def started(self, voter: SimVoter) -> None: ...
    def crashed(self, voter: SimVoter) -> None: ...
    def stepped(self, voter: SimVoter, cause: Message | None) -> None: ...
    def sending(self, voter: SimVoter, envelope: Envelope) -> None: ...
    def durable(self, voter: SimVoter, record: DurableRecord) -> None: ...
    def advanced(self, voter: SimVoter, applied: Applied) -> None: ...
    def answered(self, voter: SimVoter, outcomes: Sequence[tuple[RequestId, RequestResult]]) -> None: ...


@dataclass(slots=True)
class VoterHost:
    """What a voter needs from its world."""

    kernel: Kernel
    membership: Membership  # the first membership
    timing: Timing
    limits: Limits
    fsync_ns: Callable[[SimVoter], int]
    send: Callable[[SimVoter, Envelope], None]
    watcher: VoterObserver
    chance: Callable[[], float]
    protocol: str = DEFAULT_PROTOCOL


class SimVoter:
    def __init__(self, number: int, me: NodeId, host: VoterHost, *, priority: int = 0) -> None:
        self.number = number
        self.me = me
        self.disk = SimDisk()
        self.node: Node | None = None  # None: the process does not run
        self.summary: ReplicaSummary | None = None  # at the last check
        self.paused = False
        self.gone = False  # its disk is damaged, so it never starts again
        self.writing: DurableRecord | None = None  # being written now
        # called in the middle of a write that holds a vote and entries
        self.ambushed: Callable[[], None] | None = None
        self.fsync_min_ns = 0
        self.fsync_max_ns: int | None = None  # of this disk; None: as in the world
        self.drift_ppm = 0
        self.offset_ns = number * 7_777_777_777  # the clocks of different hosts show unrelated times
        self.priority = priority
        self._host = host
        self._kernel = host.kernel
        self._busy = False  # a Ready was not advanced yet
        self._life = 0  # calls that were scheduled before a crash do nothing
        self._backlog: list[tuple[Callable[..., None], tuple[object, ...]]] = []
        self._alarm_ns: int | None = None  # when the earliest alarm is due, in the kernel's time

    @property
    def lives(self) -> int:
        """Rises with each start and each crash."""
        return self._life

    # --- time ----------------------------------------------------------------------------------------------------

    def now_ns(self) -> int:
        """What the clock of this host shows."""
        now_ns = self._kernel.now_ns
        if self.drift_ppm:
            now_ns += (now_ns - START_NS) * self.drift_ppm // MILLION
        return now_ns + self.offset_ns

    def drift(self, ppm: int) -> None:
        """Change the rate of this clock from now on. It does not jump."""
        self.offset_ns += (self._kernel.now_ns - START_NS) * (self.drift_ppm - ppm) // MILLION
        self.drift_ppm = ppm

    # --- life ----------------------------------------------------------------------------------------------------

    def start(self) -> None:
        invariant(self.node is None and not self.gone, "a voter starts once at a time", me=self.me)
        host = self._host
        self._life += 1
        self.paused, self.writing, self._alarm_ns = False, None, None
        self._busy, self._backlog = False, []
        seed = f"{self._kernel.seed}/{self.me}/{self._life}"
        self.node = Node(
            self.me,
            host.membership,
            self.disk.saved(),
            random=Random(seed),
            now_ns=self.now_ns(),
            timing=host.timing,
            limits=host.limits,
            priority=self.priority,
            protocol=host.protocol,
        )
        self.summary = self.node.summary()
        host.watcher.started(self)
        self._pump(self.now_ns())

    def crash(self) -> None:
        """Kill the process. Only durable data stays. A record that is being written is there as a whole or not at all."""
        if self.node is None:
            return
        if self.writing is not None and self._host.chance() < 0.5:
            self._make_durable(self.writing)
        self._life += 1
        self.node, self.writing, self.ambushed = None, None, None
        self._host.watcher.crashed(self)

    def pause(self) -> None:
        """Stop the process as SIGSTOP does. What arrives meanwhile waits."""
        self.paused = True

    def resume(self) -> None:
        if not self.paused:
            return
        self.paused = False
        backlog, self._backlog = self._backlog, []
        for call, args in backlog:
            self._kernel.after(0, self._live, self._life, call, args)

    # --- events --------------------------------------------------------------------------------------------------

    def receive(self, sender: NodeId, message: Message) -> None:
        """A message arrived. A paused process handles it later. A dead one never gets it."""
        node = self.node
        if node is None:
            return
        if self.paused:
            self._backlog.append((self.receive, (sender, message)))
            return
        now_ns = self.now_ns()
        node.receive(sender, message, now_ns)
        self._host.watcher.stepped(self, message)
        self._pump(now_ns)

    def ask(self, request: Callable[[Node, int], None]) -> None:
        """A request of a client or operator, or a hint, arrived."""
        self._live(self._life, self._ask, (request,))

    def _ask(self, request: Callable[[Node, int], None]) -> None:
        now_ns = self.now_ns()
        request(self._running(), now_ns)
        self._host.watcher.stepped(self, None)
        self._pump(now_ns)

    def _live(self, life: int, call: Callable[..., None], args: tuple[object, ...]) -> None:
        if life != self._life or self.node is None:
            return
        if self.paused:
            self._backlog.append((call, args))
        else:
            call(*args)

    def _running(self) -> Node:
        assert self.node is not None
        return self.node

    def _ring(self, life: int, at_ns: int) -> None:
        if life != self._life or self.node is None or at_ns != self._alarm_ns:
            return  # scheduled before a crash, or replaced by an earlier alarm
        self._alarm_ns = None
        if self.paused:
            self._backlog.append((self._wake, ()))
        else:
            self._wake()

    def _wake(self) -> None:
        now_ns = self.now_ns()
        node = self._running()
        if now_ns >= node.deadline_ns:
            node.deadline_passed(now_ns)
            self._host.watcher.stepped(self, None)
            self._pump(now_ns)
        else:
            self._set_alarm(node, now_ns)

    def _set_alarm(self, node: Node, now_ns: int) -> None:
        kernel = self._kernel
        delay_ns = node.deadline_ns - now_ns
        if self.drift_ppm and delay_ns > 0:
            delay_ns -= delay_ns * self.drift_ppm // (MILLION + self.drift_ppm) - 1
        at_ns = kernel.now_ns + max(0, delay_ns)
        if self._alarm_ns is None or at_ns < self._alarm_ns:
            self._alarm_ns = at_ns
            kernel.after(delay_ns, self._ring, self._life, at_ns)

    # --- the driver's duties -------------------------------------------------------------------------------------

    def _pump(self, now_ns: int) -> None:
        node = self._running()
        while not self._busy:
            ready = node.ready(now_ns)
            if ready is None:
                break
            for envelope in ready.now:
                self._host.send(self, envelope)
            self._busy = True
            if ready.record is None:
                self._send(ready, now_ns)
            else:
                self._write(ready, ready.record)
        if self._busy:
            urgent = node.urgent(now_ns)
            for envelope in urgent.now:
                self._host.send(self, envelope)
            self._host.watcher.answered(self, urgent.outcomes)
        if self.node is node:
            self._set_alarm(node, now_ns)

    def _write(self, ready: NodeReady, record: DurableRecord) -> None:
        self.writing = record
        duration_ns = self._host.fsync_ns(self)
        self._kernel.after(duration_ns, self._written, self._life, ready)
        if self.ambushed is not None and record.hard_state is not None and record.entries:
            self._kernel.after(duration_ns // 2, self.ambushed)
            self.ambushed = None

    def _written(self, life: int, ready: NodeReady) -> None:
        """The write ended. This also happens while the process is paused, but not after a crash."""
        if life != self._life or self.writing is None:
            return
        self._make_durable(self.writing)
        self.writing = None
        if self._host.chance() < LATE_ADVANCE:  # leaves time for a crash between the write and its messages
            self._later(self._send_and_pump, ready)
        else:
            self._live(life, self._send_and_pump, (ready,))

    def _make_durable(self, record: DurableRecord) -> None:
        self.disk.apply(record)
        self._host.watcher.durable(self, record)

    def _send_and_pump(self, ready: NodeReady) -> None:
        now_ns = self.now_ns()
        self._send(ready, now_ns)
        if not self._busy:
            self._pump(now_ns)

    def _send(self, ready: NodeReady, now_ns: int) -> None:
        for envelope in ready.messages:
            self._host.send(self, envelope)
        # leaves time for answers, other events and a crash before advance()
        if self._host.chance() < LATE_ADVANCE:
            self._later(self._advance_and_pump)
        else:
            self._advance(now_ns)

    def _later(self, call: Callable[..., None], *args: object) -> None:
        delay_ns = int(self._host.chance() * LATE_ADVANCE_MAX_NS)
        self._kernel.after(delay_ns, self._live, self._life, call, args)

    def _advance_and_pump(self) -> None:
        now_ns = self.now_ns()
        self._advance(now_ns)
        self._pump(now_ns)

    def _advance(self, now_ns: int) -> None:
        node = self._running()
        applied = node.advance(now_ns, self.disk.snapshot)
        if node.snapshot_due and (frozen := node.begin_snapshot()) is not None:
            node.snapshot_taken(frozen.index, b"".join(frozen.chunks), now_ns)
        self._busy = False
        self._host.watcher.advanced(self, applied)
