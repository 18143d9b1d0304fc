"""Follows how the runs of a `Schedule` end, for listings and metrics, and finds a recorded run that never began.

The latest `Run` travels in the checkpoint whenever one is written anyway: at a run's start or, with `at_least_once`, at
its end. Any other record goes to a second cell, through `leadership/reports/run_writer.py`.

A stalled server can apply a checkpoint after its term has ended. Only that term's process knows that the run never began, so
it reports this in the second cell, with its token. The tick is due again for as long as the checkpoint has that token.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context
from datetime import UTC, datetime
from itertools import count
from typing import Final

from msgspec.structs import replace

from incumbent.engines.api import Cell
from incumbent.errors import IncumbentError
from incumbent.leadership.campaign.shutdown import record_end_of_job
from incumbent.leadership.context import ClientContext
from incumbent.leadership.reports.job_runs import ScheduleReport, recorded_jobs
from incumbent.leadership.reports.scheduled import (
    MISSED,
    SCHEDULE_CELL,
    Run,
    latest_run,
    outcome_of,
    slow_time,
)
from incumbent.leadership.state.history import NOT_KNOWN
from incumbent.leadership.term import Term
from incumbent.recipes.ticks import Mark, Ticks, decode, next_after
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes.schedule")

SOON_S: Final = 2.0
"""If the next checkpoint is due within this time, it replaces a write of the second cell."""
FIRST_READ_S: Final = 0.25
"""How long a new leader's first run waits for the previous run's outcome, which it carries along."""
LATE_REPORT_S: Final = 3.5
"""How long it waits with `Missed.RUN_ALL`, where a later tick would bury one that never began. That covers three reads."""
READ_AGAIN_S_MIN: Final = 1.0
READ_AGAIN_S_MAX: Final = 60.0
"""A former leader can report its run's end late. Until then, the pause between two reads doubles up to this."""


class RunLog:
    """The runs of one term. Call `close` at its end."""

    def __init__(
        self, context: ClientContext, term: Term, wall: Callable[[], float], report: ScheduleReport
    ) -> None:
        self.last: Run | None = None  # the latest record of this term
        self._not_begun = set[Mark]()  # checkpoints whose runs are known not to have begun
        self._context = context
        self._term = term
        self._wall = wall
        self._report = report
        self._loop = asyncio.get_running_loop()
        self._numbers = count()
        self._error: str | None = None  # of the latest run that is over, in any term
        self._excused_until = math.inf  # a tick up to this time that didn't run is no fault
        self._inherited: Run | None = None  # the latest record of earlier terms
        self._is_saved = True
        self._began_s = 0.0
        self._elected_s = self._loop.time()
        self._reader: asyncio.Task[None] | None = None

    # --- the previous term -----------------------------------------------------------------------------------------

    async def resume(self, checkpoint: bytes, read: Callable[[], Awaitable[Cell]]) -> None:
        """Find out how the previous run has ended. `read` reads the second cell. Only the first call does anything."""
        if self._reader is None:
            has_read = self._loop.create_future()
            self._reader = start_task(self._follow(checkpoint, read, has_read), name="incumbent-last-run")
            await asyncio.wait(
                [has_read, self._reader], timeout=FIRST_READ_S, return_when=asyncio.FIRST_COMPLETED
            )

    def is_report_awaited(self) -> bool:
        """Whether the previous run has no end yet, and this term is so new that its process may still report one."""
        is_following = self._reader is not None and not self._reader.done() and self.last is None
        return is_following and self._loop.time() < self._elected_s + LATE_REPORT_S

    def has_never_begun(self, checkpoint: Mark) -> bool:
        return checkpoint in self._not_begun

    async def _follow(
        self, checkpoint: bytes, read: Callable[[], Awaitable[Cell]], has_read: asyncio.Future[None]
    ) -> None:
        async def read_previous() -> Run | None:
            return latest_run(checkpoint, (await read()).value)

        try:
            previous = await read_previous()
            if self.last is None:
                self._inherit(checkpoint, previous)
            if previous is not None and previous.took is None and previous.token != str(self._term.token):
                has_read.set_result(None)
                await self._await_end(checkpoint, previous, read_previous)
        except IncumbentError as error:
            logger.warning(
                "%s: the outcome of the previous run can't be read: %r", self._term.election, error
            )

    async def _await_end(
        self, checkpoint: bytes, unfinished: Run, read_previous: Callable[[], Awaitable[Run | None]]
    ) -> None:
        """It is only logged after a second read, because a leader that hands over writes its last outcome about now."""
        pause_s = READ_AGAIN_S_MIN
        await sleep(pause_s)
        run = await read_previous()
        if run is None or run.token != unfinished.token or run.took is None:
            logger.warning(
                "%s: %s recorded the run for %s but not its end, so that run may be incomplete",
                self._term.election,
                unfinished.by,
                shown(unfinished.at),
            )
        while self.last is None and not self._inherit(checkpoint, run):
            pause_s = min(2 * pause_s, READ_AGAIN_S_MAX)
            await sleep(pause_s)
            run = await read_previous()

    def _inherit(self, checkpoint: bytes, run: Run | None) -> bool:
        """Return False while that run has no end."""
        if run is not None and run.took is None:
            self._set_error(NOT_KNOWN)
            return False
        self._inherited = run
        self._set_error(None if run is None else run.error)
        mark = decode(checkpoint)
        if run is not None and run.at == mark.at and str(mark.token) in run.not_begun:
            self._not_begun.add(mark)
        for job in recorded_jobs(SCHEDULE_CELL, checkpoint):
            # Nobody knows how long an earlier release's run took, and so which ticks passed during it.
            if job.next_run_ms is not None and (run is not None or job.last_run_ms is None):
                self._excused_until = _end_of(run)
        return True

    # --- this term -------------------------------------------------------------------------------------------------

    def new(self, at: float) -> Run:
        """Return the record of a run that is about to begin."""
        return Run(
            str(self._term.token),
            next(self._numbers),
            at,
            self._term.candidate,
            self._wall(),
            error=self._error,
        )

    def began(self, run: Run, following: float, *, is_saved: bool) -> None:
        """`following` is when the next run is due."""
        # Listings can only compare it with a run that is stored, and the metrics must agree with them.
        previous = (self.last or self._inherited) if self._is_saved else None
        self._report.set_slow_time(slow_time(run.began, run.previous_s(previous), run.interval_s(following)))
        self.last = run
        self._not_begun.clear()
        self._is_saved = is_saved
        self._began_s = self._loop.time()

    def never_began(self, run: Run) -> None:
        """Its checkpoint may be stored, now or later. If it isn't, an earlier term's for the same tick may remain."""
        self._not_begun.add(Mark(run.at, self._term.token))
        tokens = sorted(str(mark.token) for mark in self._not_begun if mark.at == run.at)
        number = next(self._numbers)
        self._finish(replace(run, number=number, took=0.0, error=MISSED, not_begun=tuple(tokens)))
        self.save()
        logger.warning(
            "%s: the run for %s has not begun here, and stays due", self._term.election, shown(run.at)
        )

    def ended(self, error: str | None) -> None:
        assert self.last is not None
        took_s = self._loop.time() - self._began_s
        number = next(self._numbers)
        self._finish(replace(self.last, number=number, took=round(took_s, 3), error=error, next=None))
        self._report.set_slow_time(math.inf)
        self._excused_until = self._wall()
        self._report.count(outcome_of(error))
        record_end_of_job(error)

    def note_skipped(self, ticks: Ticks, first: float, now: float) -> None:
        """Nothing is due, so record any tick from `first` on that should have run. A failure isn't replaced."""
        if self._error is not None or self._excused_until >= now:
            return
        at = first if first > self._excused_until else next_after(ticks, self._excused_until)
        if at <= now:
            self._finish(replace(self.new(at), took=0.0, error=MISSED))

    def _finish(self, run: Run) -> None:
        self.last = run
        self._is_saved = False
        self._set_error(run.error)

    def _set_error(self, error: str | None) -> None:
        self._error = error
        self._report.set_failing(is_failing=error is not None)

    @property
    def took_s(self) -> float:
        """The duration of the latest run, or 0 if that is unknown."""
        run = self.last or self._inherited
        return 0.0 if run is None else run.took or 0.0

    def on_checkpoint(self) -> None:
        """The latest record has been written with the checkpoint."""
        self._is_saved = True

    def save(self, checkpoint_in_s: float = math.inf) -> None:
        """Write the latest record in the background, unless the next checkpoint is near."""
        if self._is_saved or self.last is None or checkpoint_in_s <= SOON_S:
            return
        self._is_saved = True
        note = self._context.history_writer.runs.note
        with suppress(RuntimeError):  # the cluster's event loop is closed
            self._context.loop.call_soon_threadsafe(note, self._term.election, self.last, context=Context())

    def close(self) -> None:
        self.save()
        self._report.set_failing(is_failing=False)  # a former leader would never hear of the next success
        if self._reader is not None and not self._loop.is_closed():
            self._reader.cancel()


def shown(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).isoformat(" ", "seconds")


def _end_of(run: Run | None) -> float:
    return -math.inf if run is None else run.began + (run.took or 0.0)
