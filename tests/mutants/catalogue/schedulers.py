"""Faults by which APScheduler or Celery beat loses, repeats or cuts off a run."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

JOB_LEADER: Final = "contrib/job_leader.py"
RECORD: Final = "contrib/tick_record.py"
DISPATCH: Final = "contrib/apscheduler/dispatch.py"
CELERY: Final = "contrib/celery.py"
QUEUED_RUNS: Final = "contrib/apscheduler/queued_runs.py"
QUEUED: Final = "tests/contrib/test_queued_runs.py"
UNSTARTED: Final = "tests/contrib/test_unstarted_ticks.py"
FINISHED: Final = "tests/contrib/test_finished_jobs.py"
STOPS: Final = "tests/contrib/test_apscheduler_stops.py"
DEFAULTS: Final = "tests/contrib/test_scheduler_defaults.py"
OF_JOB: Final = (suite(f"{UNSTARTED}::test_apscheduler_job_runs_once_on_the_successor"),)
OF_TASK: Final = (suite(f"{UNSTARTED}::test_celery_task_is_sent_once_by_the_successor"),)
OF_SIGNAL: Final = (
    suite(f"{UNSTARTED}::test_celery_task_is_sent_once_if_a_signal_stops_the_beat_before_the_send"),
)

SCHEDULERS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a report of an unstarted tick takes back another term's tick",
        RECORD,
        "tick.token == token and ",
        "",
        (suite(f"{UNSTARTED}::test_report_never_takes_back_the_tick_of_another_term"),),
        promises=("P78",),
    ),
    Mutant(
        "a report of an unstarted tick takes back the run before it",
        RECORD,
        " and tick.at >= unstarted.since",
        "",
        (suite(f"{UNSTARTED}::test_report_of_a_write_that_was_never_applied_spares_the_run_before"),),
        promises=("P78",),
    ),
    Mutant(
        "a tick that began at its second attempt is reported as unstarted",
        RECORD,
        "self._unstarted.clear()",
        "pass",
        (suite(f"{UNSTARTED}::test_tick_that_began_at_its_second_attempt_is_not_reported"),),
        promises=("P78",),
    ),
    Mutant(
        "a queued run begins after it was withdrawn",
        QUEUED_RUNS,
        "self.times if begins else ()",
        "self.times",
        (suite(f"{QUEUED}::test_queued_run_moves_to_the_successor"),),
        promises=("P78",),
    ),
    Mutant(
        "a queued run is withdrawn after it has begun",
        QUEUED_RUNS,
        "return not self._decide(begins=False)",
        "return self._decide(begins=False) is not None",
        (suite(f"{QUEUED}::test_queued_run_moves_to_the_successor"),),
        promises=("P78",),
    ),
    Mutant(
        "a queued run is withdrawn from an executor that can't tell whether it has begun",
        QUEUED_RUNS,
        "return type(executor) is ThreadPoolExecutor",
        "return True",
        (suite(f"{QUEUED}::test_other_executors_keep_their_runs"),),
        promises=("P78",),
    ),
    Mutant(
        "a queued run takes back a later one that has begun",
        RECORD,
        " and entry.run_at == tick.at",
        "",
        (suite(f"{QUEUED}::test_only_the_ticks_after_the_last_one_that_began_are_reported"),),
        promises=("P78",),
    ),
    Mutant(
        "a queued run begins before the leader has noticed the end of its term",
        QUEUED_RUNS,
        "begins=self.may_begin(self.term)",
        "begins=True",
        (suite(f"{QUEUED}::test_free_thread_begins_no_run_before_the_leader_has_noticed"),),
    ),
    Mutant(
        "shutdown drops a queued run that no other process may have",
        DISPATCH,
        "run.keep_for_shutdown()",
        "pass",
        (suite(f"{QUEUED}::test_shutdown_waits_for_a_queued_run_that_no_other_process_may_have"),),
    ),
    Mutant(
        "shutdown keeps a queued run that the successor has",
        QUEUED_RUNS,
        "self.is_last and self.is_in_memory and ",
        "",
        (suite(f"{QUEUED}::test_shutdown_does_not_wait_for_a_queued_run_that_the_successor_has"),),
    ),
    Mutant(
        "shutdown begins a queued run after a lost lease",
        QUEUED_RUNS,
        "is ThreadPoolExecutor:\n            self._begin_if_leading()",
        "is ThreadPoolExecutor:\n            self.keep()",
        (suite(f"{QUEUED}::test_shutdown_begins_no_run_after_a_lost_lease"),),
    ),
    Mutant(
        "a late report of an unstarted tick is ignored",
        JOB_LEADER,
        "self._take_back(unstarted)",
        "pass",
        OF_TASK,
    ),
    Mutant(
        "a job that was advanced past an unstarted tick stays there",
        DISPATCH,
        "self._rewind(alias, store)",
        "pass",
        OF_JOB,
    ),
    Mutant(
        "a one-off task stays disabled after an unstarted tick",
        CELERY,
        "self._disabled.add(entry.name)",
        "pass",
        OF_TASK,
    ),
    Mutant(
        "a beat that stops between recording and sending loses the run",
        CELERY,
        "self._leader.owe(name, last, self._zone)",
        "pass",
        OF_SIGNAL,
    ),
    Mutant(
        "a beat repeats the tasks that a custom scheduler sends by itself",
        CELERY,
        "if begun and sees_send:",
        "if begun:",
        (suite(f"{UNSTARTED}::test_celery_task_is_sent_once_by_a_scheduler_with_its_own_tick"),),
        promises=("P78",),
    ),
    Mutant(
        "an outage loses the run of a job with default settings",
        "contrib/apscheduler/__init__.py",
        "job.misfire_grace_time = None",
        "pass",
        (suite(DEFAULTS),),
    ),
    Mutant(
        "a finished job is forgotten while it could start again",
        RECORD,
        "(self.last[job].keep_until or 0.0) < now",
        "True",
        (suite(FINISHED),),
        promises=("P78",),
    ),
    Mutant(
        "a standby repeats its copy of a forgotten job",
        DISPATCH,
        "self._skip_forgotten(alias, job, now)",
        "pass",
        (suite(FINISHED),),
        promises=("P78",),
    ),
    Mutant(
        "a scheduler's shutdown does not notify its jobs",
        JOB_LEADER,
        "notice_of(term).give_finally()",
        "pass",
        (suite(STOPS),),
    ),
    Mutant(
        "a scheduler's shutdown cancels its coroutines immediately",
        "contrib/apscheduler/event_loop.py",
        "call_later(self._leader.handover_s, ",
        "call_later(0, ",
        (suite(STOPS),),
    ),
    Mutant(
        "SIGTERM cuts off a scheduler's job",
        DISPATCH,
        "self._sigterm.__enter__()",
        "pass",
        (suite(f"{STOPS}::test_sigterm_without_a_handler_lets_the_job_finish"),),
    ),
    Mutant(
        "a scheduler cuts a handover's drain time short",
        JOB_LEADER,
        "self._handover_s is None and is_draining",
        "False",
        (suite(f"{STOPS}::test_job_gets_the_drain_time_of_a_handover"),),
    ),
)
