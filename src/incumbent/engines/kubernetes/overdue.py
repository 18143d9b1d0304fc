"""Keeps the marks of `engines.expiry` in an annotation of a session's Lease. The server's clock is its Date header."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import Final

from incumbent.engines.expiry import Silence, WallTimes
from incumbent.engines.kubernetes.calls import Calls
from incumbent.engines.kubernetes.client import ApiServer, Conflict, NotThere
from incumbent.engines.kubernetes.leases import (
    OVERDUE,
    Lease,
    changed,
    duration_ns,
    name_of,
    notes,
    spec,
)
from incumbent.engines.kubernetes.observed import state_of
from incumbent.engines.overdue import NewMark, OverdueMarks
from incumbent.system.clock import wall_ms

SKEW_MS: Final = (-500, 2500)
"""How far a holder's clock may be ahead of the header, which has whole seconds."""
SKEW_PARTS: Final = 4
"""It may be wrong by another quarter of the session's length. A holder renews every third, so that can't make it look overdue."""


class OverdueLeases:
    """Belongs to one engine."""

    def __init__(self, server: ApiServer, calls: Calls) -> None:
        self._server, self._calls, observed = server, calls, server.observed
        self.marks = OverdueMarks(observed.sightings, observed.now_ns, wall_ms)

    def with_consent(self, session: Lease) -> Lease:
        """Allow marks only while this host's clock is right, because others compare renewTime with the server's."""
        is_right = self._is_clock_right(duration_ns(session))
        return changed(session, annotations={OVERDUE: "" if is_right and self.marks.is_enabled else None})

    async def review(self, sessions: Iterable[Lease], *, is_wanted: bool) -> tuple[int, bool]:
        """The sessions may be outdated, because storing a mark compares the Lease's version."""
        by_name, silences = {name_of(lease): lease for lease in sessions}, dict[str, Silence]()
        asked_ns, server_ms = self.marks.now_ns(), self._server_ms()
        if server_ms is None:
            return len(by_name), False
        for name, lease in by_name.items():
            # It may allow no marks, or another program may have edited it.
            with suppress(KeyError, TypeError, ValueError):
                renewed, (state, *times) = spec(lease, "renewTime"), notes(lease)[OVERDUE].split(",")
                mark = WallTimes(*map(int, times)) if state == renewed else None
                # A time in the future doesn't count: it may be another API server whose clock is right.
                silent_ms = max(0, server_ms - round(datetime.fromisoformat(renewed).timestamp() * 1000))
                silences[name] = Silence(state_of(lease), None, duration_ns(lease), silent_ms, mark)

        async def store(marks: Mapping[str, NewMark], is_valid: bool) -> None:  # noqa: FBT001
            for name, new in marks.items():
                mark = new.counted_from  # no restart voids it, so the first mark isn't needed
                with suppress(Conflict, KeyError, NotThere):  # KeyError: the first write had a conflict
                    lease = by_name.pop(name)
                    text = f"{spec(lease, 'renewTime') * is_valid},{mark.server_ms},{mark.client_ms}"
                    by_name[name] = await self._calls.leases().update(
                        changed(lease, annotations={OVERDUE: text})
                    )

        alive = len(by_name) - sum(each.is_quiet for each in silences.values())
        return alive, await self.marks.review(silences, server_ms, asked_ns, store, is_wanted=is_wanted)

    def _is_clock_right(self, lasts_ns: int) -> bool:
        server_ms = self._server_ms()
        if server_ms is None:
            return False
        ahead_ms = self.marks.wall_ms() - server_ms
        margin_ms = lasts_ns / SKEW_PARTS / 1e6
        return SKEW_MS[0] - margin_ms <= ahead_ms <= SKEW_MS[1] + margin_ms

    def _server_ms(self) -> int | None:
        """None if a proxy has removed the header."""
        date, received_ns = self._server.date
        with suppress(ValueError):
            return round(
                parsedate_to_datetime(date).timestamp() * 1e3 + (self.marks.now_ns() - received_ns) / 1e6
            )
        return None
