"""A follower's side of a replicated log: what it takes, cuts and acknowledges. PURE."""

from incumbent.errors import ProtocolViolation, StateDiverged
from incumbent.recipes.log.epochs import EpochLog
from incumbent.recipes.log.messages import LogAcknowledged, LogCut, LogPosition, LogRecords


class LogFollower:
    """Follows the leader of one epoch. A new one is made for each connection to a leader.

    Raises StaleToken when this process followed or led a later epoch.
    """

    def __init__(self, log: EpochLog, *, epoch: int, stored: int, committed: int) -> None:
        log.promise(epoch)
        self.log = log
        self.epoch = epoch
        self.stored = stored  # the records below are on this disk
        self.committed = committed
        self.matched = 0  # the records below are known to be the leader's

    @property
    def position(self) -> LogPosition:
        return LogPosition(self.epoch, self.log.newest, self.log.end)

    @property
    def acknowledgement(self) -> LogAcknowledged:
        """Both conditions count. A record that is stored but not compared may be a former leader's: the new leader would count it as
        its own. A record that is compared but not stored is lost in a power cut."""
        return LogAcknowledged(self.epoch, min(self.stored, self.matched))

    def take(self, records: LogRecords) -> None:
        """Append the next records. The leader sends them only after it compared the whole log, and a connection keeps the order."""
        if records.epoch != self.epoch or records.base != self.log.end:
            raise ProtocolViolation(
                f"received records from offset {records.base}, but the log ends at {self.log.end}"
            )
        self.log.append(records.written, records.payloads)
        self.matched = self.log.end
        self.committed = max(self.committed, min(records.committed, self.matched))

    def cut_by(self, cut: LogCut) -> None:
        """Drop records that the leader does not have. Ask again with the new `position`: both logs may differ further down."""
        floor = self.log.floor(cut.floor)
        end = min(self.log.start if floor is None else floor[1], cut.end)
        if end < self.committed:
            raise StateDiverged(
                f"the leader of epoch {self.epoch} lacks committed records: it has only {end} of {self.committed}"
            )
        self.log.cut(end)
        self.stored = min(self.stored, end)
