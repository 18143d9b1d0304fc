"""The leader's side of a replicated log: what it sends to each follower, and which records are committed. PURE."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from incumbent.errors import invariant
from incumbent.recipes.log.epochs import EpochLog
from incumbent.recipes.log.insync import InSyncSet, ProcessId
from incumbent.recipes.log.messages import FollowerMessage, LogCut, LogPosition, LogRecords, first_that_fit

RECORDS_SENT_MAX: Final = 1024
"""Records in one message."""
RECORDS_UNACKNOWLEDGED_MAX: Final = 16 * RECORDS_SENT_MAX
"""Records that were sent to one follower and are not acknowledged."""


@dataclass(slots=True)
class FollowerProgress:
    """What the leader knows of one process of one follower."""

    process: ProcessId
    acknowledged: int = 0
    next: int | None = (
        None  # the offset that is sent next; None until the follower's position is known to be ours
    )
    begin: int = 0  # where sending began: what lies below was there before this connection
    told: int = -1  # the commit point that it heard of last

    def wants_snapshot(self, log: EpochLog) -> bool:
        return self.next is not None and self.next < log.start


class LogLeader:
    """Leads one epoch. `known` is what the cell is known to hold; `intended` is what a write under way would make of it.

    `opening` is the epoch's first record. Nothing is committed before the set has it.
    """

    def __init__(
        self, name: str, log: EpochLog, known: InSyncSet, opening: bytes, *, stored: int, committed: int
    ) -> None:
        invariant(known.epoch > log.newest, "a leader's epoch is new", epoch=known.epoch, newest=log.newest)
        log.promise(known.epoch)
        self.name = name
        self.log = log
        self.epoch = known.epoch
        self.stored = stored  # the records below are on the leader's own disk
        self.committed = committed
        self._known = known
        self._intended = known
        self._elected_at = log.end  # every record that any leader acknowledged is below
        self._followers: dict[str, FollowerProgress] = {}
        self._made: LogRecords | None = (
            None  # the last message: followers that are equally far get the same object
        )
        self._made_at = 0  # where the log ended then
        self._changes = 0
        self.append([opening])

    @property
    def known(self) -> InSyncSet:
        return self._known

    # --- what happens

    def append(self, payloads: Sequence[bytes]) -> None:
        self.log.append(self.epoch, payloads)

    def announce(self, changes: int, marker: bytes) -> None:
        """Call before `knows` when a replica may no longer lead. Nothing more is committed until the set has
        stored the record `marker`, and with it the evidence that older copies of the cell are out of date."""
        self._changes = changes
        self._elected_at = self.log.end
        self.append([marker])

    def disk_has(self, end: int) -> bool:
        """The leader's own disk has the records below `end`. True: the commit point moved."""
        self.stored = end
        return self._advance()

    def process_of(self, name: str) -> ProcessId | None:
        """The process of a follower that connected last."""
        return self._followers[name].process if name in self._followers else None

    def joined(self, name: str, process: ProcessId) -> None:
        """A follower's process connected. What was sent to the one before it counts no more."""
        self._followers[name] = FollowerProgress(process)

    def heard(self, name: str, message: FollowerMessage) -> LogCut | None:
        """What to answer, if anything. Afterwards `next_records` may have more to send."""
        follower = self._followers[name]
        if message.epoch != self.epoch:
            return None
        if isinstance(message, LogPosition):
            if message.end < self.log.start:  # what it lacks is not kept any more: it is sent a snapshot
                follower.next = 0
                return None
            if self.log.holds(message.newest, message.end):
                follower.next = follower.begin = message.end
                follower.told = -1  # also without records the follower hears that its log was compared
                return None
            floor = self.log.floor(message.newest)
            if floor is None:  # the follower's last record is older than all that is kept here
                follower.next = 0
                return None
            return LogCut(self.epoch, *floor)
        follower.acknowledged = max(follower.acknowledged, message.end)
        self._advance()
        return None

    def installed(self, name: str, end: int | None) -> None:
        """The follower was sent a snapshot of the records below `end`; None: it is being sent one, and nothing else meanwhile."""
        follower = self._followers[name]
        follower.next, follower.begin, follower.told = end, end or 0, -1

    def intends(self, wanted: InSyncSet) -> None:
        """A write of the cell begins. A replica that it adds holds the commit point back from now on: the write may land without an
        answer, and then that replica may lead."""
        self._intended = wanted

    def knows(self, written: InSyncSet, *, intended: InSyncSet | None = None) -> bool:
        """The cell is known to hold `written`; `intended` is what a write that is still under way would make of it, if there is one. True:
        the commit point moved."""
        self._known, self._intended = written, intended or written
        return self._advance()

    # --- what to do

    def next_records(self, name: str, *, notices: bool = False) -> LogRecords | None:
        """The next message to a follower, or None: it has everything, is too far behind with its acknowledgements, or needs a
        snapshot first. With `notices` also one without records, when only the commit point moved."""
        follower = self._followers[name]
        at = follower.next
        if at is None or at < self.log.start:
            return None
        if at - max(follower.begin, follower.acknowledged) > RECORDS_UNACKNOWLEDGED_MAX:
            return None
        if at == self.log.end and follower.told >= (self.committed if notices else 0):
            return None
        made = self._made
        if (
            made is None
            or (made.base, made.committed) != (at, self.committed)
            or self._made_at != self.log.end
        ):
            run = self.log.read(at, RECORDS_SENT_MAX)
            payloads = tuple(first_that_fit(run.payloads))
            made = LogRecords(self.epoch, run.epoch, run.base, payloads, self.committed, self._changes)
            self._made, self._made_at = made, self.log.end
        follower.next, follower.told = at + len(made.payloads), self.committed
        return made

    def has_more(self, name: str) -> bool:
        """Whether there are records that were not sent to the follower, whose log was compared."""
        at = self._followers[name].next
        return at is not None and at < self.log.end

    def needs_snapshot(self, name: str) -> bool:
        return self._followers[name].wants_snapshot(self.log)

    def joinable(self) -> dict[str, ProcessId]:
        """The connected followers that may be added to the set, or whose new process may count in it.

        The commit point alone does not decide: a new leader's is old. All that it had when it was elected may have been acknowledged by
        the leader before it, so a follower needs all of that too.
        """
        enough = max(self.committed, self._elected_at)
        return {
            name: one.process
            for name, one in self._followers.items()
            if one.acknowledged >= enough and self._known.in_sync.get(name) != one.process
        }

    def acknowledged(self, name: str) -> int:
        """Up to where the replica's present process is known to have the log."""
        return self._followers[name].acknowledged if name in self._followers else 0

    def _advance(self) -> bool:
        """Move the commit point to the lowest end in the set. Example: the leader has 9 records on its disk, b acknowledged 7 and c 8.
        With b and c in the set 7 are committed, because b may lead next. Without b in the set, 8 are.

        The set needs a record of this epoch first. Example: b leads epoch 3, commits 7 older records and restarts. Its log says epoch 1, so
        a leader of epoch 2 that does not know that it is over could have b cut them.
        """
        if len(self._known.in_sync) < self._known.minimum:
            return False
        end = self.stored
        for members in (self._known.in_sync, self._intended.in_sync):
            for name, process in members.items():
                if name != self.name:
                    follower = self._followers.get(name)
                    if follower is not None and follower.process == process:
                        end = min(end, follower.acknowledged)
                    else:
                        end = 0
            if self._intended is self._known:
                break
        if end <= max(self.committed, self._elected_at):
            return False
        self.committed = end
        return True
