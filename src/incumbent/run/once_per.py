"""`--once-per`: decides from the record in the engine whether COMMAND is due, and records the run.

A run is due one period after the last one, less a tolerance. Fixed slots such as calendar hours would not
work: hosts that start around a slot's boundary would run the job twice, and then miss the next slot.

The record is the election's cell `last-runs`: ``{"runs":[SECONDS,…],"token":"N","polled":false}``.
The optional keys `period` and `by` are for listings. The cell is stored data since release 0.3.0 (commit c8920a4).

A process whose COMMAND never began writes the previous record back, in which `runs` may be empty. Every release then
finds the period due.
"""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Final

from incumbent.engines.api import CellWrite, Claimed
from incumbent.errors import (
    EngineError,
    IncarnationChanged,
    InvalidInput,
    LeadershipLost,
    MemberGone,
    NotFirst,
    Overloaded,
    VersionConflict,
)
from incumbent.leadership.context import ClientContext
from incumbent.leadership.reasons import Reason
from incumbent.leadership.reports.scheduled import ONCE_PER_CELL
from incumbent.leadership.term import Term
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.run")

CELL: Final = ONCE_PER_CELL
TOLERANCE_PARTS: Final = 4
TOLERANCE_S_MAX: Final = 2 * 3600.0
"""Covers the 23-hour day on which daylight saving time begins, with an hour to spare."""
RUNS_MAX: Final = 3
"""More than one run is kept, so that a host with a wrong clock does not erase the other hosts' last run."""
WRITES_MAX: Final = 5
"""Other hosts write only to set `polled`, so a leader's second attempt normally succeeds."""
WINNER_TTLS: Final = 2
WINNER_S_MAX: Final = 90.0
"""How long a host waits for the one ahead of it to record the run: `WINNER_TTLS`, but at most this.

That one may first need a whole TTL to confirm that the previous run's host is dead.
"""
POLL_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class RunRecord:
    runs: tuple[float, ...] = ()  # Unix times, the most recently recorded first
    token: int = 0  # of the leader that recorded the first of them
    polled: bool = False  # whether a start was skipped in the middle of the period since then
    period: float | None = None
    by: str | None = None  # the candidate that started the last run

    def encode(self) -> bytes:
        content = {"runs": self.runs, "token": str(self.token), "polled": self.polled}
        if self.period is not None:
            content |= {"period": self.period, "by": self.by}
        return json.dumps(content, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, value: bytes) -> RunRecord:
        try:
            content = json.loads(value)
            runs, token = tuple(map(float, content["runs"])), int(content["token"])
            return cls(runs, token, bool(content["polled"]), content.get("period"), content.get("by"))
        except (ValueError, KeyError, TypeError) as error:
            raise InvalidInput(
                "--once-per", f"the cell {CELL} contains other data", "use another election name"
            ) from error


@dataclass(frozen=True, slots=True)
class _SentWrite:
    """A write that records a run. The engine may have applied it, or may still do so."""

    before: RunRecord
    version: int  # of `before`
    after: RunRecord

    def is_in(self, record: RunRecord) -> bool:
        return record.token == self.after.token and record.runs == self.after.runs


class OncePer:
    """One invocation's view of the record.

    `started` is the time of the invocation. It identifies the period, however long the election takes.
    """

    def __init__(
        self,
        context: ClientContext,
        election: str,
        *,
        period: float,
        started: float,
        wall: Callable[[], float],
    ) -> None:
        self._context = context
        self._election = election
        self._period = period
        self._tolerance = min(period / TOLERANCE_PARTS, TOLERANCE_S_MAX)
        self._gap = period - self._tolerance
        self._started = started
        self._wall = wall
        self._sent: _SentWrite | None = None

    @property
    def may_be_recorded(self) -> bool:
        """Whether `claim` has sent a record that wasn't withdrawn."""
        return self._sent is not None

    async def is_due(self) -> bool:
        """Check before campaigning, so that a host with nothing to do never turns away one that is due."""
        record, version = await self._context.after_known_wait(self._read)
        if record.runs and max(record.runs) >= self._wall() + self._gap:
            logger.error(
                "%s: a run is recorded for %s, which is in the future. The job may run more than once per "
                "period; check the clocks of all hosts",
                self._election,
                shown_time(max(record.runs)),
            )
        if not self._has_run(record):
            return True
        if not record.polled and self._tolerance < self._started - record.runs[0] < self._gap:
            with suppress(VersionConflict):
                await self._write(replace(record, polled=True), version, None)
        return False

    async def claim(self, term: Term) -> bool:
        """Record the run as the leader. COMMAND may start only if this returns True, and False means that it has run.

        Call `withdraw` if COMMAND doesn't begin, however this call ends.
        """
        for _ in range(WRITES_MAX):
            record, version = await self._read()
            if self._sent is not None and self._sent.is_in(record):
                return True  # the write succeeded, and its response was lost
            if self._has_run(record):
                return False
            runs = (self._time_to_record(record), *record.runs)[:RUNS_MAX]
            recorded = RunRecord(runs, term.token, period=self._period, by=term.candidate)
            self._sent = _SentWrite(record, version, recorded)
            try:
                await self._write(recorded, version, term.claimed)
            except VersionConflict:
                continue
            except (NotFirst, MemberGone, IncarnationChanged) as error:
                raise LeadershipLost(Reason.REFUSED, str(error)) from error
            return True
        raise self._contended()

    async def withdraw(self) -> None:
        """Make the period due again. Call this only if COMMAND is certain not to have begun.

        It needs no claim, because the term may be over. Its version check protects any later record.
        """
        sent = self._sent
        if sent is None:
            return
        for _ in range(WRITES_MAX):
            record, version = await self._context.after_known_wait(self._read)
            # At the same version, a stalled write can still arrive. Any other write makes it fail.
            if sent.is_in(record) or version == sent.version:
                try:
                    await self._context.after_known_wait(partial(self._write, sent.before, version, None))
                except VersionConflict:
                    continue
            self._sent = None
            return
        raise self._contended()

    def _contended(self) -> Overloaded:
        return Overloaded(
            f"{self._election}: another process keeps writing {CELL}; use another election name"
        )

    async def report_if_lost(self) -> bool:
        """Call this after giving up a due run. Logs an error and returns True, unless another host starts it."""
        problem = "the engine did not report whether another host has started it"
        with suppress(TimeoutError, EngineError):
            async with asyncio.timeout(min(WINNER_TTLS * self._context.lease_ttl, WINNER_S_MAX)):
                while True:
                    record, _ = await self._read()
                    if self._has_run(record):
                        return False
                    roster = await self._context.ask(lambda: self._context.engine.roster(self._election))
                    if record.runs and roster.token == record.token:
                        problem = (  # the engine can't tell a live holder from one that has just died
                            f"the run for {shown_time(record.runs[0])} on {record.by or 'another host'} still holds "
                            "the election. Either it hasn't finished, or its process has just died. Use --wait to "
                            "wait for the election, and --time-limit to stop runs that hang"
                        )
                        if len(roster.members) == 1:  # otherwise another host may be about to replace it
                            break
                    else:
                        problem = (
                            "no other host has started it. `incumbent why` shows what holds up the election"
                        )
                    await sleep(POLL_S)
        logger.error("%s: a run is due but was not started here, and %s", self._election, problem)
        return True

    def _has_run(self, record: RunRecord) -> bool:
        # Runs far in the future are ignored: one start with a wrong clock must not stop the job for years.
        horizon = max(self._started, self._wall()) + self._gap
        for at in record.runs:
            if self._started - self._gap < at < horizon:
                logger.info(
                    "%s: skipped, because it already ran for %s; the next run can start at %s",
                    self._election,
                    shown_time(at),
                    shown_time(at + self._gap),
                )
                return True
        return False

    def _time_to_record(self, record: RunRecord) -> float:
        # A caller that tries several times per period always starts early by the tolerance. Recording the
        # due time keeps that from adding up. Any other caller's own rhythm is the one to follow.
        if record.polled and record.runs[0] < self._started:
            return max(self._started, record.runs[0] + self._period)
        return self._started

    async def _read(self) -> tuple[RunRecord, int]:
        cell = await self._context.ask(lambda: self._context.engine.read_cell(self._election, CELL))
        return RunRecord() if cell.value is None else RunRecord.decode(cell.value), cell.version

    async def _write(self, record: RunRecord, version: int, claimed: Claimed | None) -> None:
        write = CellWrite(CELL, record.encode(), version)
        await self._context.ask(lambda: self._context.engine.write_cells(self._election, [write], claimed))


def shown_time(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).astimezone().isoformat(" ", "seconds")
