"""Faults that cut work off at a stop, or that lose or repeat a scheduled run."""

from tests.mutants.mutant import Mutant, suite

WAYS = "tests/leadership/campaign/test_ways_to_stop.py::test_work_is_told_and_finishes_and_runs_once"
DEFAULT = "tests/leadership/campaign/test_default_sigterm.py"
LIFESPANS = "tests/contrib/test_lifespan_client.py::test_"
LOST = "tests/recipes/test_lost_runs.py"
SHUTDOWN = "leadership/campaign/shutdown"
SIGTERM = "leadership/hosts/sigterm"
SCHEDULE = "recipes/schedule"
RUN_LOG = "recipes/run_log"


def mutant(name, file, text, instead, test):
    return Mutant(f"stops: {name}", f"{file}.py", text, instead, (suite(test),))


STOPS = (
    mutant(
        "SIGTERM ends a blocking run immediately",
        "leadership/blocking/remote",
        "with DefaultSigterm():",
        "if True:",
        DEFAULT,
    ),
    mutant(
        "SIGTERM ends an async run immediately",
        SHUTDOWN,
        "with DefaultSigterm(), suppress(Stopping):",
        "with suppress(Stopping):",
        DEFAULT,
    ),
    mutant("a handler is replaced", SHUTDOWN, "if self._default_handler.is_needed:", "if True:", DEFAULT),
    mutant(
        "the work's handler is removed", SIGTERM, "        if self.is_set:\n", "        if True:\n", DEFAULT
    ),
    mutant("the first run to end removes the handler", SHUTDOWN, "if self._users or is_", "if is_", DEFAULT),
    mutant(
        "SIGTERM doesn't wait for a lock's holder",
        SHUTDOWN,
        "        _wait_while(_awaited_blocks, grace_end_s)\n",
        "",
        DEFAULT,
    ),
    mutant(
        "a lifespan doesn't tell a lock that is taken during its stop",
        "contrib/lifespan_task",
        "        self._stop.request()\n",
        "",
        f"{LIFESPANS}a_lock_that_a_job_takes_during_the_shutdown_is_told_too",
    ),
    mutant(
        "an outer lifespan is told too late",
        "contrib/lifespan_task",
        "stop.announce()",
        "pass",
        f"{LIFESPANS}an_outer_task_finishes_while_an_inner_one_uses_up_the_grace_period",
    ),
    mutant(
        "a drain gives no grace period",
        "leadership/campaign/active_term",
        "await self.drain(process_stop.grace_s)",
        "pass",
        LOST,
    ),
    mutant(
        "a drain ends the run",
        "leadership/campaign/run",
        "return notice is not None and notice.was_seen and",
        "return False and",
        f"{WAYS}[run-drain]",
    ),
    mutant(
        "a run that never began is lost",
        SCHEDULE,
        "mark.at if runs.has_never_begun(mark) else pending",
        "pending",
        LOST,
    ),
    mutant(
        "another term's report repeats a run",
        RUN_LOG,
        "str(mark.token) in run.not_begun",
        "run.not_begun",
        LOST,
    ),
    mutant(
        "a second stall loses the run",
        RUN_LOG,
        "for mark in self._not_begun if mark.at == run.at)",
        "for mark in self._not_begun if mark.token == self._term.token)",
        LOST,
    ),
    mutant(
        "later ticks bury a run that never began",
        SCHEDULE,
        "self._must_not_bury_a_tick and runs.is_report_awaited()",
        "False",
        LOST,
    ),
    mutant(
        "new times are not recorded",
        SCHEDULE,
        "record = self._adapted(cell.value)",
        "record = cell.value",
        LOST,
    ),
    mutant(
        "a late run is dropped by default",
        "recipes/ticks",
        "math.inf if self.missed_within is None",
        "3600 if self.missed_within is None",
        LOST,
    ),
)
