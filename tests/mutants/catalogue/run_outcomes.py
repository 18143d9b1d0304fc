"""Faults in how the end of a scheduled run is recorded and reported."""

from tests.mutants.mutant import Mutant, suite

RUNS = "tests/recipes/test_run_outcomes.py"
STORED = "tests/leadership/reports/test_scheduled.py"
READER = "leadership/reports/scheduled"
LOG = "recipes/run_log"


def mutant(name, file, text, instead, test=RUNS):
    return Mutant(f"outcomes: {name}", f"{file}.py", text, instead, (suite(test),))


RUN_OUTCOMES = (
    mutant(
        "the dashboard sees a first run's end only after a listing",
        "dashboard/documents",
        "if SCHEDULE_CELL in cells:",
        "if False:",
        "tests/dashboard/test_reader.py::test_the_end_of_a_first_run_is_shown_before_the_next_listing",
    ),
    mutant("a run of a former leader is still running", READER, "self.head.token <= int(run.token)", "True"),
    mutant("an earlier release's run keeps the flag", READER, " if int(run.token) >= token", "", STORED),
    mutant("a task that never ran has a last run", READER, "at if has_run else None", "at", STORED),
    mutant(
        "a late end replaces a later record",
        "leadership/reports/run_writer",
        "stored.order >= run.order",
        "False",
    ),
    mutant(
        "a stop waits for an outcome alone",
        "leadership/reports/history_writer",
        "if self._writing:",
        "if self._writing or self.runs.writing:",
    ),
    mutant(
        "a successor doesn't read again",
        LOG,
        "            self._set_error(NOT_KNOWN)\n            return False",
        "            self._set_error(NOT_KNOWN)\n            return True",
    ),
    mutant("a frequent job costs two writes", LOG, " or checkpoint_in_s <= SOON_S", ""),
    mutant("a slow read delays the first run", LOG, "timeout=FIRST_READ_S", "timeout=None"),
    mutant("a tick during a long run is skipped", LOG, "        self._excused_until = self._wall()\n", ""),
    mutant(
        "changed times skip a tick",
        "recipes/ticks",
        "if first >= expected or expected == math.inf:\n        return max(first, expected)",
        "if True:\n        return first",
    ),
    mutant(
        "a failed run is repeated without a growing pause",
        "recipes/schedule",
        "min(2 * repeat_s, REPEAT_S_MAX)",
        "REPEAT_S_MIN",
    ),
    mutant(
        "a job's stray cancellation ends the schedule",
        "recipes/schedule",
        "own_task.forget_stray_cancellations(term)",
        "pass",
    ),
    mutant(
        "a thread that never noticed its loss is interrupted",
        "recipes/blocking",
        "if not was_told(term):",
        "if False:",
        "tests/recipes/test_blocking_outcomes.py",
    ),
    mutant(
        "a failed send is forgotten",
        "contrib/celery",
        "producer=producer)\n                self._leader.done(entry.name, self._send_error)",
        "producer=producer)\n                self._leader.done(entry.name)",
        "tests/contrib/test_job_metrics.py::test_a_task_that_beat_cannot_send_is_failing_until_it_is_sent",
    ),
)
