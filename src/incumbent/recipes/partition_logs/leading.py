"""The partitions that this node leads: what it sends to their followers, and what is committed.

What comes in one turn of the event loop leaves together, whatever the number of partitions.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from incumbent.errors import DiskFull, StorageCorrupt, StorageFailed
from incumbent.net.streams import MessageStream
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.leader import LogLeader
from incumbent.recipes.log.messages import LogAcknowledged, LogPosition
from incumbent.recipes.partition_logs.frames import CODEC, LogFrame, LogStart, NodeFollows, PartitionFrame
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.led import OPENING, LedPartition
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

SENT_AT_ONCE_BYTES_MAX: Final = 256 << 10
"""In one turn of the event loop, so that a follower that copies old records does not delay the lease. The
allocator keeps several times this much after such a copy."""
OPENING_S: Final = 0.004
"""How long the first record of an epoch waits for a client's, to be written and sent with it."""


class NodeStream(MessageStream[PartitionFrame]):
    """A connection of another node, or of a client."""

    def __init__(
        self,
        on_frame: Callable[[NodeStream, PartitionFrame], None],
        *,
        on_closed: Callable[[NodeStream], None] = lambda _: None,
        on_drained: Callable[[NodeStream], None] = lambda _: None,
    ) -> None:
        super().__init__(CODEC, on_frame, on_closed=on_closed, on_drained=on_drained)
        self.follower: NodeFollows | None = None
        self.told = -1  # the version of the table that the other side has heard of here
        self.takes_redirects = False  # as in ClientAsks
        self.kept_bytes = 0  # of responses that wait for this node's lease
        self.preparing: asyncio.Task[None] | None = None  # the handover that this follower has announced
        self.prepared = asyncio.Event()  # this leader has confirmed an announced handover
        self.refusal = ""  # why the other side does not want this one
        self.starts = dict[int, int]()
        """By partition whose log was compared: the start that the follower was last sent."""
        self.probed_at = -math.inf  # when a LinkProbe last arrived
        self.disk_full = False  # as the follower last reported
        self.is_quiet = False  # any data that arrives resets it

    def data_received(self, data: bytes) -> None:
        self.is_quiet = False
        super().data_received(data)


class LedPartitions:
    """`changed`: a log has something to write. `is_current`: asks the engine whether a partition is in an epoch."""

    def __init__(
        self,
        node: str,
        journal: SharedJournal,
        changed: Callable[[int], None],
        is_current: Callable[[int, int], Awaitable[bool]],
    ) -> None:
        self.led = dict[int, LedPartition]()
        self._node = node
        self._journal = journal
        self._changed = changed
        self._is_current = is_current
        self.followers = dict[str, NodeStream]()
        self._early = dict[tuple[int, str], LogPosition]()  # from followers that heard of an epoch first
        self._due = dict[int, None]()  # partitions with something to send, in order
        self._sent_bytes = 0  # in this turn
        self._opened = set[int]()  # partitions whose first record waits
        self._unstamped = set[int]()  # partitions whose commit point waits for the table's stamp
        self.asked = dict[int, Callable[[InSyncSet], InSyncSet]]()
        """What a report under way would change."""

    # --- which partitions

    def lead(self, number: int, state: InSyncSet) -> None:
        """Lead it in the epoch of `state`; or there is something new about its in-sync replicas."""
        led = self.led.get(number)
        if led is not None and led.epoch == state.epoch:
            self.know(led, state)
            return
        self.end(number)
        local = self._journal[number]
        if state.epoch <= local.log.newest:
            logger.error(
                "partition %d: cannot lead in epoch %d, because the log has records from epoch %d; "
                "if the engine was restored, run `incumbent engine bump URL --above TOKEN`",
                number, state.epoch, local.log.newest,
            )  # fmt: skip
            return
        local.history = state.history
        leader = LogLeader(
            self._node, local.log, state, OPENING, stored=local.stored, committed=local.committed
        )
        self.led[number] = LedPartition(number, leader, local, self._appended, self._admit, self._is_current)
        if not self._opened:
            asyncio.get_running_loop().call_later(OPENING_S, self._open)
        self._opened.add(number)
        for stream in self.followers.values():
            self._joined(leader, stream)
            stream.starts.pop(number, None)
            early = self._early.pop((number, _name(stream)), None)
            if early is not None:
                self.heard(stream, number, early)

    def _admit(self, state: InSyncSet, size: int) -> None:
        """Account for an append. Raises DiskFull if this node, or a replica that it needs, lacks the space."""
        space = self._journal.space
        full = [name for name in state.in_sync if name in self.followers and self.followers[name].disk_full]
        if space.is_low or not space.has(1):
            full = [self._node]
        elif not full or len(state.in_sync) - len(full) >= state.minimum:
            space.unwritten += size
            return
        raise DiskFull(f"the disk of the node {full[0]} is nearly full; set retention or add space")

    def _open(self) -> None:
        for number in tuple(self._opened):
            self._appended(number)

    def end(self, number: int) -> None:
        """This node leads it no more."""
        led = self.led.pop(number, None)
        if led is not None:
            led.finish()
            self.asked.pop(number, None)

    def know(self, led: LedPartition, state: InSyncSet) -> None:
        asked = self.asked.get(led.number)
        led.leader.knows(state, intended=asked and asked(state))
        self._commit(led)

    def _commit(self, led: LedPartition) -> None:
        """Acknowledge nothing under a table before its stamp is durable: a restored engine would go unnoticed."""
        if self._journal.head is self._journal.durable_head:
            led.commit()
        else:
            self._unstamped.add(led.number)

    def head_stored(self) -> None:
        waiting, self._unstamped = self._unstamped, set()
        for number in waiting & self.led.keys():
            self._commit(self.led[number])

    # --- followers

    def follower_joined(self, stream: NodeStream, follows: NodeFollows) -> None:
        former = self.followers.get(follows.node)
        if former is not None:
            former.close()
        stream.follower = follows
        self.followers[follows.node] = stream
        for early in [early for early in self._early if early[1] == follows.node]:
            del self._early[early]  # of its former connection
        for led in self.led.values():
            self._joined(led.leader, stream)

    def _joined(self, leader: LogLeader, stream: NodeStream) -> None:
        """The copies are named by their disk: a new process of the same node has all that the former one acknowledged."""
        assert stream.follower is not None
        leader.joined(_name(stream), stream.follower.disk)

    def follower_left(self, stream: NodeStream) -> None:
        if stream.follower is not None and self.followers.get(_name(stream)) is stream:
            del self.followers[_name(stream)]

    def heard(self, stream: NodeStream, number: int, message: LogPosition | LogAcknowledged) -> None:
        led, name = self.led.get(number), _name(stream)
        if self.followers.get(name) is not stream:
            return
        if isinstance(message, LogPosition):
            if led is None or led.epoch < message.epoch:
                self._early[number, name] = message  # this node hears of that epoch in a moment
                return
            if led.epoch == message.epoch:
                self._joined(led.leader, stream)
                stream.starts.pop(number, None)
        if led is None:
            return
        cut = led.leader.heard(name, message)
        if cut is not None:
            stream.send(LogFrame(number, cut))
            return
        if isinstance(message, LogPosition) and led.epoch == message.epoch:
            stream.starts[number] = 0
        self._commit(led)
        if number not in self._opened and (isinstance(message, LogPosition) or led.leader.has_more(name)):
            self._send_soon(number)

    def drained(self, stream: NodeStream) -> None:
        """The other side reads again: send what it missed."""
        if stream.follower is not None:
            for number in self.led:
                self._send_soon(number)

    def stored(self, number: int) -> None:
        """This node's disk has more of it."""
        led = self.led.get(number)
        if led is not None:
            led.leader.disk_has(self._journal[number].stored)
            self._commit(led)

    def _appended(self, number: int) -> None:
        self._opened.discard(number)
        self._changed(number)
        self._send_soon(number)

    def _send_soon(self, number: int) -> None:
        if not self._due:
            asyncio.get_running_loop().call_soon(self._send)
        self._due[number] = None

    def _send(self) -> None:
        self._sent_bytes = 0
        for number in tuple(self._due):
            if self._sent_bytes > SENT_AT_ONCE_BYTES_MAX:
                break
            del self._due[number]
            led = self.led.get(number)
            if led is not None:
                with suppress(StorageCorrupt, StorageFailed):  # the journal reports it, and ends the node
                    self._send_records(led)
        if self._due:
            asyncio.get_running_loop().call_soon(self._send)

    def _send_records(self, led: LedPartition) -> None:
        sent, encoded, start = None, b"", led.start
        for name, stream in self.followers.items():
            if start and stream.starts.get(led.number, start) < start and not stream.is_slow:
                self._send_start(led, name, stream)
            while not stream.is_slow and (records := led.leader.next_records(name)) is not None:
                if records is not sent:  # as a rule all followers get the same
                    sent, encoded = records, CODEC.encode(LogFrame(led.number, records))
                stream.send_encoded(encoded)
                self._sent_bytes += len(encoded)
                if self._sent_bytes > SENT_AT_ONCE_BYTES_MAX:
                    self._due[led.number] = None
                    break

    def _send_start(self, led: LedPartition, name: str, stream: NodeStream) -> None:
        log, restarts = led.leader.log, led.leader.needs_snapshot(name)
        stream.starts[led.number] = log.start
        stream.send(LogFrame(led.number, LogStart(led.epoch, log.start, log.start_epoch, restarts)))
        if restarts:
            led.leader.installed(name, log.start)


def _name(stream: NodeStream) -> str:
    assert stream.follower is not None
    return stream.follower.node
