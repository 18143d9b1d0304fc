"""Keeps the marks of `engines.expiry` in an annotation of a session's Lease. The server's clock is its Date header."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from email.utils import parsedate_to_datetime

from incumbent.engines.expiry import Silence, WallTimes
from incumbent.engines.kubernetes.calls import Calls
from incumbent.engines.kubernetes.client import ApiServer, Conflict, NotThere
from incumbent.engines.kubernetes.leases import (
    INCARNATION,
    OVERDUE,
    Lease,
    changed,
    duration_ns,
    name_of,
    notes,
    spec,
)
from incumbent.engines.kubernetes.observed import state_of
from incumbent.engines.overdue import OverdueMarks
from incumbent.system.clock import wall_ms


class OverdueLeases:
    """Belongs to one engine."""

    def __init__(self, server: ApiServer, calls: Calls) -> None:
        self._server, self._calls, observed = server, calls, server.observed
        self.marks = OverdueMarks(
            observed.sightings, observed.now_ns, wall_ms, lambda: calls.leases().find(INCARNATION)
        )

    async def review(self, sessions: Iterable[Lease], *, is_wanted: bool) -> tuple[int, bool]:
        """The sessions may be outdated, because storing a mark compares the Lease's version."""
        by_name, silences = {name_of(lease): lease for lease in sessions}, dict[str, Silence]()
        (date, received_ns), now_ns = self._server.date, self.marks.now_ns()
        try:
            server_ms = (
                round(parsedate_to_datetime(date).timestamp() * 1000) + (now_ns - received_ns) // 1_000_000
            )
        except ValueError:  # a proxy has removed it
            return len(by_name), False
        for name, lease in by_name.items():
            with suppress(
                KeyError, TypeError, ValueError
            ):  # it allows no marks, or another program has edited it
                renewed, (state, *times) = spec(lease, "renewTime"), notes(lease)[OVERDUE].split() or [""]
                mark = WallTimes(*map(int, times)) if state == renewed else None
                silent_ms = server_ms - round(datetime.fromisoformat(renewed).timestamp() * 1000)
                silent_ms = (
                    min(0, silent_ms + 1000) if silent_ms < 0 else silent_ms
                )  # the header has whole seconds
                silences[name] = Silence(state_of(lease), None, duration_ns(lease), silent_ms, mark)

        async def store(marks: Mapping[str, WallTimes]) -> None:
            for name, mark in marks.items():
                text = f"{spec(by_name[name], 'renewTime')} {mark.server_ms} {mark.client_ms}"
                with suppress(Conflict, NotThere):
                    await self._calls.leases().update(changed(by_name[name], annotations={OVERDUE: text}))

        alive = len(by_name) - sum(each.is_quiet for each in silences.values())
        return alive, await self.marks.review(silences, server_ms, now_ns, store, is_wanted=is_wanted)
