"""Follows the server's replication: which guarantees its settings allow, and how long to wait after a promotion."""

import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from incumbent.durations import DEFAULT_TTL_S
from incumbent.engines.api import Guarantees
from incumbent.engines.known_wait import known_wait
from incumbent.engines.postgres import queries
from incumbent.engines.postgres.guarantees import guarantees
from incumbent.engines.postgres.pool import PostgresQuery
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import IncarnationChanged, NotAllowed
from incumbent.ports import Clock
from incumbent.text import get_logger

logger = get_logger(__name__)

RECHECK_NS: Final = 10_000_000_000
"""How often a client that renews a session reads `synchronous_standby_names` again."""
OBSERVE_NS: Final = 1_000_000_000
"""How often an observer of a promoted server looks for the record of that promotion."""
CAN_COMMIT_ALONE: Final = (
    "synchronous_standby_names lets the primary commit without the standby that is promoted, so both servers can keep "
    "a leader; require every listed standby, or add old_primary=stopped to the URL if your failover stops the primary first"
)
NO_STANDBY: Final = (
    "synchronous_standby_names is empty, so a promotion can lose writes, and both servers can keep a leader"
)
_COUNTED: Final = re.compile(r"\s*(?:(?:FIRST|ANY)\s+)?(\d+)\s*\((.*)\)\s*", re.IGNORECASE | re.DOTALL)
_NAME: Final = re.compile(r'"((?:[^"]|"")*)"|([^,\s]+)')


def split_standby_names(setting: str) -> tuple[int, str]:
    """Return how many standbys a commit waits for, and their list. `setting` is a `synchronous_standby_names` that is set."""
    counted = _COUNTED.fullmatch(setting)
    return (int(counted[1]), counted[2]) if counted else (1, setting)


def needs_every_standby(setting: str, connected: Sequence[str]) -> bool:
    """Whether the primary stops committing as soon as any one synchronous standby is promoted.

    `setting` is `synchronous_standby_names`, and `connected` has the application names of the standbys. PostgreSQL
    replaces a lost standby with any other that matches the list, and several can share a name.
    """
    needed, listed = split_standby_names(setting)
    names = {(quoted.replace('""', '"') or plain).lower() for quoted, plain in _NAME.findall(listed)}
    matching = sum(max(1, [each.lower() for each in connected].count(name)) for name in names)
    return "*" not in names and 0 < matching <= needed


def _left_ns(found: queries.Replication) -> int:
    if found.is_unused:  # the wait only begins with the first candidate, whose own TTL counts too
        return max(found.longest_ns, round(DEFAULT_TTL_S * 1e9))
    return 0 if found.promoted_ns_ago is None else found.longest_ns - max(0, found.promoted_ns_ago)


class Standbys:
    """An asynchronous standby may not know who leads, so no term starts on it until all earlier leases have expired."""

    def __init__(self, settings: PostgresSettings, clock: Clock) -> None:
        self.guarantees = guarantees(settings.standby, old_primary_stops=settings.old_primary == "stopped")
        self._settings = settings
        self._clock = clock
        self._seen: tuple[int, int] | None = None  # the incarnation and timeline at the last read
        self._read_ns = 0
        self._own_ns = 0  # the longest session of this client
        self._waits_since_ns: int | None = None
        self._others_ns = 0
        self._observe_at_ns = 0
        self._observed_end_ns = 0  # of the wait that other clients keep

    @property
    def decides_guarantees(self) -> bool:
        return self._settings.standby == "synchronous"

    def saw_session(self, lasts_ns: int) -> None:
        self._own_ns = max(self._own_ns, lasts_ns)

    def is_outdated(self, epoch: tuple[int, int], *, renewing: bool) -> bool:
        """Whether `read` is needed before anything relies on a response from this incarnation and timeline."""
        if epoch[1] == 1:  # this server was never promoted
            self._seen, self._waits_since_ns = epoch, None
        elif self.guarantees.survives_failover:  # at the last read, a standby had every commit
            self._seen = epoch
        is_old = self.decides_guarantees and renewing and self._clock.now_ns() - self._read_ns > RECHECK_NS
        return is_old or self._seen != epoch

    async def read(
        self, ask: Callable[[PostgresQuery[Any]], Awaitable[Any]], *, to_lead: bool = True
    ) -> None:
        """A promotion is only recorded once a client is about to lead, so an earlier read can't rule one out."""
        found: queries.Replication = await ask(queries.replication())
        self._read_ns, epoch = self._clock.now_ns(), (found.incarnation, found.timeline)
        if to_lead and self._seen != epoch:
            if not self.guarantees.survives_failover:
                self._begin_wait(found)
            self._seen = epoch
        if self.decides_guarantees:
            stops = self._settings.old_primary == "stopped"
            if found.setting and not stops:
                connected = []
                with suppress(NotAllowed):  # some administrators hide pg_stat_replication
                    connected = await ask(queries.standbys())
                stops = needs_every_standby(found.setting, connected)
            self._declare(
                guarantees("synchronous" if found.setting else "asynchronous", old_primary_stops=stops)
            )

    def check(self) -> None:
        """Raises IncarnationChanged during the wait after a promotion."""
        if self._waits_since_ns is None:
            return
        wait_ns = max(self._own_ns, self._others_ns)
        if (left_ns := self._waits_since_ns + wait_ns - self._clock.now_ns()) > 0:
            raise known_wait(
                IncarnationChanged(
                    f"a standby was promoted, and may lack the last writes. No term starts for {wait_ns / 1e9:g} s, until "
                    f"earlier leases have expired. If no earlier holder is still working, incumbent engine bump '{self._settings.shown}' ends the wait"
                ),
                left_ns / 1e9,
            )
        self._waits_since_ns = None

    async def wait_left_s(
        self, ask: Callable[[PostgresQuery[Any]], Awaitable[Any]], epoch: tuple[int, int]
    ) -> float:
        """An estimate for people. A client that has never tried to lead here has no wait of its own, so it reads the record."""
        now_ns = self._clock.now_ns()
        if epoch[1] == 1 or self.guarantees.survives_failover:
            return 0.0
        if self._seen == epoch:
            since_ns = self._waits_since_ns
            end_ns = 0 if since_ns is None else since_ns + max(self._own_ns, self._others_ns)
            return max(0, end_ns - now_ns) / 1e9
        if now_ns >= self._observe_at_ns:
            self._observed_end_ns = now_ns + _left_ns(await ask(queries.replication()))
            self._observe_at_ns = now_ns + OBSERVE_NS
        return max(0, self._observed_end_ns - now_ns) / 1e9

    def _declare(self, declared: Guarantees) -> None:
        before, self.guarantees = self.guarantees, declared
        if before.survives_failover and not declared.survives_failover:
            logger.warning(
                "%s does not guarantee survives_failover for now: %s", self._settings.shown, NO_STANDBY
            )
        elif before.survives_partition and not declared.survives_partition:
            logger.warning(
                "%s no longer guarantees survives_partition: %s", self._settings.shown, CAN_COMMIT_ALONE
            )

    def _begin_wait(self, found: queries.Replication) -> None:
        age_ns = found.promoted_ns_ago
        if self._seen is not None and self._seen[0] == found.incarnation and age_ns is None:
            age_ns = 0  # an earlier release used the server first, and left no record
        self._waits_since_ns = None if age_ns is None else self._read_ns - max(0, age_ns)
        self._others_ns = found.longest_ns
