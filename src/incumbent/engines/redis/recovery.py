"""Decides when a client may lead again after Redis lost data: by a restart, a failover, a flush or a restore.

The server has forgotten sessions whose holders may still be leading. So the client waits for the longest lease that it
knew of, counted from the loss, and then makes the server continue above the highest token that it has seen. Raising the incarnation ends the wait.

This needs a client that saw the lost data. It stores its wait on the server, where the scripts apply it to all others. They also
start a wait by themselves after a failover, or a restart from a snapshot.
"""

from dataclasses import dataclass, replace
from typing import Final

from incumbent.engines.history import History, Position
from incumbent.engines.known_wait import known_wait
from incumbent.engines.redis.pool import RedisHeader
from incumbent.errors import IncarnationChanged
from incumbent.system.clock import BoottimeClock
from incumbent.text import get_logger

logger: Final = get_logger(__name__)
_EMPTY: Final = "Redis has lost all data: it was flushed, or restarted without persistence"
_FAILED_OVER: Final = "Redis failed over to a server that lacks the last writes"


@dataclass(frozen=True, slots=True)
class DataLoss:
    reason: str
    incarnation: int  # the highest one before the loss
    wait_s: float
    until_ns: int
    after_ns: int  # when the last response from before the loss arrived
    earlier_until_ns: int  # of an earlier loss, or 0


class Recovery:
    """Sees every answer that one engine gets."""

    def __init__(self, shown_url: str) -> None:
        self.history = History()  # of the data since the last loss
        self.loss: DataLoss | None = None  # set until this client may lead again
        self.shared_loss: DataLoss | None = None  # the latest one whose wait the server has stored
        self.highest_token = 0
        self.primary = ""  # as of the last answer
        self._restarted_us = self._seen_ns = 0
        self._shown_url = shown_url
        self._lost_token = 0  # the highest token before the last loss
        self._own_ms = 0  # the longest session that this client has opened
        self._others_ms = 0  # the longest one on the server, as of its last answer
        self._now_ns = BoottimeClock().now_ns

    @property
    def revision(self) -> int:
        return (self.history.position.rest or (0,))[0]

    @property
    def has_waited(self) -> bool:
        return self.loss is not None and self._now_ns() >= self.loss.until_ns

    def left_ms(self, loss: DataLoss) -> int:
        return (loss.until_ns - self._now_ns()) // 1_000_000

    def saw_session(self, lasts_ms: int) -> None:
        self._own_ms = max(self._own_ms, lasts_ms)

    def saw_token(self, token: int) -> None:
        self.highest_token = max(self.highest_token, token)

    def see(self, history: History, floor: Position, head: RedisHeader) -> None:
        """`history` and its position `floor` were taken before the request was sent."""
        if history is not self.history:
            return  # the answer may be from before the loss
        here = Position(head.incarnation, (head.revision,))
        history.look(floor, head.uuid, here)
        is_bumped = head.incarnation > history.position.incarnation
        if history.refused:
            self._begin_wait(history, history.reason if head.revision else _EMPTY)
        elif head.primary != self.primary and self.revision > head.inherited and not is_bumped:
            # Other clients' writes may have brought the new primary's revision past the lost ones.
            self._begin_wait(history, _FAILED_OVER)
        elif head.restarted_us > self._restarted_us and self.revision > head.kept and not is_bumped:
            self._begin_wait(history, "Redis restarted without its last writes")
        self.primary, self._restarted_us = head.primary, max(self._restarted_us, head.restarted_us)
        self.history.learn(head.uuid, here, used=head.revision > 0)
        self._others_ms, self._seen_ns = head.longest_ms, self._now_ns()
        if self.loss is not None and head.incarnation > self.loss.incarnation:
            self.resumed(self.loss)

    def count_from_event(self, loss: DataLoss, age_ms: int) -> None:
        """Shorten the wait if the server has recorded an event since this client last saw the data intact."""
        event_ns = self._now_ns() - age_ms * 1_000_000
        if self.loss is loss and event_ns > loss.after_ns:
            until_ns = max(loss.earlier_until_ns, event_ns + round(loss.wait_s * 1e9))
            self.loss = replace(loss, until_ns=min(until_ns, loss.until_ns))

    def resumed(self, loss: DataLoss) -> None:
        if self.loss is loss:
            self.loss = None
            logger.info(
                "%s: the wait after the loss of data has ended, and this process can lead again",
                self._shown_url,
            )

    def check(self) -> None:
        """Raises IncarnationChanged while this client may not lead."""
        if self.loss is not None:
            raise known_wait(
                IncarnationChanged(
                    f"{self.loss.reason}. This process waits {self.loss.wait_s:g} s from then for earlier leases to expire. "
                    f"If no earlier holder is still working, incumbent engine bump '{self._shown_url}' --above TOKEN ends the wait"
                ),
                (self.loss.until_ns - self._now_ns()) / 1e9,
            )

    def check_token(self, token: int) -> None:
        """Raises IncarnationChanged for a member from before the loss, or one that joined while the server's clock was behind."""
        if token <= self._lost_token:
            raise IncarnationChanged(
                f"token {token} is not above {self._lost_token}, from before Redis lost data"
            )

    def _begin_wait(self, lost: History, reason: str) -> None:
        wait_ms = max(self._own_ms, self._others_ms)
        incarnation, until_ns = lost.position.incarnation, self._now_ns() + wait_ms * 1_000_000
        earlier_ns = 0
        if self.loss is not None:
            incarnation, earlier_ns = max(incarnation, self.loss.incarnation), self.loss.until_ns
        self.loss = DataLoss(
            reason, incarnation, wait_ms / 1000, max(until_ns, earlier_ns), self._seen_ns, earlier_ns
        )
        self.history, self._lost_token = History(), self.highest_token
        logger.warning("%s: %s; not leading for %g s from then", self._shown_url, reason, self.loss.wait_s)
