"""Faults in giving up a hung event loop's terms, in supervising schedules, and in stopping gracefully."""

from tests.mutants.mutant import Mutant, suite

LOOPS = "tests/leadership/hosts/test_blocked_loops.py"
CALLBACKS = "tests/leadership/hosts/test_application_loop.py"
SCHEDULES = "tests/recipes/test_supervised_schedules.py"
CLOSING = "tests/leadership/blocking/test_closing_from_work.py::"
SHUTDOWN = "tests/leadership/campaign/test_shutdown.py::"
SIMULATION = (
    "tests/leadership/core/test_release.py::test_holders_never_work_at_once_while_the_callers_of_clients_hang"
)


def mutant(name, file, text, instead, test):
    return Mutant(f"hung worker: {name}", f"{file}.py", text, instead, (suite(test),))


HUNG_WORKERS = (
    mutant(
        "a run starts during a stop",
        "recipes/schedule",
        "recorded is not None and term.handover_requested",
        "False",
        SCHEDULES,
    ),
    mutant(
        "a schedule outlives its term",
        "recipes/schedule",
        "term.check()  # a job that closes",
        "# ",
        f"{CLOSING}test_an_async_job_that_closes_its_client_ends_the_schedule_and_records_no_further_run",
    ),
    mutant(
        "running work is dismissed",
        "leadership/core/idle_work",
        "if not self._take_ticket():",
        "if False:",
        SIMULATION,
    ),
    mutant(
        "dismissed work resumes",
        "leadership/core/idle_work",
        "return self._take_ticket()",
        "return self._take_ticket() or True",
        LOOPS,
    ),
    mutant(
        "a block begins without its ticket",
        "leadership/hosts/shared_hold",
        "self._idle.resume()",
        "True",
        SIMULATION,
    ),
    mutant("a run begins without its ticket", "leadership/term", "idle.resume()", "True", LOOPS),
    mutant(
        "a term is given up early",
        "leadership/hosts/blocked_loops",
        "age_s >= self._body.ttl",
        "age_s >= 1",
        LOOPS,
    ),
    mutant(
        "a thread's work doesn't keep the term",
        "leadership/hosts/blocked_loops",
        " and not self._has_other_work()",
        "",
        LOOPS,
    ),
    mutant(
        "each waiter takes a TTL",
        "leadership/hosts/blocked_loops",
        "_pings.get(loop) or _pings.setdefault(loop, LoopPing())",
        "LoopPing()",
        LOOPS,
    ),
    mutant(
        "a timeout starts again", "leadership/blocking/remote", "wait.resumed(now_s - began_s)", "wait", LOOPS
    ),
    mutant(
        "a run that never began stays recorded",
        "recipes/schedule",
        "undo=partial(self._restore, term, before, None)",
        "undo=None",
        LOOPS,
    ),
    mutant(
        "waiting for a run is no progress",
        "leadership/campaign/monitor",
        "if not self._body.expects_progress:",
        "if False:",
        SCHEDULES,
    ),
    mutant(
        "a blocked loop fails the health check",
        "leadership/hosts/health_probe",
        "if is_in_check or not ping.is_pending or not loop.is_running():",
        "if True:",
        CALLBACKS,
    ),
    mutant(
        "closing from a job doesn't wait for other threads",
        "leadership/blocking/connection",
        "return all(block in caller for block in running_blocks(cluster))",
        "return True",
        f"{CLOSING}test_a_job_that_closes_its_client_waits_for_the_block_of_another_thread",
    ),
    mutant(
        "a slow loop counts as hung",
        "leadership/hosts/blocked_loops",
        "SLOW_FACTOR * self._ping.longest_delay_s",
        "0",
        LOOPS,
    ),
    mutant("a loop stays slow for ever", "system/loop_ping", "maxlen=DELAYS_MAX", "", LOOPS),
    mutant(
        "a health check ignores progress_timeout",
        "leadership/election",
        "max(ttl, supervision.progress_timeout or 0.0)",
        "ttl",
        CALLBACKS,
    ),
    mutant(
        "a health check ignores beats",
        "leadership/campaign/monitor",
        "probe.complaint(self._since_beat_s)",
        "probe.complaint()",
        CALLBACKS,
    ),
    mutant(
        "a stop reports success for a run that lost its term",
        "recipes/run_log",
        "        record_end_of_job(error)\n",
        "",
        f"{SHUTDOWN}test_the_exit_code_is_0_only_if_no_work_was_lost[run that loses its term]",
    ),
    mutant(
        "a stop reports success for a lock's block",
        "leadership/campaign/shutdown",
        "if not open_jobs.can_finish(block, loops):",
        "if False:",
        f"{SHUTDOWN}test_the_exit_code_is_0_only_if_no_work_was_lost[lock]",
    ),
    mutant(
        "a stop loses its exit code after the main thread's end",
        "leadership/campaign/shutdown",
        "force_exit_code(self.exit_code)",
        "pass",
        f"{SHUTDOWN}test_the_exit_code_reports_a_failed_job_wherever_it_runs[ended main thread]",
    ),
    mutant(
        "a stop reports success although the main code has ended during a job",
        "leadership/campaign/shutdown",
        "atexit.register(self._on_early_exit)",
        "pass",
        f"{SHUTDOWN}test_the_exit_code_is_0_only_if_no_work_was_lost[main code that ends during a job]",
    ),
    mutant(
        "a stop reports success although closing has ended a block",
        "leadership/connect",
        "    record_closing(campaigns)\n",
        "",
        f"{SHUTDOWN}test_the_exit_code_is_0_only_if_no_work_was_lost[lock in a thread whose client is closed]",
    ),
    mutant(
        "a shutdown doesn't wait for jobs",
        "leadership/campaign/shutdown",
        "return not self._has_stopped",
        "return False",
        f"{SHUTDOWN}test_followers_leave_and_each_job_finishes_its_run_and_starts_no_other[gather]",
    ),
)
