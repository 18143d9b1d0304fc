"""`--once-per`: logs a recorded run that may not have finished, because no host repeats it."""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from incumbent.errors import IncumbentError
from incumbent.leadership.election import Election
from incumbent.leadership.reports.scheduled import RunOutcome, ScheduledJob
from incumbent.run.once_per import shown_time
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.run")

LOOK_S_MAX: Final = 3.0
"""The report must not delay the run for long."""
LATE_END_S: Final = 0.5
"""A process writes the end of its term just after it has left the queue."""


async def report_previous_run(election: Election, *, is_leader: bool) -> None:
    """A run without an end is an error for the next leader, because its own host may have reported nothing."""
    job = None
    with suppress(TimeoutError, IncumbentError):
        async with asyncio.timeout(LOOK_S_MAX):
            job = await _last_run(election)
    if job is None or job.last_run_ms is None:
        return
    if job.outcome in (RunOutcome.UNKNOWN, RunOutcome.INTERRUPTED):
        logger.log(
            logging.ERROR if is_leader and job.outcome == RunOutcome.UNKNOWN else logging.WARNING,
            "%s: the run for %s on %s may be incomplete (%s), and is not repeated",
            election.name,
            shown_time(job.last_run_ms / 1000),
            job.host or "another host",
            job.error,
        )


async def _last_run(election: Election) -> ScheduledJob | None:
    jobs = await election.operations.jobs()
    if any(job.outcome == RunOutcome.UNKNOWN for job in jobs):
        await sleep(LATE_END_S)
        jobs = await election.operations.jobs()
    return next(iter(jobs), None)
